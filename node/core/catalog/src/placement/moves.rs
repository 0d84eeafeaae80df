//! Decides which replicas and leaders to move now: adds missing replicas, replaces those of lost nodes, and spreads leaders.

use super::{REPLICAS_MAX, ReplicaPlacer, has_majority, replicas_wanted};
use crate::{Accelerated, Catalog, Member, MembershipProposal, PartitionDescription, Role, TableStatus};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a plan waits for a node that does not answer, as it may only be starting again.
const PLAN_WITHOUT_NODE_MAX: Duration = Duration::from_secs(30);
/// The default of [`ClusterView::stall_timeout`].
const STALL_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// What the catalog's leader observes of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// Nodes that answer.
    pub alive: BTreeSet<NodeId>,
    /// Nodes whose replicas are replaced although no operator removed them. Empty if the settings leave that to operators.
    pub given_up: BTreeSet<NodeId>,
    /// Nodes that answer, but should lead nothing.
    pub impaired: BTreeSet<NodeId>,
    /// The known leaders of partitions.
    pub leaders: BTreeMap<PartitionId, NodeId>,
    /// For each plan, the time since its snapshots last made progress, or else since the leader first saw the plan.
    pub stalled_for: BTreeMap<PartitionId, Duration>,
    /// How long a plan whose nodes answer may go without progress. A plan that makes progress has no time limit,
    /// because a snapshot of a large partition can take many hours.
    pub stall_timeout: Duration,
}

impl Default for ClusterView {
    fn default() -> ClusterView {
        ClusterView {
            alive: BTreeSet::new(),
            given_up: BTreeSet::new(),
            impaired: BTreeSet::new(),
            leaders: BTreeMap::new(),
            stalled_for: BTreeMap::new(),
            stall_timeout: STALL_TIMEOUT,
        }
    }
}

impl ClusterView {
    fn is_well(&self, node: NodeId) -> bool {
        self.alive.contains(&node) && !self.impaired.contains(&node)
    }
}

/// One step that brings a replica or leader to where it should be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Move {
    /// Change a partition's members: propose this to the catalog, then carry the plan out.
    Members(MembershipProposal),
    /// Reverse a plan, if its present direction has been tried.
    Reverse { partition: PartitionId },
    /// Transfer the partition's leadership.
    Leader { partition: PartitionId, to: NodeId },
}

