//! Decides which replicas and leaders to move: adds missing replicas, replaces the replicas of lost nodes, and balances
//! leaders.

use super::{REPLICAS_MAX, ReplicaPlacer, has_majority, target_replica_count};
use crate::{AcceleratorView, Catalog, Member, MembershipProposal, PartitionDescription, Role, TableStatus};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a pending membership change waits for an unresponsive node, which may only be restarting.
const UNRESPONSIVE_NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of [`ClusterView::stall_timeout`].
const STALL_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The live state of the cluster as observed by the catalog's leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// The nodes that are currently responsive.
    pub alive: BTreeSet<NodeId>,
    /// Nodes that are presumed permanently lost, whose replicas are replaced without an operator removing them. Empty
    /// if automatic replacement is disabled.
    pub presumed_lost: BTreeSet<NodeId>,
    /// Live nodes that leader balancing skips, because they are impaired or did not report which partitions they lead.
    pub impaired: BTreeSet<NodeId>,
    /// The known leaders of partitions.
    pub leaders: BTreeMap<PartitionId, NodeId>,
    /// For each pending membership change, the time since its snapshot transfers last made progress, or else since the
    /// catalog's leader first saw the change.
    pub stalled_for: BTreeMap<PartitionId, Duration>,
    /// How long a membership change may go without progress while its nodes are responsive. A change that makes
    /// progress has no time limit, because sending the snapshot of a large partition can take many hours.
    pub stall_timeout: Duration,
}

impl Default for ClusterView {
    fn default() -> ClusterView {
        ClusterView {
            alive: BTreeSet::new(),
            presumed_lost: BTreeSet::new(),
            impaired: BTreeSet::new(),
            leaders: BTreeMap::new(),
            stalled_for: BTreeMap::new(),
            stall_timeout: STALL_TIMEOUT,
        }
    }
}

impl ClusterView {
    fn is_healthy(&self, node: NodeId) -> bool {
        self.alive.contains(&node) && !self.impaired.contains(&node)
    }
}

/// One action that moves a replica or a leader towards the desired placement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Move {
    /// Change a partition's Raft members. The caller first records the change in the catalog and then carries it out in
    /// the Raft group.
    Members(MembershipProposal),
    /// Roll back the partition's pending membership change, or resume it if it is being rolled back. This is done only
    /// after the change or rollback in progress has been attempted.
    Reverse {
        /// The partition whose membership change is reversed.
        partition: PartitionId,
    },
    /// Transfer the partition's leadership.
    Leader {
        /// The partition whose leadership is transferred.
        partition: PartitionId,
        /// The node of the new leader.
        to: NodeId,
    },
}

/// Returns the replica and leader moves to start now, beginning with those of the catalog's own Raft group. Allows at
/// most `moves_max` membership changes, including pending ones, and at most `moves_max` leadership transfers.
pub fn moves(catalog: &Catalog, view: &ClusterView, moves_max: usize) -> Vec<Move> {
    let mut moves: Vec<Move> = catalog.plans().filter_map(|(partition, _)| reverse(catalog, view, partition)).collect();
    let reversals = moves.len();
    let free_slots = moves_max.saturating_sub(catalog.plans().len());
    let dead: Vec<NodeId> =
        catalog.joined_nodes().map(|node| node.id).filter(|node| !view.alive.contains(node)).collect();
    let mut placer = ReplicaPlacer::of(catalog, &dead);
    for partition in catalog.partitions() {
        if moves.len() - reversals >= free_slots {
            break;
        }
        if is_movable(catalog, view, partition)
            && let Some(plan) = better_members(catalog, view, partition, &mut placer)
        {
            moves.push(Move::Members(plan));
        }
    }
    let planned: BTreeSet<PartitionId> = moves
        .iter()
        .filter_map(|planned| match planned {
            Move::Members(plan) => Some(plan.partition),
            Move::Reverse { .. } | Move::Leader { .. } => None,
        })
        .collect();
    moves.extend(leader_moves(catalog, view, &planned, moves_max));
    moves
}

/// Returns a move that rolls back a stalled membership change. Such a change blocks other changes and leaves its
/// partition short of a replica. If the rollback stalls too, the original change may be resumed. The move is returned
/// only if a majority of the resulting members is alive, because otherwise the Raft group could not complete it.
fn reverse(catalog: &Catalog, view: &ClusterView, partition: PartitionId) -> Option<Move> {
    let (plan, description) = (catalog.plan(partition)?, catalog.partition(partition)?);
    let can_proceed = has_majority(catalog, &plan.members, &view.alive);
    if plan.is_reversed(description) {
        return can_proceed.then_some(Move::Reverse { partition });
    }
    let is_new = |member: &&Member| !description.members.iter().any(|known| known.replica == member.replica);
    let are_new_nodes_alive = plan.members.iter().filter(is_new).all(|member| view.alive.contains(&member.node));
    let timeout = match are_new_nodes_alive {
        false => UNRESPONSIVE_NODE_TIMEOUT,
        true if can_proceed => view.stall_timeout,
        // A voter or learner that would stay in the Raft group has died. Roll back the membership change at once,
        // because a pending change would prevent operators from removing the dead node.
        true => Duration::ZERO,
    };
    let is_late = view.stalled_for.get(&partition).is_some_and(|stalled| *stalled >= timeout);
    (is_late && has_majority(catalog, &description.members, &view.alive)).then_some(Move::Reverse { partition })
}

