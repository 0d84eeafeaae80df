//! Rule 5: transfers leaderships, which is much cheaper than moving replicas.

use crate::{
    Move, Reason,
    origins::{is_much_nearer, is_near_enough, requests_near},
    round::{Group, Measure, Round},
};
use stator_catalog::Role;
use stator_item::{NodeId, PartitionId};
use std::{cmp::Reverse, collections::BTreeMap};

/// Maximum number of leaderships that a node gives away in one round.
const TRANSFERS_MAX: u32 = 8;

/// Returns the healthy nodes that could lead the group.
fn able<'a>(round: &'a Round<'_>, group: &'a Group<'_>) -> impl Iterator<Item = NodeId> {
    let voters = group.description.members.iter().filter(|member| member.role == Role::Voter);
    let intact = voters.filter(|member| !round.catalog.is_lost(member.replica));
    intact.map(|member| member.node).filter(|node| round.nodes[*node].is_healthy)
}

/// Returns those of them that are not far from the group's requests.
fn eligible<'a>(round: &'a Round<'_>, group: &'a Group<'_>) -> impl Iterator<Item = NodeId> {
    able(round, group).filter(|node| is_near_enough(round, group, *node))
}

fn transfer(round: &mut Round<'_>, at: usize, (from, to): (NodeId, NodeId), reason: Reason) {
    let group = round.groups[at];
    let load = group.stats.load.of_leadership();
    round.nodes[from].amounts[Measure::Load as usize] -= load;
    round.nodes[to].amounts[Measure::Load as usize] += load;
    round.nodes[from].transfers += 1;
    round.groups[at].leader = Some(to);
    round.propose(at, Move::Leader { partition: group.id(), to, reason });
}

/// Gives the leadership to each replica that has replaced a leader, which completes the move of that leader's load.
pub(crate) fn follow_replicas(round: &mut Round<'_>) {
    for at in 0..round.groups.len() {
        let group = round.groups[at];
        if let Some(to) = group.stats.next_leader
            && round.is_available(&group)
            && able(round, &group).any(|node| node == to)
        {
            round.propose(at, Move::Leader { partition: group.id(), to, reason: Reason::Follow });
        }
    }
}

/// Transfers leaderships to the zones that their requests come from. This also runs while a zone is down.
pub(crate) fn follow_requests(round: &mut Round<'_>) {
    for at in 0..round.groups.len() {
        let group = round.groups[at];
        let is_free = !group.is_changing && !group.is_exempt() && group.stats.cooldown.retry <= round.view.now;
        let Some(from) = group.leader.filter(|_| is_free && !group.stats.origins.is_empty()) else { continue };
        let requests = |node: &NodeId| requests_near(round, &group, *node);
        let nearer = eligible(round, &group).filter(|to| is_much_nearer(round, &group, from, *to));
        if let Some(to) = nearer.max_by(|a, b| requests(a).total_cmp(&requests(b)))
            && round.nodes[from].transfers < TRANSFERS_MAX
        {
            transfer(round, at, (from, to), Reason::Origin);
        }
    }
}

/// Transfers the busiest leaderships that are at most half of the difference between two nodes, of which at least one
/// is outside the band.
pub(crate) fn balance_load(round: &mut Round<'_>) {
    let Some(band) = round.target_band(Measure::Load) else { return };
    let level = |round: &Round<'_>, node: NodeId| round.nodes[node].level(Measure::Load);
    let ranked = round.nodes.ranked(Measure::Load);
    if ranked.iter().all(|node| (band.low..=band.high).contains(&level(round, *node))) {
        return;
    }
    for from in ranked.into_iter().rev() {
        let may_transfer = |group: &Group<'_>| {
            group.leader == Some(from)
                && round.is_available(group)
                && !group.stats.load.is_idle()
                && group.stats.cooldown.leader <= round.view.now
        };
        let mut led: Vec<usize> =
            round.nodes[from].groups.iter().copied().filter(|at| may_transfer(&round.groups[*at])).collect();
        led.sort_by_cached_key(|at| Reverse(round.groups[*at].stats.load.of_leadership() as u64));
        for at in led {
            if round.nodes[from].transfers >= TRANSFERS_MAX {
                break;
            }
            let group = round.groups[at];
            let lowest = eligible(round, &group).min_by(|a, b| level(round, *a).total_cmp(&level(round, *b)));
            if let Some(to) = lowest
                && (level(round, from) > band.high || level(round, to) < band.low)
                && group.stats.load.of_leadership() <= round.nodes.half_difference(Measure::Load, from, to)
            {
                transfer(round, at, (from, to), Reason::Load);
            }
        }
    }
}

/// Transfers leaderships, each to a node that leads at least two fewer partitions than the current leader. While load
/// counts, only idle partitions take part.
pub(crate) fn balance_count(round: &mut Round<'_>) {
    let (now, is_busy) = (round.view.now, round.view.is_busy);
    let takes_part = |group: &Group<'_>| !group.is_exempt() && (!is_busy || group.stats.load.is_idle());
    let mut counts: BTreeMap<NodeId, usize> = round.nodes.healthy().map(|node| (node, 0)).collect();
    for leader in round.groups.iter().filter(|group| takes_part(group)).filter_map(|group| group.leader) {
        counts.entry(leader).and_modify(|count| *count += 1);
    }
    let fewest = counts.values().copied().min().unwrap_or(0);
    for at in 0..round.groups.len() {
        let group = round.groups[at];
        let Some((&from, &from_count)) = group.leader.and_then(|leader| counts.get_key_value(&leader)) else {
            continue;
        };
        // The balancer runs on the catalog's leader, so transferring that leadership would restart its timers,
        // including the one after which a dead node is replaced.
        let is_free = !group.is_changing && group.stats.cooldown.leader <= now && group.id() != PartitionId::CATALOG;
        if from_count < fewest + 2 || !is_free || !takes_part(&group) || round.nodes[from].transfers >= TRANSFERS_MAX {
            continue;
        }
        let least = eligible(round, &group).filter_map(|node| Some((*counts.get(&node)?, node))).min();
        if let Some((to_count, to)) = least
            && to_count + 2 <= from_count
        {
            transfer(round, at, (from, to), Reason::Count);
            counts.insert(from, from_count - 1);
            counts.insert(to, to_count + 1);
        }
    }
}
