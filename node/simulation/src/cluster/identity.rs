//! What a simulated cluster and its nodes register in the catalog.

use super::{Cluster, Site};
use stator_catalog::{ClusterIdentity, NodeInfo, Secret};
use stator_format::CLUSTER_FORMAT;
use stator_item::NodeId;

pub(super) fn identity(site: &Site) -> ClusterIdentity {
    ClusterIdentity {
        cluster_id: site.cluster_id,
        region: site.region.to_owned(),
        account_id: "000000000000".to_owned(),
        authority: Secret(bytes::Bytes::from_static(b"a certificate")),
    }
}

impl Cluster {
    pub(super) fn node_start(&self, id: NodeId, directory: u128, start_counter: u64) -> NodeInfo {
        let zone = self.network.zone_of(id).to_owned();
        NodeInfo { directory, start_counter, zone, format: CLUSTER_FORMAT, ..NodeInfo::default() }
    }
}