/// Returns whether the partition's Raft members can be changed: no membership change is pending, the table is not being
/// deleted, and a majority of the voters is alive.
fn is_movable(catalog: &Catalog, view: &ClusterView, partition: &PartitionDescription) -> bool {
    let deleting = catalog.owning_table(partition.table).is_some_and(|table| {
        let index = table.global_index_by_id(partition.table);
        table.status == TableStatus::Deleting || index.is_some_and(|index| !index.is_maintained())
    });
    catalog.plan(partition.id).is_none() && !deleting && has_majority(catalog, &partition.members, &view.alive)
}

/// Returns a proposal for a better membership of the partition, or `None` if no change is needed or possible.
fn better_members(
    catalog: &Catalog,
    view: &ClusterView,
    partition: &PartitionDescription,
    placer: &mut ReplicaPlacer,
) -> Option<MembershipProposal> {
    let usable: BTreeSet<NodeId> = AcceleratorView(catalog)
        .storage_nodes()
        .map(|node| node.id)
        .filter(|node| !view.presumed_lost.contains(node))
        .collect();
    let target_count = target_replica_count(partition.id, usable.len());
    let is_voter = |member: &Member| member.role == Role::Voter;
    let (mut keep, gone): (Vec<Member>, Vec<Member>) =
        partition.members.iter().partition(|member| usable.contains(&member.node) && !catalog.is_lost(member.replica));
    // A current voter must lead the membership change. If all voters are on nodes being decommissioned, keep one until
    // the next change.
    if !keep.iter().any(is_voter) {
        keep.extend(gone.iter().find(|member| has_majority(catalog, &[**member], &view.alive)));
    }
    let shrinks = !stator_mutants::is(Mutant::KeepRemovedVoters);
    if keep.len() > target_count.max(REPLICAS_MAX) && shrinks {
        keep.sort_by_key(|member| !view.alive.contains(&member.node));
        keep.truncate(target_count);
    }

    // Unresponsive nodes get no new replicas, but keep their existing ones.
    let excluded: BTreeSet<NodeId> = catalog
        .joined_nodes()
        .map(|node| node.id)
        .filter(|node| !view.alive.contains(node) || !usable.contains(node))
        .collect();
    let mut taken: BTreeSet<NodeId> = keep.iter().map(|member| member.node).collect();
    let mut added = Vec::new();
    while taken.intersection(&usable).count() < target_count
        && let Some(node) = placer.next_node(&taken, &excluded)
    {
        taken.insert(node);
        added.push(node);
    }
    // Remove a voter only if the Raft group keeps a live majority and still has the target number of replicas for a
    // cluster of this size.
    let loses_voter = gone.iter().any(is_voter);
    let is_safe =
        taken.len() >= target_count.min(REPLICAS_MAX) && 2 * taken.intersection(&view.alive).count() > taken.len();
    if loses_voter && (!is_safe || added.is_empty() && !shrinks) {
        return None;
    }

    // Go from one voter directly to three, because with two voters the partition would be unavailable when either
    // fails. A cluster that has shrunk to two nodes keeps two voters, however, so that an acknowledged write is still
    // on two disks.
    let of_catalog = catalog.partition(PartitionId::CATALOG).map_or(&[][..], |group| &group.members);
    let has_shrunk = usable.len() == 2 && of_catalog.iter().filter(|member| is_voter(member)).count() > 1;
    let all_vote = taken.len() >= REPLICAS_MAX || is_safe && (loses_voter || has_shrunk);
    let role = if all_vote { Role::Voter } else { Role::Learner };
    for member in keep.iter_mut().filter(|_| all_vote) {
        member.role = Role::Voter;
    }
    if added.is_empty() && keep == partition.members {
        return None;
    }
    let add = added.into_iter().map(|node| (node, role)).collect();
    Some(MembershipProposal { partition: partition.id, epoch: partition.epoch, keep, add })
}

/// Returns leadership transfers that balance the nodes, each to a node that leads at least two fewer partitions than
/// the current leader.
fn leader_moves(catalog: &Catalog, view: &ClusterView, planned: &BTreeSet<PartitionId>, moves_max: usize) -> Vec<Move> {
    let mut leaders_count: BTreeMap<NodeId, usize> = AcceleratorView(catalog)
        .storage_nodes()
        .filter(|node| view.is_healthy(node.id))
        .map(|node| (node.id, 0))
        .collect();
    for leader in view.leaders.values() {
        if let Some(count) = leaders_count.get_mut(leader) {
            *count += 1;
        }
    }
    let mut moves = Vec::new();
    for partition in catalog.partitions() {
        if moves.len() >= moves_max {
            break;
        }
        let Some(leader) = view.leaders.get(&partition.id) else { continue };
        let Some(&from_count) = leaders_count.get(leader) else { continue };
        if planned.contains(&partition.id) || catalog.plan(partition.id).is_some() {
            continue;
        }
        let least = partition
            .members
            .iter()
            .filter(|member| member.role == Role::Voter && !catalog.is_lost(member.replica))
            .filter_map(|member| leaders_count.get(&member.node).map(|count| (*count, member.node)))
            .min();
        if let Some((to_count, to)) = least
            && to_count + 2 <= from_count
        {
            moves.push(Move::Leader { partition: partition.id, to });
            leaders_count.insert(*leader, from_count - 1);
            leaders_count.insert(to, to_count + 1);
        }
    }
    moves
}
