//! Rules 3, 4 and 7: split large and hot partitions, and merge small and cold ones.

use crate::{
    Move, Reason,
    replicas::{can_leave, can_receive, exchange},
    round::{BAND, Band, Group, Measure, Round},
    streams,
};
use stator_catalog::resize::Resizes;
use stator_item::{NodeId, PartitionId, TableId};
use std::{cmp::Reverse, time::Duration};

/// Partitions on a node with this many replicas are no longer split for their load. A hot key that changes over time
/// would otherwise add partitions without end.
const LOAD_SPLIT_REPLICAS_MAX: usize = 4_000;

/// The load limits of one round that decide whether a partition is hot or cold.
pub(crate) struct LoadLimits {
    band: Option<Band>,
    /// The healthy nodes below the band.
    underloaded: Vec<NodeId>,
    /// The top of the band around the healthy nodes' CPU use, in percent, if all of them measure it.
    cpu_high: Option<f64>,
    /// The load below which two partitions together may merge.
    merge_load: f64,
}

impl LoadLimits {
    pub fn of(round: &Round<'_>) -> LoadLimits {
        let (band, nodes) = (round.band(Measure::Load), &round.nodes);
        let is_low = |node: &NodeId| band.is_some_and(|band| nodes[*node].level(Measure::Load) < band.low);
        // Stay well below a quarter of any node's fair share, or the merged partition would soon split again.
        let shares = nodes.healthy().filter_map(|id| Some(band?.mean * nodes[id].capacities[Measure::Load as usize]));
        let merge_load = shares.map(|share| share / 8.0).fold(round.settings.split_load as f64 / 10.0, f64::min);
        let cpu_sum: Option<f64> = nodes.healthy().map(|id| cpu_percent(round, id)).sum();
        let cpu_high = cpu_sum.map(|sum| (1.0 + BAND) * sum / nodes.healthy().count().max(1) as f64);
        LoadLimits { band, underloaded: nodes.healthy().filter(is_low).collect(), cpu_high, merge_load }
    }

    /// Returns whether the partition is too busy for one leader, or too large a part of its leader's load to be
    /// balanced as a whole.
    pub fn is_hot(&self, round: &Round<'_>, group: &Group<'_>) -> bool {
        let load = group.stats.load;
        if group.stats.is_throttled || load.of_leader() > round.settings.split_load as f64 {
            return true;
        }
        let Some((band, leader)) = self.band.zip(group.leader) else { return false };
        let node = &round.nodes[leader];
        // Every replica applies every write, so splitting writes helps only if a part can move to another node.
        let would_help = || !load.is_mostly_writes() || self.underloaded.iter().any(|other| !group.is_on(*other));
        // Each split makes the batches of writes smaller, which pays only while other nodes have CPU to spare.
        let is_cpu_uneven = self.cpu_high.zip(cpu_percent(round, leader)).is_none_or(|(high, used)| used > high);
        node.is_healthy
            && is_cpu_uneven
            && node.level(Measure::Load) > band.high
            && 4.0 * load.of_leader() > node.amounts[Measure::Load as usize]
            && would_help()
    }

    /// Returns whether the partitions together are small and cold enough to be one.
    pub fn are_cold(&self, round: &Round<'_>, groups: &[Group<'_>]) -> bool {
        groups.iter().all(|group| group.stats.measurements > 0 && !group.stats.is_throttled)
            && groups.iter().map(|group| group.stats.bytes).sum::<u64>() < round.settings.merge_bytes()
            && groups.iter().map(|group| group.stats.load.of_leader()).sum::<f64>() < self.merge_load
    }
}

fn cpu_percent(round: &Round<'_>, node: NodeId) -> Option<f64> {
    round.view.resources.get(&node)?.cpu_percent.map(f64::from)
}

fn has_lasted(round: &Round<'_>, since: Option<Duration>, period: Duration) -> bool {
    since.is_some_and(|since| round.view.now.saturating_sub(since) >= period)
}

/// Returns whether the group can start a split or merge. A node takes part in one at a time, because each flushes the
/// node's rows.
fn can_resize(round: &Round<'_>, group: &Group<'_>) -> bool {
    round.is_available(group)
        && group.nodes().all(|node| round.nodes[node].is_healthy && !round.nodes[node].is_resizing)
}

fn propose_resize(round: &mut Round<'_>, at: usize, resize: Move) {
    let group = round.groups[at];
    group.nodes().for_each(|node| round.nodes[node].is_resizing = true);
    round.propose(at, resize);
}

