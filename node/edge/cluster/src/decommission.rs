//! Takes a node out of the cluster. What is refused, and when the node goes, is decided by [`stator_catalog::decommission`].

use crate::{
    catalog::{Message, OPERATIONS_FORMAT},
    door::Deadline,
    error::ChangeError,
    impairments::Impairment,
    node::Node,
    questions::ask_all,
};
use stator_catalog::{Accelerated, Catalog, CatalogRefusal, Change, Decommission, placement::REPLICAS_MAX};
use stator_item::NodeId;
use stator_mutants::Mutant;

/// Begins the removal of the node `id`. Safe to repeat.
pub async fn decommission(node: &Node, id: NodeId, deadline: Deadline) -> Result<(), ChangeError> {
    let catalog = node.newest_catalog(deadline).await;
    // Asked anew, as a node that has just died still counts as alive.
    let answers = ask_all(node, catalog.joined_nodes().map(|other| other.id).collect(), &Message::Heartbeat).await;
    let mut decommission = Decommission { node: id, alive: answers.into_keys().collect() };
    let is_old = catalog.format() < OPERATIONS_FORMAT;
    if is_old {
        // Older programs end a removed node at once.
        decommission.alive.remove(&id);
    }
    let is_rash = stator_mutants::is(Mutant::RemoveAtOnce);
    // Checked here, too, as a catalog without a majority gives no answer.
    if catalog.joined_nodes().any(|other| other.id == id) && !is_rash {
        decommission.check(&catalog)?;
        if decommission.alive.contains(&id) {
            check_room(node, &catalog, id)?;
        }
    }
    let change = if is_old || is_rash { Change::RemoveNode { id } } else { Change::Decommission(decommission) };
    node.change(change, deadline).await.map(drop)
}

/// A group of fewer than three voters needs each of them for a write. So it must not give up a disk with room and keep a full one.
fn check_room(node: &Node, catalog: &Catalog, id: NodeId) -> Result<(), CatalogRefusal> {
    let is_full = |other: NodeId| node.impairments.of(other).contains(&Impairment::DiskFull);
    let staying: Vec<NodeId> =
        Accelerated(catalog).storing_nodes().map(|other| other.id).filter(|other| *other != id).collect();
    let is_needed = Accelerated(catalog).stores(id) && staying.len() < REPLICAS_MAX && !is_full(id);
    match staying.into_iter().find(|other| is_needed && is_full(*other)) {
        Some(full) => Err(CatalogRefusal::Invalid(format!(
            "without node {id} no write would be taken, as the disk of node {full} is nearly full: make room there, or let another \
             node join first"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
