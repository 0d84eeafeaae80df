//! What is wrong with nodes that are alive. Each node finds its own (`watchdog.rs`), and heartbeats tell the others.

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use stator_catalog::{Member, Role};
use stator_item::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Why a node should lead nothing. The gravest comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Impairment {
    /// The machine's wall clock differs from the cluster's by seconds or more.
    ClockWrong,
    /// No more than its reserve is free on the disk.
    DiskFull,
    /// A sync of the log has taken more than a second, lately.
    DiskStalled,
}

impl Impairment {
    /// As metrics and `stator status` call it.
    pub fn name(self) -> &'static str {
        match self {
            Impairment::ClockWrong => "clock_wrong",
            Impairment::DiskFull => "disk_full",
            Impairment::DiskStalled => "disk_stalled",
        }
    }
}

/// The impairments of this node and of all that it hears.
#[derive(Default)]
pub struct Impairments(RwLock<BTreeMap<NodeId, BTreeSet<Impairment>>>);

impl Impairments {
    pub fn of(&self, node: NodeId) -> BTreeSet<Impairment> {
        self.0.read().get(&node).cloned().unwrap_or_default()
    }

    /// `None`: the node is not heard any more.
    pub(crate) fn heard(&self, node: NodeId, impairments: Option<BTreeSet<Impairment>>) {
        match impairments {
            Some(impairments) => self.0.write().insert(node, impairments),
            None => self.0.write().remove(&node),
        };
    }

    /// Whether that is news.
    pub(crate) fn set(&self, node: NodeId, impairment: Impairment, is_so: bool) -> bool {
        let mut nodes = self.0.write();
        let impairments = nodes.entry(node).or_default();
        if is_so { impairments.insert(impairment) } else { impairments.remove(&impairment) }
    }

    /// The node whose full disk keeps `own` from writing to a group: itself, or a voter without which no majority has room. So one full
    /// disk of three stops no write that comes to the other nodes.
    pub(crate) fn full_disk(&self, own: NodeId, members: &[Member]) -> Option<NodeId> {
        let nodes = self.0.read();
        let is_full = |node: &NodeId| nodes.get(node).map(|impairments| impairments.contains(&Impairment::DiskFull));
        if is_full(&own) == Some(true) && members.iter().any(|member| member.node == own) {
            return Some(own);
        }
        let voters = || members.iter().filter(|member| member.role == Role::Voter).map(|voter| voter.node);
        let full = voters().find(|voter| is_full(voter) == Some(true))?;
        let with_room = voters().filter(|voter| is_full(voter) == Some(false));
        (2 * with_room.count() <= voters().count()).then_some(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_stops_writes_through_its_own_node_and_where_no_majority_has_room() {
        // The voters 1, 2, ... have room (r), are full (F) or are not heard (-). Node 8 is a learner, node 9 no member.
        for (voters, learner, own, full) in [
            ("Frr", 'r', 1, Some(1)),
            ("Frr", 'r', 2, None),
            ("rFF", 'r', 1, Some(2)),
            ("rF-", 'r', 1, Some(2)),
            ("r--", 'F', 1, None),
            ("rF", 'r', 1, Some(2)),
            ("rrrFF", 'F', 1, None),
            ("r", 'F', 8, Some(8)),
            ("rrr", 'r', 9, None),
            ("rFF", 'r', 9, Some(2)),
        ] {
            let (impairments, mut members) = (Impairments::default(), Vec::new());
            for (id, disk) in (1..).zip(voters.chars()).chain([(8, learner), (9, 'F')]) {
                let impairment = if disk == 'F' { Impairment::DiskFull } else { Impairment::DiskStalled };
                impairments.heard(NodeId(id), (disk != '-').then(|| [impairment].into()));
                let role = if id < 8 { Role::Voter } else { Role::Learner };
                members.extend((id < 9).then_some(Member {
                    replica: stator_item::ReplicaId(id),
                    node: NodeId(id),
                    role,
                }));
            }
            assert_eq!(impairments.full_disk(NodeId(own), &members), full.map(NodeId), "{voters} through {own}");
        }
    }
}
