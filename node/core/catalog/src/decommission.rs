//! Decommissioning: an operator removes a node from the cluster.
//!
//! No Raft group loses its majority through a decommission. A live node is first marked as *leaving*: it keeps voting
//! while placement moves its replicas to other nodes, and is removed when it has none left. A dead node is removed
//! immediately.

use crate::{
    AcceleratorView, Catalog, CatalogRefusal, Member, NodeState, Outcome, Role, partitions_on,
    placement::{REPLICAS_MAX, Zones, configurations, has_majority},
};
use serde::{Deserialize, Serialize};
use stator_item::NodeId;
use std::collections::BTreeSet;

/// A request to remove a node from the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decommission {
    /// The node to remove.
    pub node: NodeId,
    /// The nodes that were responsive when the request was made.
    pub alive: BTreeSet<NodeId>,
}

impl Decommission {
    /// Returns an error if a Raft group in which the node votes has no live majority now, or would have none without
    /// the node. Also if the node is alive, and the cluster would keep three nodes but no longer three zones.
    pub fn check(&self, catalog: &Catalog) -> Result<(), CatalogRefusal> {
        let node = self.node;
        let staying: BTreeSet<NodeId> =
            AcceleratorView(catalog).storage_nodes().map(|other| other.id).filter(|other| *other != node).collect();
        if staying.is_empty() {
            return Err(CatalogRefusal::LastNode(node));
        }
        // A dead node may go, because its zone may be lost for good.
        let ends_zone_rule =
            Zones::of(catalog).are_enforced() && !Zones::of_nodes(catalog, staying.iter().copied()).are_enforced();
        if ends_zone_rule && staying.len() >= REPLICAS_MAX && self.alive.contains(&node) {
            return Err(CatalogRefusal::LastNodeOfZone(node));
        }
        // Count only nodes that still belong to the cluster, because a node may have been removed since it last
        // responded.
        let (alive, dead): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            catalog.joined_nodes().map(|other| other.id).partition(|other| self.alive.contains(other));
        for partition in partitions_on(catalog, node).filter_map(|id| catalog.partition(id)) {
            let votes_in =
                |members: &&[Member]| members.iter().any(|member| member.node == node && member.role == Role::Voter);
            for members in configurations(catalog, partition).filter(votes_in) {
                let left: Vec<Member> =
                    members.iter().filter(|member| staying.contains(&member.node)).copied().collect();
                // If all current voters are being removed, new voters are added before the old ones are removed.
                let is_replaced = left.iter().all(|member| member.role != Role::Voter);
                let keeps_majority =
                    if is_replaced { !staying.is_disjoint(&alive) } else { has_majority(catalog, &left, &alive) };
                if !has_majority(catalog, members, &alive) || !keeps_majority {
                    return Err(CatalogRefusal::NoMajorityLeft { node, partition: partition.id, silent: dead });
                }
            }
        }
        Ok(())
    }

    pub(crate) fn apply(self, catalog: &mut Catalog) -> Result<Outcome, CatalogRefusal> {
        let known = catalog.node(self.node).ok_or(CatalogRefusal::NoSuchNode(self.node))?;
        let is_alive = self.alive.contains(&self.node);
        if known.state == NodeState::Removed || is_alive && is_leaving(catalog, self.node) {
            return Ok(Outcome::Unchanged);
        }
        self.check(catalog)?;
        if is_alive {
            catalog.membership.leaving.insert(self.node);
        } else {
            remove(catalog, self.node);
        }
        Ok(Outcome::Done)
    }
}

/// Returns whether the node is being decommissioned. Such a node is removed as soon as it has no replicas.
pub fn is_leaving(catalog: &Catalog, node: NodeId) -> bool {
    catalog.membership.leaving.contains(&node)
}

/// Returns the number of Raft groups that have a current or planned member on the node.
pub fn groups_count(catalog: &Catalog, node: NodeId) -> usize {
    partitions_on(catalog, node).count()
}

/// Removes decommissioning nodes that no longer have any replicas. Runs after every catalog change.
pub(crate) fn reconcile(catalog: &mut Catalog) {
    for node in catalog.membership.leaving.clone() {
        if partitions_on(catalog, node).next().is_none() {
            remove(catalog, node);
        }
    }
}

pub(crate) fn remove(catalog: &mut Catalog, node: NodeId) {
    catalog.membership.leaving.remove(&node);
    catalog.membership.nodes.entry(node).and_modify(|node| node.state = NodeState::Removed);
    catalog.raise_format();
}