/// Splits the large partitions, largest first, and then the hot ones, hottest first.
pub(crate) fn split(round: &mut Round<'_>) {
    let has_room =
        |group: &Group<'_>| group.nodes().all(|node| round.nodes[node].groups.len() < LOAD_SPLIT_REPLICAS_MAX);
    let mut due = Vec::new();
    for (at, group @ Group { stats, .. }) in round.groups.iter().enumerate() {
        let item_bytes = stats.bytes.saturating_sub(stats.log.bytes);
        if let Some(cut) = stats.size_cut.filter(|_| item_bytes > round.settings.split_bytes) {
            due.push((Reason::Size, stats.bytes, at, cut));
        } else if let Some(cut) = stats.load_cut.filter(|_| streams::is_outgrowing(round, group)) {
            due.push((Reason::Size, stats.bytes, at, cut));
        } else if let Some(cut) = stats.load_cut
            && has_lasted(round, stats.hot_since, round.settings.split_after())
            && has_room(group)
        {
            due.push((Reason::Load, stats.load.of_leader() as u64, at, cut));
        }
    }
    due.sort_by_key(|(reason, amount, ..)| (*reason != Reason::Size, Reverse(*amount)));
    for (reason, _, at, cut) in due {
        let group = round.groups[at];
        if can_resize(round, &group) && Resizes(round.catalog).check_split(group.id()).is_ok() {
            propose_resize(
                round,
                at,
                Move::Split { partition: group.id(), epoch: group.description.epoch, cut, reason },
            );
        }
    }
}

/// Merges adjacent partitions that have stayed small and cold, after bringing them onto the same nodes.
pub(crate) fn merge(round: &mut Round<'_>) {
    let (catalog, limits) = (round.catalog, LoadLimits::of(round));
    for (table, minimum) in Resizes(catalog).minimums() {
        let spare = spare_partitions(round, table, minimum);
        let ids: Vec<PartitionId> = catalog.routing().partitions(table).map(|partition| partition.id).collect();
        let mut started = 0;
        for pair in ids.windows(2) {
            if started >= spare {
                break;
            }
            let Some((left, right)) = round.group(pair[0]).zip(round.group(pair[1])) else { continue };
            let groups = [round.groups[left], round.groups[right]];
            let is_due = |group: &Group<'_>| {
                has_lasted(round, group.stats.cold_since, round.settings.merge_after) && can_resize(round, group)
            };
            if groups.iter().all(is_due)
                && limits.are_cold(round, &groups)
                && Resizes(catalog).check_merge(pair[0], pair[1]).is_ok()
                && start_merge(round, left, right)
            {
                started += 1;
            }
        }
    }
}

/// Returns how many more merges a table or index can take, given its minimum and the merges under way.
fn spare_partitions(round: &Round<'_>, table: TableId, minimum: u64) -> u64 {
    let needed = minimum.max(round.settings.partitions_min);
    let plans = Resizes(round.catalog).plans();
    let merging =
        plans.filter(|plan| plan.is_merge() && plan.successors.iter().any(|next| next.table == table)).count();
    (round.catalog.routing().partitions(table).count() as u64).saturating_sub(needed + merging as u64)
}

/// Proposes the merge, or the next move of the smaller partition towards the other's nodes. Returns `false` if neither
/// is possible now.
fn start_merge(round: &mut Round<'_>, left: usize, right: usize) -> bool {
    // The tie goes to the same partition in every round, so that the two do not chase each other.
    let is_left_smaller = round.groups[left].stats.bytes < round.groups[right].stats.bytes;
    let (moving_at, staying_at) = if is_left_smaller { (left, right) } else { (right, left) };
    let (moving, staying) = (round.groups[moving_at], round.groups[staying_at]);
    if moving.nodes().all(|node| staying.is_on(node)) {
        let merge = Move::Merge { left: round.groups[left].id(), right: round.groups[right].id() };
        propose_resize(round, moving_at, merge);
    } else {
        let sources = moving.nodes().filter(|from| !staying.is_on(*from) && can_leave(round, &moving, *from));
        let found = sources
            .flat_map(|from| staying.nodes().map(move |to| (from, to)))
            .find(|(from, to)| can_receive(round, &moving, *from, *to));
        let Some(nodes) = found else { return false };
        exchange(round, moving_at, nodes, Reason::Merge(staying.id()));
    }
    round.groups[staying_at].is_changing = true;
    true
}
