//! Admin calls behind `stator regions`. The call that links a new region is in the core admin API instead, because it
//! needs the cluster's CA.

pub mod anti_entropy;
pub mod conflicts;

use crate::{Links, backlogs};
use futures::future::join_all;
use stator_catalog::{Catalog, LinkedRegion};
use stator_cluster::Node;
use stator_proto::admin::{self as calls, ListRegionsReply, RemoveRegionReply};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tonic::Status;

/// Timeout for collecting each region's replication backlog from the partitions.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(3);

/// Lists the linked regions with their replication backlog. Contacts each region.
pub async fn list_regions(links: &Arc<Links>) -> Result<ListRegionsReply, Status> {
    let node = links.node();
    let mut known = linkable(node)?.into_iter();
    let own = known.next().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
    let now_ms = node.environment().clock.wall_ms();
    let backlogs = &backlogs(node, node.deadline(BACKLOG_TIMEOUT)).await;
    let regions = join_all(known.map(|region| async move {
        let handshake = links.handshake(region.id).await;
        let backlog = backlogs.get(&region.id).copied().unwrap_or_default();
        calls::LinkedRegion {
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

/// Returns the error for a call that needs an eventually consistent global table.
fn not_eventual(catalog: &stator_catalog::Catalog, table: &stator_catalog::TableDescription) -> Status {
    Status::failed_precondition(match catalog.regions().strong().get(table.id) {
        Some(_) => format!("{} is strongly consistent, so it has no conflicts and needs no verification", table.name),
        None => format!("{} has no replica in another region", table.name),
    })
}

/// Makes this region's replica of a strongly consistent global table an ordinary table, without the other regions.
pub async fn detach_table(links: &Links, name: &str) -> Result<(), Status> {
    let table = links.node().catalog().table(name).map(|table| table.id);
    let table =
        table.ok_or_else(|| Status::not_found(format!("there is no table {name}: see `stator tables list`")))?;
    let tables = links.strong_tables().ok_or_else(|| Status::unavailable("the node is starting: try again"))?;
    tables.detach(table).await.map_err(|reason| Status::failed_precondition(format!("cannot detach {name}: {reason}")))
}

/// Removes the link to the region `name`, and notifies that region if it is reachable.
pub async fn remove_region(links: &Arc<Links>, name: &str) -> Result<RemoveRegionReply, Status> {
    let node = links.node();
    linkable(node)?;
    let catalog = node.catalog();
    let region = catalog.regions().named(name).ok_or_else(|| {
        let all = region_names(&catalog);
        let all = if all.is_empty() {
            "this cluster has no linked regions".to_owned()
        } else {
            format!("linked regions: {}", all.join(", "))
        };
        Status::not_found(format!("region {name} is not linked; {all}"))
    })?;
    let notified = links.unlink(region).await.map_err(Status::failed_precondition)?;
    Ok(RemoveRegionReply { notified, regions: region_names(&node.catalog()) })
}

/// Returns this cluster's own region followed by the regions linked to it. Fails if this cluster cannot be linked to
/// other regions.
pub fn linkable(node: &Node) -> Result<Vec<LinkedRegion>, Status> {
    let catalog = node.catalog();
    let known = Links::known_regions(&catalog);
    if known.first().is_some_and(|own| own.contacts.is_empty()) {
        return Err(Status::failed_precondition(
            "linking regions requires nodes started with `stator start`: `stator dev` accepts no peer connections",
        ));
    }
    Ok(known)
}

/// Returns the sorted names of the linked regions.
pub fn region_names(catalog: &Catalog) -> Vec<String> {
    let names: BTreeSet<String> = catalog.regions().linked().map(|region| region.name.clone()).collect();
    names.into_iter().collect()
}
