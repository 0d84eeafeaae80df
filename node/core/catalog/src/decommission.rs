//! An operator takes a node out of the cluster.
//!
//! Guarantees: no group loses its majority by it. A node that is alive is *leaving* at first: it goes on voting while placement gives its
//! groups other members, and is removed when it has no replica left. A dead one is removed at once.

use crate::{
    Accelerated, Catalog, CatalogRefusal, Member, NodeState, Outcome, Role,
    placement::{configurations, has_majority},
};
use serde::{Deserialize, Serialize};
use stator_item::NodeId;
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decommission {
    pub node: NodeId,
    /// The nodes that answered just now.
    pub alive: BTreeSet<NodeId>,
}

impl Decommission {
    /// Refuses if a group of the node has no living majority now, or would have none among the voters that stay.
    pub fn check(&self, catalog: &Catalog) -> Result<(), CatalogRefusal> {
        let node = self.node;
        let staying: BTreeSet<NodeId> =
            Accelerated(catalog).storing_nodes().map(|other| other.id).filter(|other| *other != node).collect();
        if staying.is_empty() {
            return Err(CatalogRefusal::LastNode(node));
        }
        // Another command may have removed a node since it answered.
        let (alive, dead): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            catalog.joined_nodes().map(|other| other.id).partition(|other| self.alive.contains(other));
        for partition in catalog.partitions() {
            let votes_in =
                |members: &&[Member]| members.iter().any(|member| member.node == node && member.role == Role::Voter);
            for members in configurations(catalog, partition).filter(votes_in) {
                let left: Vec<Member> =
                    members.iter().filter(|member| staying.contains(&member.node)).copied().collect();
                // If no voter stays, placement finds new ones before the present ones go.
                let is_replaced = left.iter().all(|member| member.role != Role::Voter);
                let will_have =
                    if is_replaced { !staying.is_disjoint(&alive) } else { has_majority(catalog, &left, &alive) };
                if !has_majority(catalog, members, &alive) || !will_have {
                    return Err(CatalogRefusal::NoMajorityLeft { node, partition: partition.id, silent: dead });
                }
            }
        }
        Ok(())
    }

    pub(crate) fn make(self, catalog: &mut Catalog) -> Result<Outcome, CatalogRefusal> {
        let known = catalog.node(self.node).ok_or(CatalogRefusal::NoSuchNode(self.node))?;
        let is_alive = self.alive.contains(&self.node);
        if known.state == NodeState::Removed || is_alive && is_leaving(catalog, self.node) {
            return Ok(Outcome::Unchanged);
        }
        self.check(catalog)?;
        if is_alive {
            catalog.leaving.insert(self.node);
        } else {
            remove(catalog, self.node);
        }
        Ok(Outcome::Done)
    }
}

/// Whether the node is removed as soon as it has no replicas.
pub fn is_leaving(catalog: &Catalog, node: NodeId) -> bool {
    catalog.leaving.contains(&node)
}

/// How many groups have a member on the node, or plan to.
pub fn groups_count(catalog: &Catalog, node: NodeId) -> usize {
    let groups = catalog.partitions();
    groups.filter(|partition| configurations(catalog, partition).flatten().any(|member| member.node == node)).count()
}

/// Removes the leaving nodes that no group needs any more. Called after every change.
pub(crate) fn go_on(catalog: &mut Catalog) {
    for node in catalog.leaving.clone() {
        if groups_count(catalog, node) == 0 {
            remove(catalog, node);
        }
    }
}

pub(crate) fn remove(catalog: &mut Catalog, node: NodeId) {
    catalog.leaving.remove(&node);
    catalog.nodes.entry(node).and_modify(|node| node.state = NodeState::Removed);
    catalog.raise_format();
}
