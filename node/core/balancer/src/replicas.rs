//! Rules 2 and 6: move replicas of healthy partitions for the sake of zones, disk space and balance.

use crate::{
    Exchange, Mode, Move, Reason,
    origins::is_near_enough,
    round::{BAND, Band, Group, MEASURES, Measure, Round},
};
use stator_catalog::{Member, MembershipProposal, Role};
use stator_item::{NodeId, PartitionId};
use std::cmp::{Ordering, Reverse};

/// Replicas leave a disk of which more than this fraction is used.
pub(crate) const DISK_USED_MAX: f64 = 0.85;
/// A move fills a disk beyond this fraction only to relieve a fuller one, or as a repair that has no other choice.
pub(crate) const DISK_TARGET_MAX: f64 = 0.75;
/// The fraction by which such a disk must stay emptier than the other, so that noise never reverses the move.
const DISK_DIFFERENCE_MIN: f64 = 0.01;

/// Compares how many of the group's other replicas share a zone with `to` and with `from`. `Less` is an improvement.
fn compare_zones(round: &Round<'_>, group: &Group<'_>, from: NodeId, to: NodeId) -> Ordering {
    let sharing = |with: NodeId| {
        group.nodes().filter(|node| *node != from && round.nodes[*node].zone == round.nodes[with].zone).count()
    };
    sharing(to).cmp(&sharing(from))
}

/// Returns the node that would send the snapshot if the replica on `from` moved: the leader, or else the remaining
/// voter with the least to do.
fn sender(round: &Round<'_>, group: &Group<'_>, from: NodeId) -> Option<NodeId> {
    let busyness = |id: &NodeId| (round.nodes[*id].slots_out, round.nodes[*id].amounts[Measure::Load as usize] as u64);
    let others = group.nodes().filter(|node| *node != from && round.nodes[*node].is_healthy);
    group.leader.filter(|leader| *leader != from).or_else(|| others.min_by_key(busyness))
}

/// Returns whether the group's replica on `from` can start to move now.
pub(crate) fn can_leave(round: &Round<'_>, group: &Group<'_>, from: NodeId) -> bool {
    !group.is_retired && can_make_room(round, group, from)
}

/// Like [`can_leave`], for a node that runs out of space. Then a retired partition moves too.
pub(crate) fn can_make_room(round: &Round<'_>, group: &Group<'_>, from: NodeId) -> bool {
    round.is_movable(group)
        && group.stats.next_leader.is_none()
        && sender(round, group, from).is_some_and(|sender| round.has_slots(round.nodes[sender].slots_out, group))
}

/// Returns whether `to` can take over the group's replica on `from` now.
pub(crate) fn can_receive(round: &Round<'_>, group: &Group<'_>, from: NodeId, to: NodeId) -> bool {
    let node = &round.nodes[to];
    node.is_healthy
        && round.has_slots(node.slots_in, group)
        && has_space(round, group, from, to)
        && node.streams.has_room_for(group)
        && !group.is_on(to)
        && compare_zones(round, group, from, to).is_le()
}

/// Returns whether the disk of `to` allows it to take over the group's replica on `from`.
pub(crate) fn has_space(round: &Round<'_>, group: &Group<'_>, from: NodeId, to: NodeId) -> bool {
    let (node, bytes) = (&round.nodes[to], group.stats.bytes);
    let source = round.nodes[from].disk.map_or(0.0, |disk| disk.fraction_with(-(bytes as f64)));
    node.has_room(bytes) && !node.is_disk_above(DISK_TARGET_MAX.max(source - DISK_DIFFERENCE_MIN), bytes)
}

/// Proposes to move a replica of the group at position `at`. If the replica leads, the leadership follows it.
pub(crate) fn exchange(round: &mut Round<'_>, at: usize, (from, to): (NodeId, NodeId), reason: Reason) {
    let group = round.groups[at];
    let sender = sender(round, &group, from);
    round.remove_replica(&group, from);
    round.add_replica(&group, sender, to, group.amounts_on(from));
    let keep = group.description.members.iter().filter(|member| member.node != from).copied().collect();
    let (partition, epoch) = (group.id(), group.description.epoch);
    let proposal = MembershipProposal { partition, epoch, keep, add: vec![(to, Role::Voter)] };
    let interim_leader = sender.filter(|_| group.leader == Some(from));
    round.propose(at, Move::Exchange(Exchange { proposal, from, to, interim_leader, reason }));
}

