//! Which groups have no majority among the nodes that this one hears.

use crate::node::Node;
use stator_catalog::{Catalog, Member, PartitionDescription, cluster::name_nodes, placement::has_majority, voters};
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeSet, fmt};

/// Groups that can neither write nor read strongly, and the nodes that they lack.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NoMajority {
    /// The catalog's is one of them.
    pub groups: BTreeSet<PartitionId>,
    pub silent: BTreeSet<NodeId>,
}

impl NoMajority {
    /// `None`: more than half of the voters of each group are alive. Looks at every partition.
    pub fn seen_by(node: &Node) -> Option<NoMajority> {
        NoMajority::of(node, |_| true)
    }

    /// The same of some groups.
    pub fn of(node: &Node, is_meant: impl Fn(&PartitionDescription) -> bool) -> Option<NoMajority> {
        let (catalog, alive) = (node.catalog(), node.alive());
        let mut found = NoMajority::default();
        for group in catalog.partitions().filter(|group| is_meant(group)) {
            let needed = std::iter::once(&group.members[..]).chain(begun_plan(node, &catalog, group.id));
            for members in needed.filter(|members| !has_majority(&catalog, members, &alive)) {
                found.groups.insert(group.id);
                found.silent.extend(voters(members).map(|(_, node)| node).filter(|node| !alive.contains(node)));
            }
        }
        (!found.groups.is_empty()).then_some(found)
    }
}

/// The planned members of a group, if its replica on this node shows that the group has come to depend on them.
fn begun_plan<'a>(node: &Node, catalog: &'a Catalog, partition: PartitionId) -> Option<&'a [Member]> {
    let planned = &catalog.plan(partition)?.members;
    let present = node.host.group(partition)?.members();
    (present.changing || present.voters == voters(planned).collect()).then_some(planned)
}

impl fmt::Display for NoMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.silent.len() {
            0 => write!(f, "no majority"),
            1 => write!(f, "no majority: {} does not answer", name_nodes(&self.silent)),
            _ => write!(f, "no majority: {} do not answer", name_nodes(&self.silent)),
        }
    }
}
