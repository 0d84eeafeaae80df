//! Carries out splits and merges. `docs/design/resize.md` describes the protocol.
//!
//! Every step is idempotent and decided by the sources' Raft logs, so any number of nodes may drive one plan at once.

mod member;
#[cfg(test)]
mod tests;

pub(crate) use member::{get_ready, has_released_rows, wait_for_successors};

use crate::{
    Node,
    catalog::{Answer, Message},
};
use futures::future::join_all;
use stator_catalog::{AcceleratorView, Change, PartitionDescription, ResizeChange, ResizePlan};
use stator_commands::{
    Ask, Refusal,
    resize::{DescribeResize, Drain, Phase, Resize},
};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use std::time::Duration;

/// Timeout of a command to a partition, or of a catalog change.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member may take to get ready, which includes a flush of its rows.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// How a plan has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ended {
    /// Requests are routed to the successors.
    Finished,
    /// The sources go on as before, for the given reason.
    Cancelled(String),
}

/// Finishes or cancels a plan, and records that in the catalog. After an error, call it again.
pub async fn execute(node: &Node, plan: &ResizePlan) -> Result<Ended, Refusal> {
    match retire_first_source(node, plan).await {
        Ok(()) => retire_sources(node, plan, 1).await?,
        Err(reason) if stator_mutants::is(Mutant::CancelInCatalogOnly) || !cancel_or_complete(node, plan).await? => {
            record(node, ResizeChange::Cancel { plan: plan.id() }).await?;
            return Ok(Ended::Cancelled(reason));
        }
        Err(_) => {}
    }
    // A strong read succeeds only once the successor has committed an entry, so a majority has its first state on disk.
    let successors = plan.successors.iter().filter(|_| !stator_mutants::is(Mutant::FinishResizeEarly));
    for read in join_all(successors.map(|successor| ask(node, successor.id, DescribeResize))).await {
        read?;
    }
    record(node, ResizeChange::Finish { plan: plan.id() }).await?;
    Ok(Ended::Finished)
}

/// Prepares all sources and their members, then retires the first source, which decides the plan. After an error, the
/// plan may or may not be decided.
async fn retire_first_source(node: &Node, plan: &ResizePlan) -> Result<(), String> {
    let failed = |source: PartitionId| move |refusal: Refusal| format!("partition {source}: {refusal}");
    let cancelled = || "it was cancelled, because it took too long".to_owned();
    let mut settings = Vec::new();
    for &source in &plan.sources {
        match ask(node, source, Resize::Prepare(plan.clone())).await.map_err(failed(source))? {
            Phase::Retired(retired) if retired.id() == plan.id() && plan.sources.first() == Some(&source) => {
                return Ok(());
            }
            // If only the second source has retired, `cancel_or_complete` retires the first.
            phase if phase.is_prepared_for(plan.id()) => {}
            _ => return Err(cancelled()),
        }
        if plan.is_merge() {
            settings.push(ask(node, source, DescribeResize).await.map_err(failed(source))?.settings);
        }
    }
    if settings.first() != settings.last() {
        return Err("a change of the table's settings has reached only one of the partitions".to_owned());
    }
    // Wait for every member, not just a majority, so that the successors survive the loss of any one node.
    let members = plan.successors.iter().take(1).flat_map(|successor| &successor.members);
    let requests = members.flat_map(|member| plan.sources.iter().map(move |source| (member.node, *source)));
    let ready = requests.map(|(member, source)| async move {
        match node.ask(member, &Message::GetReadyToResize { source, plan: plan.id() }, READY_TIMEOUT).await {
            Some(Answer::Done) => Ok(()),
            Some(Answer::Failed(reason)) => Err(format!("node {member} is not ready: {reason}")),
            _ => Err(format!("node {member} did not respond")),
        }
    });
    futures::future::try_join_all(ready.filter(|_| !stator_mutants::is(Mutant::RetireWithoutAllMembers))).await?;
    let first = plan.sources.first().copied().ok_or_else(cancelled)?;
    let phase = ask(node, first, Resize::Retire(plan.id())).await.map_err(failed(first))?;
    if phase.is_retired() { Ok(()) } else { Err(cancelled()) }
}

