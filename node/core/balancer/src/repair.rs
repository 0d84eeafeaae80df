//! Rule 1: adds missing replicas, replaces those of lost and leaving nodes, and rolls back stalled membership changes.

use crate::{
    Move,
    replicas::{DISK_TARGET_MAX, DISK_USED_MAX},
    round::{Group, Measure, Round},
};
use stator_catalog::{
    Member, MembershipProposal, Role,
    placement::{REPLICAS_MAX, has_majority, target_replica_count, voters_per_zone},
};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use std::time::Duration;

/// How long a pending membership change waits for an unresponsive node, which may only be restarting.
const UNRESPONSIVE_NODE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn reverse_stalled(round: &mut Round<'_>) {
    let reversals: Vec<Move> = round.catalog.plans().filter_map(|(partition, _)| reverse(round, partition)).collect();
    round.moves.extend(reversals);
}

/// Returns a move that rolls back a stalled membership change. Such a change blocks other changes and leaves its
/// partition short of a replica. If the rollback stalls too, the original change may be resumed. The move is returned
/// only if a majority of the resulting members is alive, because otherwise the Raft group could not complete it.
fn reverse(round: &Round<'_>, partition: PartitionId) -> Option<Move> {
    let (catalog, view) = (round.catalog, round.view);
    let (plan, description) = (catalog.plan(partition)?, catalog.partition(partition)?);
    let can_proceed = has_majority(catalog, &plan.members, &view.alive);
    if plan.is_reversed(description) {
        return can_proceed.then_some(Move::Reverse { partition });
    }
    let is_new = |member: &&Member| !description.members.iter().any(|known| known.replica == member.replica);
    let are_new_nodes_alive = plan.members.iter().filter(is_new).all(|member| view.alive.contains(&member.node));
    let timeout = match are_new_nodes_alive {
        false => UNRESPONSIVE_NODE_TIMEOUT,
        true if can_proceed => round.settings.stall_timeout,
        // A voter or learner that would stay in the Raft group has died. Roll back the membership change at once,
        // because a pending change would prevent operators from removing the dead node.
        true => Duration::ZERO,
    };
    let is_late = view.stalled_for.get(&partition).is_some_and(|stalled| *stalled >= timeout);
    (is_late && has_majority(catalog, &description.members, &view.alive)).then_some(Move::Reverse { partition })
}

/// Proposes better members for each group that needs them: first for the catalog's group, then for the groups with the
/// fewest live replicas. The catalog's group is exempt from the limits on snapshots, because all else depends on it.
pub(crate) fn repair(round: &mut Round<'_>) {
    let is_live = |member: &&Member| round.nodes[member.node].is_alive && !round.catalog.is_lost(member.replica);
    let urgency = |group: &Group<'_>| {
        (group.id() != PartitionId::CATALOG, group.description.members.iter().filter(is_live).count())
    };
    let damaged = round.groups.iter().enumerate().filter(|(_, group)| needs_repair(round, group));
    let mut damaged: Vec<_> = damaged.map(|(at, group)| (urgency(group), at)).collect();
    damaged.sort_unstable();
    for (_, at) in damaged {
        let group = round.groups[at];
        let is_limited = group.id() != PartitionId::CATALOG;
        if is_limited && group.leader.is_some_and(|leader| !round.has_slots(round.nodes[leader].slots_out, &group)) {
            continue;
        }
        let Some(proposal) = better_members(round, &group) else { continue };
        if is_limited && proposal.add.iter().any(|(node, _)| !round.has_slots(round.nodes[*node].slots_in, &group)) {
            continue;
        }
        for (node, _) in &proposal.add {
            round.add_replica(&group, group.leader, *node, group.amounts_on(*node));
        }
        round.propose(at, Move::Members(proposal));
    }
}

/// Returns whether the group's members may be wrong and can be changed, which takes a live majority.
fn needs_repair(round: &Round<'_>, group: &Group<'_>) -> bool {
    let members = &group.description.members;
    let is_fine = group.is_complete && members.iter().all(is_voter);
    !is_fine && !group.is_changing && !group.is_deleting && has_majority(round.catalog, members, &round.view.alive)
}

fn is_voter(member: &Member) -> bool {
    member.role == Role::Voter
}

