//! Impairments are faults of nodes that are still alive, such as a full disk. Each node's watchdog detects its own, and
//! heartbeats report them to the other nodes.

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use stator_catalog::{Member, Role};
use stator_item::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A fault that makes a node a poor choice for Raft leadership. Ordered from least to most severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Impairment {
    /// The machine's wall clock differs from the cluster time by several seconds or more.
    ClockWrong,
    /// The free disk space has dropped to the configured reserve or below.
    DiskFull,
    /// A recent sync of the Raft log took more than a second.
    DiskStalled,
}

impl Impairment {
    /// Returns the name used in metrics and in `stator status`.
    pub fn name(self) -> &'static str {
        match self {
            Impairment::ClockWrong => "clock_wrong",
            Impairment::DiskFull => "disk_full",
            Impairment::DiskStalled => "disk_stalled",
        }
    }
}

/// The faults, such as a full disk, of this node and of all nodes that respond to its heartbeats.
#[derive(Default)]
pub struct Impairments(RwLock<BTreeMap<NodeId, BTreeSet<Impairment>>>);

impl Impairments {
    pub fn of(&self, node: NodeId) -> BTreeSet<Impairment> {
        self.0.read().get(&node).cloned().unwrap_or_default()
    }

    /// Records the faults (such as a full disk) that a node reported. `None` means that the node has stopped
    /// responding.
    pub(crate) fn record(&self, node: NodeId, impairments: Option<BTreeSet<Impairment>>) {
        match impairments {
            Some(impairments) => self.0.write().insert(node, impairments),
            None => self.0.write().remove(&node),
        };
    }

    /// Sets or clears one fault (such as a full disk) of a node. Returns whether the state changed.
    pub(crate) fn set(&self, node: NodeId, impairment: Impairment, is_impaired: bool) -> bool {
        let mut nodes = self.0.write();
        let impairments = nodes.entry(node).or_default();
        if is_impaired { impairments.insert(impairment) } else { impairments.remove(&impairment) }
    }

    /// Returns the node whose full disk blocks writes to a Raft group, if any. `own` is the node that received the
    /// request.
    ///
    /// If `own` is a member of the group and its disk is full, returns `own`. Otherwise returns a voter with a full
    /// disk, unless a majority of the voters has free space. So one full disk out of three does not block writes that
    /// the other nodes receive.
    pub(crate) fn full_disk(&self, own: NodeId, members: &[Member]) -> Option<NodeId> {
        let nodes = self.0.read();
        let is_full = |node: &NodeId| nodes.get(node).map(|impairments| impairments.contains(&Impairment::DiskFull));
        if is_full(&own) == Some(true) && members.iter().any(|member| member.node == own) {
            return Some(own);
        }
        let voters = || members.iter().filter(|member| member.role == Role::Voter).map(|voter| voter.node);
        let full = voters().find(|voter| is_full(voter) == Some(true))?;
        let with_space = voters().filter(|voter| is_full(voter) == Some(false));
        (2 * with_space.count() <= voters().count()).then_some(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_blocks_a_write_if_its_own_replica_or_too_many_voters_have_a_full_disk() {
        // Each character is the disk of voter 1, 2, ...: free space (r), full (F) or unresponsive (-). Node 8 is a
        // learner, and node 9 is not a member.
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
                impairments.record(NodeId(id), (disk != '-').then(|| [impairment].into()));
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