/// Retires the sources of a decided plan, from the index `start` on.
async fn retire_sources(node: &Node, plan: &ResizePlan, start: usize) -> Result<(), Refusal> {
    for &source in plan.sources.iter().skip(start) {
        if !ask(node, source, Resize::Retire(plan.id())).await?.is_retired() {
            return Err(Refusal::Unavailable(format!("partition {source} has not retired")));
        }
    }
    Ok(())
}

/// Cancels a plan in all its sources, unless one has retired; in that case, retires the others too. Returns
/// whether the sources are retired. Needs no catalog leader.
pub async fn cancel_or_complete(node: &Node, plan: &ResizePlan) -> Result<bool, Refusal> {
    // `stator recover` may have restarted the first source of a merge from a replica that had missed its retirement,
    // while the second has retired. Cancelling the first would leave the range of the second unavailable for good.
    if let Some(&second) = plan.sources.get(1) {
        match ask(node, second, DescribeResize).await.map(|status| status.phase) {
            Ok(Phase::Retired(retired)) if retired.id() == plan.id() => {
                return retire_sources(node, plan, 0).await.map(|()| true);
            }
            Ok(_) | Err(Refusal::Retired { .. } | Refusal::NoSuchTable) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    for &source in &plan.sources {
        match ask(node, source, Resize::Cancel(plan.id())).await {
            Ok(Phase::Retired(retired)) if retired.id() == plan.id() => {
                return retire_sources(node, plan, 1).await.map(|()| true);
            }
            // `Retired` means here that the source is already deleted.
            Ok(_) | Err(Refusal::Retired { .. }) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(false)
}

/// Deletes a retired partition if its consumers are drained and all its members have built the successors, and returns
/// whether it did.
///
/// It waits for an unresponsive member until that member is replaced or its node is removed. Otherwise the member would
/// delete its rows on its return, although `stator recover` may need them.
pub async fn delete_retired(node: &Node, partition: &PartitionDescription) -> Result<bool, Refusal> {
    let (is_drained, waits_for_members) = match ask(node, partition.id, DescribeResize).await?.phase {
        Phase::Retired(_) => (ask(node, partition.id, Drain::All).await?, true),
        // `stator recover` restarted the partition from a replica that had missed the retirement. Its leader
        // retires it soon.
        Phase::Prepared(_) => (false, true),
        // That replica does not have the plan, so it never builds the successors.
        Phase::Idle => (true, false),
    };
    if !is_drained {
        return Ok(false);
    }
    let (catalog, message) = (node.catalog(), Message::HasReleasedRows { partition: partition.id });
    let is_joined = |id: NodeId| catalog.joined_nodes().any(|joined| joined.id == id);
    let members = partition.members.iter().filter(|member| waits_for_members && is_joined(member.node));
    let answers = join_all(members.map(|member| node.ask(member.node, &message, STEP_TIMEOUT))).await;
    if !answers.iter().all(|answer| matches!(answer, Some(Answer::Done))) {
        return Ok(false);
    }
    record(node, ResizeChange::Delete { partition: partition.id }).await.map(|()| true)
}

async fn ask<A: Ask>(node: &Node, partition: PartitionId, command: A) -> Result<A::Answer, Refusal> {
    node.partition_client().ask_partition(partition, command, node.deadline(STEP_TIMEOUT)).await
}

async fn record(node: &Node, change: ResizeChange) -> Result<(), Refusal> {
    let changed = node.change(Change::Resize(change), node.deadline(STEP_TIMEOUT)).await;
    changed.map(drop).map_err(|error| Refusal::Unavailable(error.to_string()))
}

/// Returns whether tables are split until they have the partitions that their capacity needs. They are not if the
/// number of partitions is configured, or on a single node, where more partitions would not be faster.
pub fn follows_capacity(node: &Node) -> bool {
    node.host.settings.partitions_of_new_table.is_none()
        && AcceleratorView(&node.catalog()).storage_nodes().nth(1).is_some()
}
