//! Splits and merges on an operator's request (`stator tables split` and `stator tables merge`).
//!
//! A call only proposes plans to the catalog, one at a time, and reports their outcomes. The controllers on the
//! catalog's leader execute them, so a plan that was accepted continues if the caller disconnects.

mod selection;
#[cfg(test)]
mod tests;

use crate::Administration;
use futures::{
    FutureExt, SinkExt, StreamExt,
    channel::mpsc,
    stream::{self, BoxStream},
};
use selection::{Goal, Subject, move_towards};
use stator_catalog::{
    Catalog, CatalogRefusal, Change, PartitionDescription,
    cluster::format_nodes,
    resize::{ResizeChange, Resizes},
};
use stator_cluster::{
    ChangeError, Node,
    admin::{CATALOG_TIMEOUT, change_error_status, newest_catalog, text, unavailable},
    resize::follows_capacity,
};
use stator_item::{NodeId, PartitionId};
use stator_proto::admin::{MergeTableRequest, ResizeProgress, SplitTableRequest};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tonic::Status;

/// How long a call waits for one split or merge. A plan that cannot start is cancelled well before this.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a call waits for one move, which copies a whole replica.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Maximum number of consecutive steps without a split or merge. A merge needs up to three moves, and the balancer may
/// plan changes of its own in between.
const PREPARATIONS_MAX: usize = 16;

/// The replies to a `SplitTable` or `MergeTable` call.
pub(super) type Replies = BoxStream<'static, Result<ResizeProgress, Status>>;

pub(super) async fn split(admin: &Administration, request: SplitTableRequest) -> Result<Replies, Status> {
    let (mut node, mut catalog) = (admin.node.clone(), newest_catalog(&admin.node).await);
    let mut subject = Subject::find(&catalog, &request.table, &request.index)?;
    if request.is_shared {
        let tables =
            admin.links.strong_tables().ok_or_else(|| Status::unavailable("the node is starting: try again"))?;
        let (member, name) = tables.shared_table(subject.id).map_err(|reason| {
            Status::failed_precondition(format!("{} has no shared partitions: {reason}", subject.name))
        })?;
        (catalog, node) = (newest_catalog(&member).await, member);
        subject = Subject::find(&catalog, &name, "")?;
        subject.name = format!("the shared table of {}", request.table);
    }
    let goal = Goal::split(&catalog, &subject, request.selection)?;
    start((admin, node), &catalog, subject, goal)
}

pub(super) async fn merge(admin: &Administration, request: MergeTableRequest) -> Result<Replies, Status> {
    let catalog = newest_catalog(&admin.node).await;
    let subject = Subject::find(&catalog, &request.table, &request.index)?;
    let goal = Goal::merge(&catalog, &subject, request.selection, follows_capacity(&admin.node))?;
    start((admin, admin.node.clone()), &catalog, subject, goal)
}

fn start(
    (admin, node): (&Administration, Arc<Node>),
    catalog: &Catalog,
    subject: Subject,
    goal: Goal,
) -> Result<Replies, Status> {
    let (progress, messages) = mpsc::channel(0);
    let mut call = ResizeCall { node, subject, progress };
    // Check the first step before the stream starts, because the audit log records only the status of the call's start.
    let sources = goal.sources(catalog, &call.subject)?;
    if !sources.is_empty() && !sources.iter().any(|source| has_plan(catalog, source.id)) {
        call.check(catalog, &sources)?;
    }
    let stopping = admin.stopping.clone();
    let work = async move {
        let stopped = || Status::unavailable("the node is stopping: repeat the command on another node");
        let result = stopping.run_until_cancelled(call.run(goal)).await.unwrap_or_else(|| Err(stopped()));
        if let Err(status) = result {
            // Sending fails only if the caller has disconnected.
            let _ = call.progress.send(Err(status)).await;
        }
    };
    // The reply stream drives the work, so that the work ends when the caller disconnects.
    Ok(stream::select(messages, work.into_stream().filter_map(|()| async { None })).boxed())
}

fn has_plan(catalog: &Catalog, partition: PartitionId) -> bool {
    catalog.plan(partition).is_some() || Resizes(catalog).plan_of(partition).is_some()
}