/// Moves replicas that share a zone into zones that their partition uses less. With `Mode::Off`, it moves only
/// those that break the zone rule.
pub(crate) fn separate_zones(round: &mut Round<'_>, mode: Mode) {
    let mut zones: Vec<usize> = round.nodes.healthy().map(|id| round.nodes[id].zone).collect();
    zones.sort_unstable();
    zones.dedup();
    if zones.len() < 2 || mode == Mode::Off && !round.zones.are_enforced() {
        return;
    }
    for at in 0..round.groups.len() {
        let group = round.groups[at];
        let zone_of = |member: &Member| round.nodes[member.node].zone;
        let members = &group.description.members;
        if (1..members.len()).all(|last| members[..last].iter().all(|other| zone_of(other) != zone_of(&members[last])))
        {
            continue;
        }
        let in_zone = |zone: usize| group.nodes().filter(|node| round.nodes[*node].zone == zone).count();
        let crowding = |node: &NodeId| in_zone(round.nodes[*node].zone);
        let Some(from) = group.nodes().max_by_key(|node| (crowding(node), group.leader != Some(*node))) else {
            continue;
        };
        let shared = crowding(&from);
        if zones.iter().all(|zone| in_zone(*zone) + 1 >= shared) || !can_make_room(round, &group, from) {
            continue;
        }
        if (mode == Mode::Off || group.is_retired) && round.zones.with_majority(members).is_none() {
            continue;
        }
        let is_better =
            |to: &NodeId| can_receive(round, &group, from, *to) && compare_zones(round, &group, from, *to).is_lt();
        let count = |to: &NodeId| round.nodes[*to].amounts[Measure::Count as usize] as u64;
        if let Some(to) = round.nodes.healthy().filter(is_better).min_by_key(count) {
            exchange(round, at, (from, to), Reason::Zone);
        }
    }
}

/// Moves the largest replicas off disks that are nearly full.
pub(crate) fn relieve_disks(round: &mut Round<'_>) {
    let is_full = |round: &Round<'_>, node: NodeId| round.nodes[node].is_disk_above(DISK_USED_MAX, 0);
    let full: Vec<NodeId> = round.nodes.iter().map(|(id, _)| id).filter(|id| is_full(round, *id)).collect();
    for from in full {
        let mut targets = round.nodes.ranked(Measure::Bytes);
        targets.retain(|to| *to != from && round.has_free_slot(*to) && round.nodes[*to].has_room(0));
        targets.sort_by_key(|to| round.nodes[*to].is_disk_above(DISK_TARGET_MAX, 0));
        let mut largest = if targets.is_empty() { Vec::new() } else { round.nodes[from].groups.clone() };
        largest.sort_by_key(|at| Reverse(round.groups[*at].stats.bytes));
        for at in largest {
            let group = round.groups[at];
            if !is_full(round, from) || group.stats.bytes == 0 {
                break;
            }
            if can_make_room(round, &group, from)
                && let Some(to) = targets.iter().find(|to| can_receive(round, &group, from, **to))
            {
                exchange(round, at, (from, *to), Reason::Disk);
            }
        }
    }
}

/// Moves replicas from high nodes to low ones, by the first measure that a move can improve.
pub(crate) fn balance(round: &mut Round<'_>) {
    let proposed = round.moves.len();
    for measure in MEASURES {
        let Some(band) = round.target_band(measure) else { continue };
        let protected = MEASURES.into_iter().filter(|earlier| *earlier < measure);
        let protected = protected.filter_map(|earlier| Some((earlier, round.band(earlier)?.narrowed()))).collect();
        let goal = Goal { measure, band, protected };
        goal.pursue(round, true);
        // Zones can pin so much to some nodes that the others differ widely on one side of the mean. Even those out
        // last, because in a growing cluster it would move the same data twice.
        if round.is_quiet() {
            goal.pursue(round, false);
        }
        if round.moves.len() > proposed {
            return;
        }
    }
}

/// A measure to balance.
struct Goal {
    measure: Measure,
    band: Band,
    /// The measures of higher priority, out of whose bands no move may take a node. These are the narrowed bands,
    /// because any move makes the next round aim for them.
    protected: Vec<(Measure, Band)>,
}

