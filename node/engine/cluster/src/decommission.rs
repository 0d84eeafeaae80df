//! Removes a node from the cluster. [`stator_catalog::decommission`] decides whether the removal is allowed and when it
//! is complete.

use crate::{
    catalog::Message, error::ChangeError, impairments::Impairment, node::Node, partition_client::Deadline,
    peer_requests::ask_all,
};
use stator_catalog::{
    AcceleratorView, Catalog, CatalogRefusal, Change, Decommission, ReplicaCount, placement::REPLICAS_MAX,
    replica_count::tables_with_five_replicas,
};
use stator_item::NodeId;
use stator_mutants::Mutant;

/// Starts removing the node `id` from the cluster. Safe to repeat.
pub async fn decommission(node: &Node, id: NodeId, deadline: Deadline) -> Result<(), ChangeError> {
    let catalog = node.newest_catalog(deadline).await;
    // Send fresh heartbeats, because a node that has just died would still count as alive.
    let answers = ask_all(node, catalog.joined_nodes().map(|other| other.id).collect(), &Message::Heartbeat).await;
    let decommission = Decommission { node: id, alive: answers.into_keys().collect() };
    let skips_checks = stator_mutants::is(Mutant::RemoveWithoutDraining);
    // Check locally that the node may be removed, because a catalog Raft group without a majority could not respond
    // with the reason for a rejection.
    if catalog.joined_nodes().any(|other| other.id == id) && !skips_checks {
        decommission.check(&catalog)?;
        if decommission.alive.contains(&id) {
            check_disk_space(node, &catalog, id)?;
            check_replica_counts(&catalog, id)?;
        }
    }
    let change = if skips_checks { Change::RemoveNode { id } } else { Change::Decommission(decommission) };
    node.change(change, deadline).await.map(drop)
}

/// Rejects removing one of five storage nodes while a table has five replicas.
fn check_replica_counts(catalog: &Catalog, id: NodeId) -> Result<(), CatalogRefusal> {
    let storing: Vec<NodeId> = AcceleratorView(catalog).storage_nodes().map(|node| node.id).collect();
    let is_needed = storing.len() == ReplicaCount::Five as usize && storing.contains(&id);
    match tables_with_five_replicas(catalog).next().filter(|_| is_needed) {
        Some(table) => Err(CatalogRefusal::Invalid(format!(
            "table {0} has five replicas, so it needs node {id}: add another node first, or run `stator tables \
             replicas {0} 3`",
            table.name
        ))),
        None => Ok(()),
    }
}

/// Rejects removing a node with free disk space if fewer than three storage nodes would remain and one of them is full.
/// A Raft group of fewer than three voters needs every voter for a write.
fn check_disk_space(node: &Node, catalog: &Catalog, id: NodeId) -> Result<(), CatalogRefusal> {
    let is_full = |other: NodeId| node.impairments.of(other).contains(&Impairment::DiskFull);
    let staying: Vec<NodeId> =
        AcceleratorView(catalog).storage_nodes().map(|other| other.id).filter(|other| *other != id).collect();
    let is_needed = AcceleratorView(catalog).is_storage_node(id) && staying.len() < REPLICAS_MAX && !is_full(id);
    match staying.into_iter().find(|other| is_needed && is_full(*other)) {
        Some(full) => Err(CatalogRefusal::Invalid(format!(
            "removing node {id} would block all writes, because the disk of node {full} is nearly full: free up space \
             there, or add another node first"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