/// Returns a proposal for a better membership of the group, or `None` if no change is needed or possible.
fn better_members(round: &Round<'_>, group: &Group<'_>) -> Option<MembershipProposal> {
    let (catalog, nodes, partition) = (round.catalog, &round.nodes, group.description);
    let target_count = target_replica_count(catalog, partition, round.places);
    let (mut keep, gone): (Vec<Member>, Vec<Member>) =
        partition.members.iter().partition(|member| nodes[member.node].is_usable && !catalog.is_lost(member.replica));
    // A current voter must lead the membership change. If all voters are on nodes being decommissioned, keep one until
    // the next change.
    if !keep.iter().any(is_voter) {
        keep.extend(gone.iter().find(|member| has_majority(catalog, &[**member], &round.view.alive)));
    }
    let shrinks = !stator_mutants::is(Mutant::KeepRemovedVoters);
    if partition.members.len() > target_count.max(REPLICAS_MAX) && shrinks {
        shrink(round, group, &mut keep, target_count);
    }

    let mut taken: Vec<NodeId> = keep.iter().map(|member| member.node).collect();
    while taken.iter().filter(|node| nodes[**node].is_usable).count() < target_count
        && let Some(node) = next_node(round, group, &taken)
    {
        taken.push(node);
    }
    let added = &taken[keep.len()..];
    // Remove a voter only if the Raft group keeps a live majority and still has the target number of replicas for a
    // cluster of this size.
    let loses_voter = gone.iter().any(is_voter);
    let live_count = taken.iter().filter(|node| nodes[**node].is_alive).count();
    let is_safe = taken.len() >= target_count.min(REPLICAS_MAX) && 2 * live_count > taken.len();
    if loses_voter && (!is_safe || added.is_empty() && !shrinks) {
        return None;
    }

    // Go from one voter directly to three, because with two voters the partition would be unavailable when either
    // fails. A cluster that has shrunk to two nodes keeps two voters, however, so that an acknowledged write is still
    // on two disks.
    let of_catalog = catalog.partition(PartitionId::CATALOG).map_or(&[][..], |group| &group.members);
    let has_shrunk = round.usable_count == 2 && of_catalog.iter().filter(|member| is_voter(member)).count() > 1;
    let all_vote = taken.len() >= REPLICAS_MAX || is_safe && (loses_voter || has_shrunk);
    let role = if all_vote { Role::Voter } else { Role::Learner };
    for member in keep.iter_mut().filter(|_| all_vote) {
        member.role = Role::Voter;
    }
    if added.is_empty() && keep == partition.members {
        return None;
    }
    let add = added.iter().map(|node| (*node, role)).collect();
    let proposal = MembershipProposal { partition: partition.id, epoch: partition.epoch, keep, add };
    round.zones.check(partition, &proposal).is_ok().then_some(proposal)
}

/// Removes the members that a group of `target_count` has no place for: first by zone, then those on dead nodes.
fn shrink(round: &Round<'_>, group: &Group<'_>, keep: &mut Vec<Member>, target_count: usize) {
    keep.sort_by_key(|member| (!round.nodes[member.node].is_alive, Some(member.node) != group.leader));
    let mut taken = Vec::new();
    let is_surplus = |member: &mut Member| {
        let is_full = is_zone_full(round, group, &taken, member.node);
        taken.push(member.node);
        is_full
    };
    let surplus: Vec<Member> = keep.extract_if(.., is_surplus).collect();
    if !keeps_zone_rule(round, group) {
        keep.extend(surplus);
    }
    if keep.len() > target_count.max(REPLICAS_MAX) {
        keep.truncate(target_count);
    }
}

/// Returns whether the zone rule allows the group no voter on `node` besides those on `taken`.
fn is_zone_full(round: &Round<'_>, group: &Group<'_>, taken: &[NodeId], node: NodeId) -> bool {
    let in_zone = taken.iter().filter(|other| round.nodes[**other].zone == round.nodes[node].zone).count();
    round.zones.are_enforced()
        && in_zone >= voters_per_zone(target_replica_count(round.catalog, group.description, round.places))
}

fn keeps_zone_rule(round: &Round<'_>, group: &Group<'_>) -> bool {
    round.zones.with_majority(&group.description.members).is_none()
}

/// Returns the live nodes that may get another replica of a group that has replicas on `taken`. A group that survives
/// the loss of any zone rather stays short of a replica than give that up.
fn candidates<'a>(round: &'a Round<'_>, group: &'a Group<'_>, taken: &'a [NodeId]) -> impl Iterator<Item = NodeId> {
    let live = round.nodes.iter().filter(|(_, node)| node.is_usable && node.is_alive).map(|(id, _)| id);
    let keeps_rule = keeps_zone_rule(round, group);
    live.filter(move |id| !(taken.contains(id) || keeps_rule && is_zone_full(round, group, taken, *id)))
}

/// Returns whether a repair may put a replica of the group on the node. A partition keeps fewer replicas rather than
/// stop the writes to all tables. The catalog is small, and a lost replica makes room for its own replacement.
fn fits(round: &Round<'_>, group: &Group<'_>, node: NodeId) -> bool {
    group.id() == PartitionId::CATALOG || group.is_on(node) || round.nodes[node].has_room(group.stats.bytes)
}

/// Returns whether the group is short of a replica only because no disk has room for it.
pub(crate) fn lacks_space(round: &Round<'_>, group: &Group<'_>) -> bool {
    if !needs_repair(round, group) {
        return false;
    }
    let is_kept = |member: &&Member| round.nodes[member.node].is_usable && !round.catalog.is_lost(member.replica);
    let kept: Vec<NodeId> = group.description.members.iter().filter(is_kept).map(|member| member.node).collect();
    let mut candidates = candidates(round, group, &kept).peekable();
    kept.len() < target_replica_count(round.catalog, group.description, round.places)
        && candidates.peek().is_some()
        && !candidates.any(|node| fits(round, group, node))
}

/// Picks a live node for another replica of a group that has replicas on `taken`. A node that is busy receiving
/// snapshots is still preferred to one in a worse zone, and the repair then waits for it.
fn next_node(round: &Round<'_>, group: &Group<'_>, taken: &[NodeId]) -> Option<NodeId> {
    let nodes = &round.nodes;
    candidates(round, group, taken).filter(|id| fits(round, group, *id)).min_by_key(|id| {
        let node = &nodes[*id];
        (
            is_zone_full(round, group, taken, *id),
            !node.is_healthy || node.is_disk_above(DISK_USED_MAX, group.stats.bytes),
            taken.iter().any(|other| nodes[*other].is_usable && nodes[*other].zone == node.zone),
            node.is_disk_above(DISK_TARGET_MAX, group.stats.bytes),
            !round.has_slots(node.slots_in, group),
            node.amounts[Measure::Count as usize] as u64,
        )
    })
}
