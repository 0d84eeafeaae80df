//! Finds the Raft groups that have no majority among the nodes that respond to this node's heartbeats.

use crate::node::Node;
use stator_catalog::{
    Catalog, Member, PartitionDescription, cluster::format_nodes, loading, placement::has_majority, voters,
};
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeSet, fmt};

/// The Raft groups that can serve neither writes nor strongly consistent reads, and their unresponsive voters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NoMajority {
    /// The Raft groups without a majority. May include the catalog's group.
    pub groups: BTreeSet<PartitionId>,
    pub unresponsive: BTreeSet<NodeId>,
}

impl NoMajority {
    /// Checks all Raft groups. Returns `None` if more than half of the voters of each group are alive. Skips the
    /// single voters of a running restore, which serve no client and are replaced without an operator.
    pub fn seen_by(node: &Node) -> Option<NoMajority> {
        let catalog = node.catalog();
        NoMajority::of(node, |group| group.members.len() > 1 || loading::builds(&catalog, group.table).is_none())
    }

    /// Checks the Raft groups selected by the predicate. Returns `None` if each of them has a live majority.
    pub fn of(node: &Node, is_selected: impl Fn(&PartitionDescription) -> bool) -> Option<NoMajority> {
        let (catalog, alive) = (node.catalog(), node.alive());
        let mut found = NoMajority::default();
        for group in catalog.partitions().filter(|group| is_selected(group)) {
            let needed = std::iter::once(&group.members[..]).chain(started_plan(node, &catalog, group.id));
            for members in needed.filter(|members| !has_majority(&catalog, members, &alive)) {
                found.groups.insert(group.id);
                found.unresponsive.extend(voters(members).map(|(_, node)| node).filter(|node| !alive.contains(node)));
            }
        }
        (!found.groups.is_empty()).then_some(found)
    }
}

/// Returns the planned members of a Raft group if the local replica shows that the membership change has started. From
/// then on, the group also needs a majority of the planned members.
fn started_plan<'a>(node: &Node, catalog: &'a Catalog, partition: PartitionId) -> Option<&'a [Member]> {
    let planned = &catalog.plan(partition)?.members;
    let present = node.host.group(partition)?.members();
    (present.changing || present.voters == voters(planned).collect()).then_some(planned)
}

impl fmt::Display for NoMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unresponsive.len() {
            0 => write!(f, "no majority"),
            1 => write!(f, "no majority: {} does not answer", format_nodes(&self.unresponsive)),
            _ => write!(f, "no majority: {} do not answer", format_nodes(&self.unresponsive)),
        }
    }
}
