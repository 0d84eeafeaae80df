//! The rule for whether a replica fits on a disk, and the report on the rules that wait for space.

use crate::{
    Mode, repair,
    replicas::{DISK_USED_MAX, has_space},
    report::DiskSpace,
    round::{Group, Round},
};
use serde::{Deserialize, Serialize};
use stator_catalog::placement::REPLICAS_MAX;
use stator_item::NodeId;
use std::{cmp::Reverse, collections::BTreeSet};

/// A node's disk as it will be once the pending and proposed moves are done, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub used: f64,
    total: f64,
    reserve: f64,
}

impl From<DiskSpace> for Disk {
    fn from(DiskSpace { free_bytes, total_bytes, reserve_bytes }: DiskSpace) -> Disk {
        let used = total_bytes.saturating_sub(free_bytes) as f64;
        Disk { used, total: total_bytes as f64, reserve: reserve_bytes as f64 }
    }
}

impl Disk {
    /// Returns the used fraction after adding `bytes`.
    pub fn fraction_with(self, bytes: f64) -> f64 {
        (self.used + bytes) / self.total
    }

    fn spare(self) -> f64 {
        self.total - self.used - self.reserve
    }

    /// Returns whether a replica fits above the reserve, with as much again for compactions, up to the reserve's size.
    /// That is more than the node itself requires of a snapshot.
    pub fn has_room(self, bytes: u64) -> bool {
        self.spare() > bytes as f64 + self.reserve.min(bytes as f64)
    }
}

/// The rules that wait for disk space, and whether a repair would.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SpaceStatus {
    /// The partitions that lack a replica, or keep one on a leaving node, because no disk has room for another.
    pub unrepaired_partitions: u64,
    /// The size of one replica of each of them.
    pub unrepaired_bytes: u64,
    /// The partitions with two replicas in one zone, because no disk in an unused zone has room.
    pub unseparated_partitions: u64,
    /// The nodes whose disks should be relieved, but whose replicas fit nowhere else.
    pub unrelieved: BTreeSet<NodeId>,
    /// What the loss of one more node would lead to.
    pub node_loss: NodeLoss,
}

/// Whether the replicas of any one node could be rebuilt on the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum NodeLoss {
    /// A live node does not report its disk, or they could if a node were not down already.
    #[default]
    Unknown,
    /// Every node already has a replica of every partition.
    TooFewNodes,
    /// They could.
    Absorbed,
    /// Some would not fit.
    NotAbsorbed {
        /// The node whose loss would leave the most bytes without a place.
        node: NodeId,
        /// The size of the replicas that would not fit.
        bytes: u64,
    },
}

impl SpaceStatus {
    pub(crate) fn of(round: &Round<'_>) -> SpaceStatus {
        let mut status = SpaceStatus { node_loss: node_loss(round), ..SpaceStatus::default() };
        if round.nodes.iter().all(|(_, node)| node.disk.is_none()) {
            return status;
        }
        for group in round.groups.iter().filter(|group| repair::lacks_space(round, group)) {
            status.unrepaired_partitions += 1;
            status.unrepaired_bytes += group.stats.bytes;
        }
        if round.settings.mode >= Mode::Moves {
            status.unseparated_partitions = round.groups.iter().filter(|it| is_unseparated(round, it)).count() as u64;
            let full = round.nodes.iter().filter(|(_, node)| node.is_disk_above(DISK_USED_MAX, 0));
            status.unrelieved = full.map(|(id, _)| id).filter(|id| is_unrelieved(round, *id)).collect();
        }
        status
    }
}

/// Returns whether there are possible moves of a replica, but the receiver's disk forbids each.
fn are_all_blocked<'a>(round: &Round<'_>, moves: impl Iterator<Item = (&'a Group<'a>, NodeId, NodeId)>) -> bool {
    let mut moves = moves.filter(|(group, _, to)| !group.is_on(*to)).peekable();
    moves.peek().is_some() && !moves.any(|(group, from, to)| has_space(round, group, from, to))
}

fn is_unseparated(round: &Round<'_>, group: &Group<'_>) -> bool {
    let in_zone_of = |id: NodeId| group.nodes().filter(|it| round.nodes[*it].zone == round.nodes[id].zone).count();
    group.nodes().find(|node| in_zone_of(*node) > 1).is_some_and(|from| {
        are_all_blocked(round, round.nodes.healthy().filter(|to| in_zone_of(*to) == 0).map(|to| (group, from, to)))
    })
}

fn is_unrelieved(round: &Round<'_>, from: NodeId) -> bool {
    let groups = round.nodes[from].groups.iter().map(|at| &round.groups[*at]).filter(|group| group.stats.bytes > 0);
    let live = || round.nodes.iter().filter(|(_, node)| node.is_usable && node.is_alive);
    are_all_blocked(round, groups.flat_map(|group| live().map(move |(to, _)| (group, from, to))))
}

fn node_loss(round: &Round<'_>) -> NodeLoss {
    let usable = || round.nodes.iter().filter(|(_, node)| node.is_usable);
    let disks = usable().filter(|(_, node)| node.is_alive).map(|(id, node)| Some((id, node.disk?)));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return NodeLoss::Unknown };
    if round.usable_count <= REPLICAS_MAX {
        return NodeLoss::TooFewNodes;
    }
    let worst = usable().map(|(id, _)| (unplaced_bytes(round, id, disks.clone()), Reverse(id))).max();
    match worst {
        Some((bytes @ 1.., Reverse(node))) => NodeLoss::NotAbsorbed { node, bytes },
        _ if usable().all(|(_, node)| node.is_alive) => NodeLoss::Absorbed,
        _ => NodeLoss::Unknown,
    }
}

/// Places the replicas of `lost`, largest first, each on the emptiest disk. Returns the size of those that fit nowhere.
fn unplaced_bytes(round: &Round<'_>, lost: NodeId, mut disks: Vec<(NodeId, Disk)>) -> u64 {
    let mut groups: Vec<&Group<'_>> = round.nodes[lost].groups.iter().map(|at| &round.groups[*at]).collect();
    groups.retain(|group| group.stats.bytes > 0 && !group.is_deleting);
    groups.sort_unstable_by_key(|group| Reverse(group.stats.bytes));
    let mut unplaced = 0;
    for group in groups {
        let others = disks.iter_mut().filter(|(id, _)| *id != lost && !group.is_on(*id)).map(|(_, disk)| disk);
        match others.max_by(|a, b| a.spare().total_cmp(&b.spare())) {
            Some(disk) if disk.has_room(group.stats.bytes) => disk.used += group.stats.bytes as f64,
            Some(_) => unplaced += group.stats.bytes,
            None => {}
        }
    }
    unplaced
}
