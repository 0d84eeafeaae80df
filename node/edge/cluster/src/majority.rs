//! Which groups have no majority among the nodes that this one hears.

use crate::node::Node;
use stator_catalog::{PartitionDescription, Role, cluster::name_nodes};
use stator_item::NodeId;
use std::{collections::BTreeSet, fmt};

/// Groups that can neither write nor read strongly, and the nodes that they lack.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NoMajority {
    /// The catalog's is one of them.
    pub groups: usize,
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
            let voters = group.members.iter().filter(|member| member.role == Role::Voter).map(|member| member.node);
            let silent = voters.clone().filter(|node| !alive.contains(node));
            if 2 * silent.clone().count() >= voters.count() {
                found.groups += 1;
                found.silent.extend(silent);
            }
        }
        (!found.silent.is_empty()).then_some(found)
    }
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
