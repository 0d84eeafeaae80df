//! Keeps this node listed in the archive's lease file. Runs on every node, but only the catalog leader writes the file.

use super::Shared;
use crate::Lease;
use stator_catalog::{AcceleratorView, Catalog, voters};
use stator_cluster::Node;
use stator_item::PartitionId;
use std::sync::Arc;

pub(super) async fn run(shared: Arc<Shared>) {
    let Shared { node, archive, .. } = &*shared;
    let lease = Lease(archive);
    let is_needed = |catalog: &Catalog| lease.is_needed(catalog) && AcceleratorView(catalog).is_storage_node(node.id());
    loop {
        let (catalog, next) = (node.catalog(), node.deadline(lease.interval()));
        let was_needed = is_needed(&catalog);
        if was_needed && let Err(error) = lease.maintain(node.id(), leads_majority(node, &catalog)).await {
            shared.record_failure(&"lease", &error);
        }
        // Wake up when the catalog's list of processes that may write to the archive changes, so that a newly started
        // node need not wait for the next lease renewal.
        let has_changed =
            |now: &Catalog| is_needed(now) != was_needed || now.archive_sessions != catalog.archive_sessions;
        node.wait_for_catalog(has_changed, next).await;
    }
}

/// Returns whether this node leads the catalog and sees a majority of the catalog's voters alive. An isolated leader
/// may not know yet that it was replaced, and must not write an outdated list of nodes to the archive's lease file.
fn leads_majority(node: &Node, catalog: &Catalog) -> bool {
    let Some(group) = catalog.partition(PartitionId::CATALOG).filter(|_| node.leads_catalog()) else { return false };
    let alive = node.alive();
    2 * voters(&group.members).filter(|(_, voter)| alive.contains(voter)).count() > voters(&group.members).count()
}