/// The moves to begin now. At most `moves_max` changes of members, counting the present plans, and at most `moves_max` transfers of
/// leadership. The catalog's own group comes first.
pub fn moves(catalog: &Catalog, view: &ClusterView, moves_max: usize) -> Vec<Move> {
    let mut moves: Vec<Move> = catalog.plans().filter_map(|(partition, _)| reverse(catalog, view, partition)).collect();
    let reversals = moves.len();
    let room = moves_max.saturating_sub(catalog.plans().len());
    let dead: Vec<NodeId> =
        catalog.joined_nodes().map(|node| node.id).filter(|node| !view.alive.contains(node)).collect();
    let mut placer = ReplicaPlacer::of(catalog, &dead);
    for partition in catalog.partitions() {
        if moves.len() - reversals >= room {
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

/// Reverses a plan that has stalled, as other plans wait for it and the partition lacks a replica. A group that cannot
/// go back may be able to go on, so a reversed plan is reversed again. But never towards members without a majority,
/// which no group can come to.
fn reverse(catalog: &Catalog, view: &ClusterView, partition: PartitionId) -> Option<Move> {
    let (plan, description) = (catalog.plan(partition)?, catalog.partition(partition)?);
    let can_go_on = has_majority(catalog, &plan.members, &view.alive);
    if plan.is_reversed(description) {
        return can_go_on.then_some(Move::Reverse { partition });
    }
    let is_new = |member: &&Member| !description.members.iter().any(|known| known.replica == member.replica);
    let lives = plan.members.iter().filter(is_new).all(|member| view.alive.contains(&member.node));
    let timeout = match lives {
        false => PLAN_WITHOUT_NODE_MAX,
        true if can_go_on => view.stall_timeout,
        // A member that was to stay has died. The plan would only keep operators from removing that one.
        true => Duration::ZERO,
    };
    let is_late = view.stalled_for.get(&partition).is_some_and(|stalled| *stalled >= timeout);
    (is_late && has_majority(catalog, &description.members, &view.alive)).then_some(Move::Reverse { partition })
}

/// Whether the partition's members can be changed: it has no plan yet, its table is not being deleted, and most of its voters answer.
fn is_movable(catalog: &Catalog, view: &ClusterView, partition: &PartitionDescription) -> bool {
    let deleting = catalog.owning_table(partition.table).is_some_and(|table| {
        let index = table.global_index_by_id(partition.table);
        table.status == TableStatus::Deleting || index.is_some_and(|index| !index.is_fed())
    });
    catalog.plan(partition.id).is_none() && !deleting && has_majority(catalog, &partition.members, &view.alive)
}

/// Proposes other members, unless the partition has the right ones.
fn better_members(
    catalog: &Catalog,
    view: &ClusterView,
    partition: &PartitionDescription,
    placer: &mut ReplicaPlacer,
) -> Option<MembershipProposal> {
    let usable: BTreeSet<NodeId> =
        Accelerated(catalog).storing_nodes().map(|node| node.id).filter(|node| !view.given_up.contains(node)).collect();
    let wanted = replicas_wanted(partition.id, usable.len());
    let is_voter = |member: &Member| member.role == Role::Voter;
    let (mut keep, gone): (Vec<Member>, Vec<Member>) =
        partition.members.iter().partition(|member| usable.contains(&member.node) && !catalog.is_lost(member.replica));
    // One of the present voters has to lead the change. If all of them are leaving, one stays until the next change.
    if !keep.iter().any(is_voter) {
        keep.extend(gone.iter().find(|member| has_majority(catalog, &[**member], &view.alive)));
    }
    let shrinks = !stator_mutants::is(Mutant::NeverShrink);
    if keep.len() > wanted.max(REPLICAS_MAX) && shrinks {
        keep.sort_by_key(|member| !view.alive.contains(&member.node));
        keep.truncate(wanted);
    }

    // Nodes that do not answer get no replicas. They keep those that they have.
    let excluded: BTreeSet<NodeId> = catalog
        .joined_nodes()
        .map(|node| node.id)
        .filter(|node| !view.alive.contains(node) || !usable.contains(node))
        .collect();
    let mut taken: BTreeSet<NodeId> = keep.iter().map(|member| member.node).collect();
    let mut added = Vec::new();
    while taken.intersection(&usable).count() < wanted
        && let Some(node) = placer.next_node(&taken, &excluded)
    {
        taken.insert(node);
        added.push(node);
    }
    // A voter goes only if the group is as large afterwards as the cluster allows, and has a living majority.
    let loses_voter = gone.iter().any(is_voter);
    let is_safe = taken.len() >= wanted.min(REPLICAS_MAX) && 2 * taken.intersection(&view.alive).count() > taken.len();
    if loses_voter && (!is_safe || added.is_empty() && !shrinks) {
        return None;
    }

    // One voter becomes three at once: with two, the partition would stop when either fails. But a cluster that has shrunk to two nodes
    // keeps two voters, so that a write is still on two disks when it is acknowledged.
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

/// Transfers leaderships from nodes that lead many partitions to nodes that lead at least two fewer.
fn leader_moves(catalog: &Catalog, view: &ClusterView, planned: &BTreeSet<PartitionId>, moves_max: usize) -> Vec<Move> {
    let mut leaders_count: BTreeMap<NodeId, usize> =
        Accelerated(catalog).storing_nodes().filter(|node| view.is_well(node.id)).map(|node| (node.id, 0)).collect();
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
