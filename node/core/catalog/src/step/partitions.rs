//! Starts, reverses, cancels and completes changes of a partition's Raft membership.

use crate::{
    Catalog, CatalogRefusal, Member, MembershipPlan, MembershipProposal, NodeState, Outcome, PartitionDescription,
    Resizes, Role,
    placement::{Zones, target},
};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::{collections::BTreeSet, sync::Arc};

pub(super) fn reverse_plan(catalog: &mut Catalog, partition: PartitionId, epoch: u64) -> Outcome {
    let Some(plan) = catalog.plan(partition).filter(|plan| plan.epoch == epoch) else {
        return Outcome::Unchanged;
    };
    let reversed = MembershipPlan { epoch: epoch + 1, members: plan.members.clone() };
    catalog.placement.set_plan(partition, reversed);
    Outcome::Done
}

/// Accepts a proposed membership change: stores it as the partition's pending change (plan) and assigns ids to the
/// new replicas. Fails if the partition's epoch has changed since the proposal was made.
pub(super) fn plan_members(catalog: &mut Catalog, proposal: &MembershipProposal) -> Result<Outcome, CatalogRefusal> {
    let id = proposal.partition;
    let partition = catalog.placement.partitions.get(&id).ok_or(CatalogRefusal::NoSuchPartition(id))?;
    if partition.epoch != proposal.epoch {
        return Err(CatalogRefusal::StaleEpoch { partition: id, current: partition.epoch });
    }
    if catalog.placement.plans.contains_key(&id) || Resizes(catalog).plan_of(id).is_some() {
        return Err(CatalogRefusal::PlanExists(id));
    }
    if !is_valid_proposal(catalog, partition, proposal) || crate::loading::is_building(catalog, id) {
        return Err(CatalogRefusal::BadPlan(id));
    }
    Zones::of(catalog).check(partition, proposal)?;
    let mut members = proposal.keep.clone();
    for (node, role) in &proposal.add {
        catalog.last_ids.replica.0 += 1;
        members.push(Member { replica: catalog.last_ids.replica, node: *node, role: *role });
    }
    let plan = MembershipPlan { epoch: proposal.epoch, members };
    catalog.placement.set_plan(id, plan.clone());
    Ok(Outcome::Planned(plan))
}

/// Returns whether a membership proposal is valid: no node has two members, there is at least one voter, the kept
/// members exist, and new members are on nodes that belong to the cluster.
fn is_valid_proposal(catalog: &Catalog, partition: &PartitionDescription, proposal: &MembershipProposal) -> bool {
    let nodes: Vec<NodeId> =
        proposal.keep.iter().map(|member| member.node).chain(proposal.add.iter().map(|(node, _)| *node)).collect();
    let distinct: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let is_member = |kept: &Member| {
        partition.members.iter().any(|member| member.replica == kept.replica && member.node == kept.node)
    };
    let is_joined =
        |node: &NodeId| catalog.membership.nodes.get(node).is_some_and(|node| node.state == NodeState::Joined);
    let roles = proposal.keep.iter().map(|member| member.role).chain(proposal.add.iter().map(|(_, role)| *role));
    distinct.len() == nodes.len()
        && !proposal.keep.is_empty()
        && proposal.keep.iter().all(is_member)
        && proposal.add.iter().all(|(node, _)| is_joined(node))
        && roles.into_iter().any(|role| role == Role::Voter)
}

pub(super) fn members_changed(
    catalog: &mut Catalog,
    id: PartitionId,
    epoch: u64,
    members: Vec<Member>,
) -> Result<Outcome, CatalogRefusal> {
    let known = catalog.placement.partitions.get(&id).ok_or(CatalogRefusal::NoSuchPartition(id))?;
    let Some(plan) = catalog.placement.plans.get(&id) else { return Ok(Outcome::Unchanged) };
    let is_current = plan.epoch + 1 == epoch && target(catalog, known) == members;
    if !is_current && !stator_mutants::is(Mutant::AcceptStaleReport) {
        return Ok(Outcome::Unchanged);
    }
    let partition = Arc::new(PartitionDescription { epoch, members, ..PartitionDescription::clone(known) });
    if !Resizes(catalog).is_retired(id) {
        catalog.derived.routing.put(&partition);
    }
    catalog.placement.insert_partition(partition);
    catalog.placement.remove_plan(id);
    Ok(Outcome::Done)
}

pub(super) fn replica_lost(catalog: &mut Catalog, replica: ReplicaId) -> Outcome {
    super::done_if(catalog.placement.mark_lost(replica))
}
