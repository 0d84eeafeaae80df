//! Admin calls that create, list and remove links to other clusters (regions).

use super::{Administration, join_secrets::reveal};
use crate::regions;
use futures::future::join_all;
use stator_catalog::{Catalog, Change, LinkOrigin, LinkedRegion, RegionChange, Secret};
use stator_global_tables_service::{Links, backlogs};
use stator_proto::admin::{
    AddRegionReply, AddRegionRequest, LinkedRegion as Shown, ListRegionsReply, RegionSecretReply, RegionSecretRequest,
    RemoveRegionReply,
};
use stator_transport::{JoinSecret, LinkRegionRequest, link_region};
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use tonic::Status;

/// Timeout for collecting each region's replication backlog from the partitions.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

impl Administration {
    pub(super) async fn create_region_secret(&self, args: RegionSecretRequest) -> Result<RegionSecretReply, Status> {
        self.linkable()?;
        let mut bytes = [0; 32];
        self.environment.random.fill(&mut bytes);
        let token = Secret(hex::encode(bytes));
        let expires_ms = self.environment.clock.wall_ms().saturating_add(args.lifetime_ms);
        let add = RegionChange::AddToken { token: regions::hash(&token.0), expires_ms, with_keys: args.with_keys };
        self.change(Change::Region(Box::new(add))).await?;
        Ok(RegionSecretReply { secret: reveal(&self.node.catalog(), token)? })
    }

    /// Links this cluster with another region. The remote cluster records the link first, so a rejection changes
    /// nothing locally.
    pub(super) async fn link(&self, args: AddRegionRequest) -> Result<AddRegionReply, Status> {
        let known = self.linkable()?;
        let contacts = known.first().map(|own| own.contacts.as_slice()).unwrap_or_default();
        if !is_loopback(&args.address) && contacts.iter().all(|contact| is_loopback(contact)) {
            return Err(Status::failed_precondition(format!(
                "other regions cannot reach this cluster at {}: start its nodes with --peer-listen, and also with --peer-advertise if other regions use a different address for them",
                contacts.join(", ")
            )));
        }
        let secret: JoinSecret = args.secret.parse().map_err(failed)?;
        let account_id = regions::account_id(&self.node.catalog());
        let (clusters, with_keys) = (regions::to_proto(known), args.with_keys);
        let request = LinkRegionRequest { account_id, clusters, with_keys, ..LinkRegionRequest::default() };
        let reply =
            link_region(&self.environment, &args.address, &secret, request, HANDSHAKE_TIMEOUT).await.map_err(failed)?;
        let malformed = || Status::internal("the other cluster did not send a valid description of itself");
        let mut regions = regions::from_proto(reply.clusters).ok_or_else(malformed)?;
        // Prefer the address that was just used: it is known to be reachable from here, unlike those that the remote
        // cluster advertises.
        let first = regions.first_mut().ok_or_else(malformed)?;
        first.contacts.retain(|contact| *contact != args.address);
        first.contacts.insert(0, args.address);
        let id = first.id;
        let link = RegionChange::Link { regions, account_id: reply.account_id, by: LinkOrigin::Operator };
        self.change(Change::Region(Box::new(link))).await?;
        let different_keys = if with_keys { self.links.copy_keys(id).await.map_err(not_copied)? } else { Vec::new() };
        Ok(AddRegionReply { regions: names(&self.node.catalog()), different_keys })
    }

    pub(super) async fn regions(&self) -> Result<ListRegionsReply, Status> {
        let mut known = self.linkable()?.into_iter();
        let own = known.next().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
        let now_ms = self.environment.clock.wall_ms();
        let backlogs = &backlogs(&self.node, self.node.deadline(BACKLOG_TIMEOUT)).await;
        let regions = join_all(known.map(|region| async move {
            let handshake = self.links.handshake(region.id).await;
            let backlog = backlogs.get(&region.id).copied().unwrap_or_default();
            Shown {
                name: region.name,
                id: region.id.to_string(),
                addresses: region.contacts,
                linked_ms: region.linked_ms,
                round_trip_us: handshake.as_ref().ok().map(|handshake| handshake.round_trip.as_micros() as u64),
                clock_ahead_ms: handshake.as_ref().map_or(0, |handshake| handshake.clock_ahead_ms),
                problem: handshake.map_or_else(Some, |handshake| handshake.problem()).unwrap_or_default(),
                tables: backlog.tables,
                waiting_changes: backlog.changes,
                lag_ms: backlog.oldest_pending_ms.map_or(0, |from_ms| now_ms.saturating_sub(from_ms)),
                unknown_partitions: backlog.unknown_partitions,
            }
        }));
        Ok(ListRegionsReply { name: own.name, id: own.id.to_string(), regions: regions.await })
    }

    pub(super) async fn unlink(&self, name: &str) -> Result<RemoveRegionReply, Status> {
        self.linkable()?;
        let catalog = self.node.catalog();
        let region = catalog.regions().named(name).ok_or_else(|| {
            let all = names(&catalog);
            let all = if all.is_empty() {
                "this cluster has no linked regions".to_owned()
            } else {
                format!("linked regions: {}", all.join(", "))
            };
            Status::not_found(format!("region {name} is not linked; {all}"))
        })?;
        let notified = self.links.unlink(region).await.map_err(Status::failed_precondition)?;
        Ok(RemoveRegionReply { notified, regions: names(&self.node.catalog()) })
    }

    /// Returns this cluster followed by its linked regions. Fails if this cluster does not support links.
    fn linkable(&self) -> Result<Vec<LinkedRegion>, Status> {
        let catalog = self.node.catalog();
        let known = Links::known_regions(&catalog);
        if known.first().is_some_and(|own| own.contacts.is_empty()) {
            return Err(Status::failed_precondition(
                "linking regions requires nodes started with `stator start`: `stator dev` accepts no peer connections",
            ));
        }
        RegionChange::check_format(&catalog).map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        Ok(known)
    }
}

fn names(catalog: &Catalog) -> Vec<String> {
    let names: BTreeSet<String> = catalog.regions().linked().map(|region| region.name.clone()).collect();
    names.into_iter().collect()
}

fn failed(error: stator_transport::TransportError) -> Status {
    Status::failed_precondition(error.to_string())
}

fn not_copied(reason: String) -> Status {
    Status::unavailable(format!(
        "the region is linked, but access keys were not copied: {reason}; run the same command again to retry"
    ))
}

/// Returns whether `address` is reachable only from this machine.
fn is_loopback(address: &str) -> bool {
    let is_name = address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost");
    is_name || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
}
