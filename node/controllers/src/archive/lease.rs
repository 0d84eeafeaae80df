//! Keeps this node in the archive's lease. Runs on every node; the catalog's leader writes the lease.

use super::Shared;
use stator_backups::Lease;
use stator_catalog::{Accelerated, Catalog, voters};
use stator_cluster::Node;
use stator_item::PartitionId;
use std::sync::Arc;

pub(super) async fn run(shared: Arc<Shared>) {
    let Shared { node, archive, .. } = &*shared;
    let lease = Lease(archive);
    let is_needed = |catalog: &Catalog| lease.is_needed(catalog) && Accelerated(catalog).stores(node.id());
    loop {
        let (catalog, next) = (node.catalog(), node.deadline(lease.interval()));
        let was_needed = is_needed(&catalog);
        if was_needed && let Err(error) = lease.maintain(node.id(), leads_majority(node, &catalog)).await {
            shared.note(&"lease", &error);
        }
        // A node that has just started should not have to wait for the next renewal.
        let has_changed =
            |now: &Catalog| is_needed(now) != was_needed || now.archive_sessions != catalog.archive_sessions;
        node.catalog_becomes(has_changed, next).await;
    }
}

/// A leader that is cut off may not know yet that it was replaced. It must not renew the lease with outdated sessions.
fn leads_majority(node: &Node, catalog: &Catalog) -> bool {
    let Some(group) = catalog.partition(PartitionId::CATALOG).filter(|_| node.leads_catalog()) else { return false };
    let alive = node.alive();
    2 * voters(&group.members).filter(|(_, voter)| alive.contains(voter)).count() > voters(&group.members).count()
}
