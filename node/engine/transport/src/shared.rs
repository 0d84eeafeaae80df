//! The network of a shared cluster, whose members are the nodes of three regions.
//!
//! It uses the listener and the certificate of the node's own cluster, and has its own links, node ids and record of
//! processes. A certificate proves only that its holder belongs to one of the three regions. That is enough, because
//! any member of a Raft group can write anything once it leads.

use crate::{
    error::TransportError,
    hello::{Caller, Identity},
    network::{LocalNode, TonicNetwork},
};
use prometheus_client::registry::Registry;
use rustls::ClientConfig;
use stator_environment::Environment;
use stator_item::RegionId;
use std::{collections::BTreeSet, sync::Arc};

/// The start of the id of every shared cluster. No other cluster's id has it, because those are hexadecimal.
pub const SHARED_PREFIX: &str = "shared-";

impl TonicNetwork {
    /// Creates this node's network in the shared cluster `identity.cluster`, which it forms with the linked `regions`.
    /// It accepts calls on this network's listener after [`TonicNetwork::verify_start`], until it is stopped.
    pub fn shared(
        &self,
        identity: Identity,
        environment: Environment,
        regions: BTreeSet<RegionId>,
    ) -> Result<TonicNetwork, TransportError> {
        let (own, registry) = (&self.local, &mut Registry::default());
        let mut local = LocalNode::new(identity, environment, own.callers.clone(), registry, own.limits.clone())?;
        local.shared_regions = Some(regions);
        let network = TonicNetwork::of(local);
        network.suspend_links();
        let mut shared = own.shared.write();
        shared.retain(|_, member| member.strong_count() > 0);
        shared.insert(network.local.identity.cluster.clone(), Arc::downgrade(&network.local));
        Ok(network)
    }
}

impl LocalNode {
    /// Returns this node's running member of the shared cluster with this id, if `caller` belongs to that cluster.
    pub(crate) fn shared_member(&self, cluster: &str, caller: &Caller) -> Option<Arc<LocalNode>> {
        let member = self.shared.read().get(cluster)?.upgrade().filter(|member| !member.stop.is_cancelled())?;
        let is_admitted = match caller {
            Caller::Region(region, revoked) => {
                !revoked.is_cancelled() && member.shared_regions.as_ref()?.contains(&region.id)
            }
            _ => matches!(caller, Caller::ClusterNode(..)),
        };
        is_admitted.then_some(member)
    }

    /// Returns a TLS configuration that accepts any node of this cluster. It is built for each connection of a shared
    /// cluster, because each region rotates its CA by itself.
    pub(crate) fn any_node_tls(&self) -> Result<Arc<ClientConfig>, String> {
        match &self.shared_regions {
            Some(regions) => self.callers.client_config(regions).map_err(|error| error.to_string()),
            None => Ok(self.tls.read().any_node.clone()),
        }
    }
}
