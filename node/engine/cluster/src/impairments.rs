//! Impairments are faults of nodes that are still alive, such as a full disk. Each node's watchdog detects its own, and
//! heartbeats report them to the other nodes.

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use stator_catalog::{Member, Role};
use stator_item::{NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// A fault that makes a node a poor choice for Raft leadership. Ordered from least to most severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Impairment {
    /// The machine's wall clock differs from the cluster time by several seconds or more.
    ClockWrong,
    /// The free disk space has dropped to the configured reserve or below.
    DiskFull,
    /// A file of rows is damaged, and has not been removed yet.
    DiskDamaged,
    /// For the last second, writes have had to wait for flushes or compactions.
    DiskSlow,
    /// Recently, a sync of the Raft log took more than a second, or the disk was slow.
    DiskStalled,
}

impl Impairment {
    /// Returns the name used in metrics and in `stator status`.
    pub fn name(self) -> &'static str {
        match self {
            Impairment::ClockWrong => "clock_wrong",
            Impairment::DiskFull => "disk_full",
            Impairment::DiskDamaged => "disk_damaged",
            Impairment::DiskSlow => "disk_slow",
            Impairment::DiskStalled => "disk_stalled",
        }
    }
}

/// What the background work of other nodes must know about a node's disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    /// Whether the free space is too close to the reserve for background work to add data.
    pub lacks_room: bool,
    pub has_damaged_file: bool,
    /// The partitions whose replica needs a damaged file, and those whose replica waits for a snapshot.
    pub damaged: BTreeSet<PartitionId>,
    pub installing: BTreeSet<PartitionId>,
}

/// The faults, such as a full disk, of this node and of all nodes that respond to its heartbeats.
#[derive(Default)]
pub struct Impairments {
    faults: RwLock<BTreeMap<NodeId, BTreeSet<Impairment>>>,
    disks: RwLock<BTreeMap<NodeId, DiskReport>>,
}

impl Impairments {
    pub fn of(&self, node: NodeId) -> BTreeSet<Impairment> {
        self.faults.read().get(&node).cloned().unwrap_or_default()
    }

    /// Returns whether background work must add no data on the node. This begins before its disk is full for clients.
    pub fn lacks_room(&self, node: NodeId) -> bool {
        self.disks.read().get(&node).is_some_and(|disk| disk.lacks_room)
    }

    /// Returns a member of a group on which background work must add no data, if there is one.
    pub fn member_without_room(&self, members: &[Member]) -> Option<NodeId> {
        members.iter().map(|member| member.node).find(|node| self.lacks_room(*node))
    }

    pub(crate) fn has_intact_replica(&self, node: NodeId, partition: PartitionId) -> bool {
        let is_intact = |disk: &DiskReport| !disk.damaged.contains(&partition) && !disk.installing.contains(&partition);
        self.disks.read().get(&node).is_some_and(is_intact)
    }

    pub(crate) fn disk(&self, node: NodeId) -> DiskReport {
        self.disks.read().get(&node).cloned().unwrap_or_default()
    }

    pub(crate) fn update_disk(&self, node: NodeId, change: impl FnOnce(&mut DiskReport)) {
        change(self.disks.write().entry(node).or_default());
    }

    /// Records the faults (such as a full disk) that a node reported. `None` means that the node has stopped
    /// responding.
    pub(crate) fn record(&self, node: NodeId, impairments: Option<BTreeSet<Impairment>>) {
        if let Some(impairments) = impairments {
            self.faults.write().insert(node, impairments);
        } else {
            self.faults.write().remove(&node);
            self.disks.write().remove(&node);
        }
    }

    /// Sets or clears one fault (such as a full disk) of a node. Returns whether the state changed.
    pub(crate) fn set(&self, node: NodeId, impairment: Impairment, is_impaired: bool) -> bool {
        let mut nodes = self.faults.write();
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
        let is_full = self.faults.read().get(&own).is_some_and(|faults| faults.contains(&Impairment::DiskFull));
        if is_full && members.iter().any(|member| member.node == own) {
            return Some(own);
        }
        self.needed_voter_with(Impairment::DiskFull, members)
    }

    /// Returns a voter that has this fault, unless a majority of the voters responds and is free of it.
    pub(crate) fn needed_voter_with(&self, fault: Impairment, members: &[Member]) -> Option<NodeId> {
        let nodes = self.faults.read();
        let has_fault = |node: &NodeId| nodes.get(node).map(|faults| faults.contains(&fault));
        let voters = || members.iter().filter(|member| member.role == Role::Voter).map(|voter| voter.node);
        let impaired = voters().find(|voter| has_fault(voter) == Some(true))?;
        let others = voters().filter(|voter| has_fault(voter) == Some(false));
        (2 * others.count() <= voters().count()).then_some(impaired)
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