/// Formats partitions as `partition 4` or `partitions 4 and 5`.
fn format_partitions(partitions: &[Arc<PartitionDescription>]) -> String {
    let ids: Vec<String> = partitions.iter().map(|partition| partition.id.to_string()).collect();
    format!("partition{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(" and "))
}

struct ResizeCall {
    node: Arc<Node>,
    subject: Subject,
    progress: mpsc::Sender<Result<ResizeProgress, Status>>,
}

impl ResizeCall {
    async fn run(&mut self, goal: Goal) -> Result<(), Status> {
        let mut preparations = 0;
        loop {
            let catalog = self.node.catalog();
            let sources = goal.sources(&catalog, &self.subject)?;
            if sources.is_empty() {
                break;
            }
            let is_resized = self.step(&catalog, &sources).await?;
            if is_resized && goal.is_single() {
                break;
            }
            preparations = if is_resized { 0 } else { preparations + 1 };
            if preparations > PREPARATIONS_MAX {
                return Err(Status::aborted(format!(
                    "other moves or splits keep changing {}: try again when `stator status` lists none",
                    format_partitions(&sources)
                )));
            }
        }
        let count = self.node.catalog().routing().partitions(self.subject.id).count() as u64;
        self.report(format!("{} has {}", self.subject.name, text::counted(count, "partitions"))).await;
        Ok(())
    }

    /// Takes the next step towards splitting one source or merging two. Returns whether the sources were replaced.
    async fn step(&mut self, catalog: &Catalog, sources: &[Arc<PartitionDescription>]) -> Result<bool, Status> {
        if let Some(busy) = sources.iter().find(|source| has_plan(catalog, source.id)) {
            self.report(format!("waiting for another change of partition {} to finish", busy.id)).await;
            return self.wait(busy.id, MOVE_TIMEOUT).await.map(|()| false);
        }
        self.check(catalog, sources)?;
        let (change, verb) = match sources {
            [source] => {
                let Some(cut) = source.span.middle() else { return Ok(false) };
                (ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut }, "split")
            }
            [left, right] => match move_towards(catalog, right, left) {
                None => (ResizeChange::PlanMerge { left: left.id, right: right.id }, "merge"),
                Some(proposal) => {
                    self.report(format!("moving partition {} to the nodes of partition {}", right.id, left.id)).await;
                    self.propose(Change::PlanMembers(proposal), sources).await?;
                    return self.wait(right.id, MOVE_TIMEOUT).await.map(|()| false);
                }
            },
            _ => return Ok(false),
        };
        if !self.propose(Change::Resize(change), sources).await? {
            return Ok(false);
        }
        self.wait(sources[0].id, RESIZE_TIMEOUT).await?;
        let (old, successors) = (format_partitions(sources), self.successors(sources)?);
        if successors.iter().any(|successor| sources.iter().any(|source| source.id == successor.id)) {
            return Err(Status::aborted(format!(
                "the {verb} of {old} was cancelled, and no data was changed. A {verb} is cancelled if a replica does \
                 not get ready in time: the catalog's leader logs the reason as \"cancelled a {verb}\". Check \
                 `stator status`, then repeat the command for the remaining partitions"
            )));
        }
        let done = if sources.len() == 1 { "split" } else { "merged" };
        self.report(format!("{done} {old} into {}", format_partitions(&successors))).await;
        Ok(true)
    }

    /// Fails if the sources cannot be split or merged now.
    fn check(&self, catalog: &Catalog, sources: &[Arc<PartitionDescription>]) -> Result<(), Status> {
        let verb = if sources.len() == 1 { "split" } else { "merge" };
        let refuse = |reason: String| {
            let (partitions, name) = (format_partitions(sources), &self.subject.name);
            Status::failed_precondition(format!("cannot {verb} {partitions} of {name}: {reason}"))
        };
        let nodes = sources.iter().flat_map(|source| &source.members).map(|member| member.node);
        let alive = self.node.alive();
        let unresponsive: BTreeSet<NodeId> = nodes.filter(|node| !alive.contains(node)).collect();
        if !unresponsive.is_empty() {
            return Err(refuse(format!(
                "every replica must take part, but there is no answer from {}. Start or remove the missing nodes",
                format_nodes(&unresponsive)
            )));
        }
        match sources {
            [left, right] => {
                Resizes(catalog).check_merge(left.id, right.id).map_err(refuse)?;
                if left.members.len() != right.members.len() {
                    return Err(refuse("their replicas are being replaced. Try again when that has finished".into()));
                }
                Ok(())
            }
            _ => {
                sources.iter().try_for_each(|source| Resizes(catalog).check_split(source.id)).map_err(refuse)?;
                if sources.iter().any(|source| source.span.middle().is_none()) {
                    return Err(refuse("it holds one partition key, which splits by itself when large or busy".into()));
                }
                Ok(())
            }
        }
    }

    /// Proposes a plan. Returns `false` if another change of a source reached the catalog first.
    async fn propose(&self, change: Change, sources: &[Arc<PartitionDescription>]) -> Result<bool, Status> {
        match self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await {
            Ok(_) => Ok(true),
            Err(error @ ChangeError::DeadlinePassed) => Err(unavailable(&self.node, error.to_string())),
            Err(ChangeError::Refused(CatalogRefusal::StaleEpoch { .. })) => {
                newest_catalog(&self.node).await;
                Ok(false)
            }
            Err(error) => {
                let catalog = newest_catalog(&self.node).await;
                let has_changed = sources.iter().any(|source| {
                    has_plan(&catalog, source.id)
                        || catalog.routing().partition(source.table, source.span.first) != Some(source)
                });
                if has_changed { Ok(false) } else { Err(change_error_status(&error)) }
            }
        }
    }

    /// Waits until the partition has no plan.
    async fn wait(&self, partition: PartitionId, timeout: Duration) -> Result<(), Status> {
        if self.node.wait_for_catalog(|catalog| !has_plan(catalog, partition), self.node.deadline(timeout)).await {
            return Ok(());
        }
        Err(Status::aborted(format!(
            "the change of partition {partition} has not finished after {}, and continues in the background: \
             `stator status` shows it",
            text::duration(timeout.as_millis() as u64)
        )))
    }

    /// Returns the partitions that now own the keys of the sources.
    fn successors(&self, sources: &[Arc<PartitionDescription>]) -> Result<Vec<Arc<PartitionDescription>>, Status> {
        let mut partitions = self.subject.partitions(&self.node.catalog())?;
        partitions.retain(|found| sources.iter().any(|source| source.span.intersection(&found.span).is_some()));
        Ok(partitions)
    }

    async fn report(&mut self, message: String) {
        // Sending fails only if the caller has disconnected.
        let _ = self.progress.send(Ok(ResizeProgress { message, is_running: false })).await;
    }
}