/// A replica that may move: its amount of each measure, and the position of its group.
type Candidate = ([f64; 3], usize);

impl Goal {
    /// Lets each node, from the highest down, give replicas to the lowest nodes that can take them.
    fn pursue(&self, round: &mut Round<'_>, only_across_mean: bool) {
        let level = |round: &Round<'_>, node: NodeId| round.nodes[node].level(self.measure);
        let is_useful = |round: &Round<'_>, from: NodeId, to: NodeId| {
            let (high, low) = (level(round, from), level(round, to));
            let is_across_mean = high > self.band.mean && low < self.band.mean;
            (high > self.band.high || low < self.band.low)
                && low < high
                && (is_across_mean || !only_across_mean)
                && round.has_free_slot(to)
        };
        // Each pass moves at most one replica from each node, so that the nodes share the receivers' slots.
        let mut sources: Vec<(NodeId, Option<Vec<Candidate>>)> =
            round.nodes.ranked(self.measure).into_iter().rev().map(|node| (node, None)).collect();
        let mut ranked = round.nodes.ranked(self.measure);
        while !sources.is_empty() {
            sources.retain_mut(|(from, candidates)| {
                let found = ranked.iter().copied().filter(|to| is_useful(round, *from, *to)).find_map(|to| {
                    let candidates = candidates.get_or_insert_with(|| self.candidates(round, *from));
                    Some((self.choose(round, candidates, *from, to)?, to))
                });
                let reason = [Reason::Load, Reason::Size, Reason::Count][self.measure as usize];
                let Some((at, to)) = found else { return false };
                exchange(round, at, (*from, to), reason);
                ranked = round.nodes.ranked(self.measure);
                true
            });
        }
    }

    /// Returns the node's replicas that may move, largest first. Among equals, the cheapest to move comes first.
    fn candidates(&self, round: &Round<'_>, from: NodeId) -> Vec<Candidate> {
        let (now, measure) = (round.view.now, self.measure as usize);
        let may_move = |group: &Group<'_>| {
            let cooldown = &group.stats.cooldown;
            let has_just_arrived = cooldown.replicas.iter().any(|(node, until)| *node == from && now < *until);
            group.id() != PartitionId::CATALOG
                && !has_just_arrived
                && cooldown.merge <= now
                && can_leave(round, group, from)
        };
        let movable = round.nodes[from].groups.iter().filter(|at| may_move(&round.groups[**at]));
        let mut candidates: Vec<Candidate> = movable.map(|at| (round.groups[*at].amounts_on(from), *at)).collect();
        // Replicas below this amount together hold too little to bring the node into the band.
        let source = &round.nodes[from];
        let negligible = BAND / 2.0 * source.amounts[measure] / source.groups.len() as f64;
        candidates.retain(|(amounts, _)| amounts[measure] >= negligible.max(1.0));
        candidates.sort_unstable_by_key(|(amounts, at)| {
            (Reverse(amounts[measure] as u64), amounts[Measure::Bytes as usize] as u64, *at)
        });
        candidates
    }

    /// Returns the largest candidate that is at most half of the difference between the nodes, and takes neither out
    /// of a protected band.
    fn choose(&self, round: &Round<'_>, candidates: &[Candidate], from: NodeId, to: NodeId) -> Option<usize> {
        let mut limits = [f64::INFINITY; 3];
        limits[self.measure as usize] = round.nodes.half_difference(self.measure, from, to);
        for (measure, band) in &self.protected {
            let (at, source, target) = (*measure as usize, &round.nodes[from], &round.nodes[to]);
            let spare = source.amounts[at] - band.low * source.capacities[at];
            let room = band.high * target.capacities[at] - target.amounts[at];
            // Any node can give or take an idle, empty replica.
            limits[at] = spare.min(room).max(1.0);
        }
        let fitting = candidates.iter().filter(|(amounts, _)| amounts.iter().zip(limits).all(|(of, max)| *of <= max));
        fitting.map(|(_, at)| *at).find(|at| {
            let group = &round.groups[*at];
            let stays_near = || is_near_enough(round, group, to) || !is_near_enough(round, group, from);
            can_receive(round, group, from, to) && can_leave(round, group, from) && stays_near()
        })
    }
}
