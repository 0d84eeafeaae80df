//! Runs long-running jobs on the catalog leader, with one task for each work item that is due.
//!
//! Guarantee: a task is cancelled soon after its work item is no longer due or the node loses leadership. Until then,
//! two nodes may work on the same item, so every step must be safe to run twice or late.

use stator_catalog::{Catalog, Change};
use stator_cluster::{Node, PartitionOutcome};
use stator_commands::{Ask, Refusal};
use stator_environment::{Backoff, ScopedTask};
use stator_item::TableId;
use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};

/// The delays between attempts. They grow while attempts fail without progress.
const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// Timeout for a command to all partitions of a table, or for a catalog change.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A background job that runs on the catalog leader and processes long-running work items, such as restores or imports.
pub trait Job: Send + Sync + 'static {
    const NAME: &'static str;
    /// Maximum number of work items that are processed concurrently.
    const CONCURRENCY: usize;
    type Id: Clone + Ord + Debug + Send + Sync + 'static;
    type Error: Send;

    /// Returns the ids of the work items that are due, most urgent first.
    fn due(&self, catalog: &Catalog) -> Vec<Self::Id>;

    /// Makes one attempt at a work item, resuming from its state in the catalog. It may be cancelled at any await
    /// point.
    fn work(&self, id: &Self::Id) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Returns a number that changes whenever the work item makes progress. Used to detect stalls.
    fn progress(&self, _catalog: &Catalog, _id: &Self::Id) -> u64 {
        0
    }

    /// Called after a failed attempt, which is retried while the work item is due. `stalled` is how long attempts have
    /// been failing without progress.
    fn failed(&self, id: &Self::Id, error: Self::Error, stalled: Duration) -> impl Future<Output = ()> + Send;
}

/// Processes the job's work items until the node stops.
pub(crate) async fn run<J: Job>(node: Arc<Node>, poll_interval: Duration, job: Arc<J>) {
    let environment = node.environment();
    // The running task of each work item, and the last time at which the job listed that item as due.
    let mut tasks: BTreeMap<J::Id, (ScopedTask, Duration)> = BTreeMap::new();
    watch_catalog(&node, poll_interval, || {
        let now = environment.clock.elapsed();
        let mut due = if node.leads_catalog() { job.due(&node.catalog()) } else { Vec::new() };
        due.sort_by_key(|id| !tasks.contains_key(id));
        for id in due.into_iter().take(J::CONCURRENCY) {
            let spawn = || environment.tasks.spawn(J::NAME, Box::pin(attempt(node.clone(), job.clone(), id.clone())));
            tasks.entry(id.clone()).or_insert_with(|| (spawn().scoped(), now)).1 = now;
        }
        // Cancel after a grace period, so that a task that has just finished can still update logs and metrics.
        tasks.retain(|_, (_, last_due)| now <= *last_due + 2 * poll_interval);
    })
    .await;
}

async fn attempt<J: Job>(node: Arc<Node>, job: Arc<J>, id: J::Id) {
    let environment = node.environment();
    let (mut wait, mut stalled) = (BACKOFF.min, None);
    loop {
        match job.work(&id).await {
            Ok(()) => (wait, stalled) = (BACKOFF.min, None),
            Err(error) => {
                let (now, progress) = (environment.clock.elapsed(), job.progress(&node.catalog(), &id));
                let (_, since) = *stalled.insert(stalled.filter(|(at, _)| *at == progress).unwrap_or((progress, now)));
                wait = if since == now { BACKOFF.min } else { BACKOFF.after(wait) };
                job.failed(&id, error, now - since).await;
            }
        }
        environment.sleep(wait).await;
    }
}

/// Calls `step` now and after each catalog change, until the node stops. Also calls it every `poll_interval`, so that
/// it can retry failures and notice that this node has become the catalog leader.
pub async fn watch_catalog(node: &Node, poll_interval: Duration, mut step: impl FnMut()) {
    let mut changes = node.catalog_changes();
    loop {
        step();
        if let Some(Err(_)) = node.environment().timeout(poll_interval, changes.changed()).await {
            return;
        }
    }
}

/// Applies a change to the catalog. Fails with [`Refusal::Unavailable`] if the change is rejected or times out.
pub async fn change_catalog(node: &Node, change: Change) -> Result<(), Refusal> {
    let changed = node.change(change, node.deadline(REQUEST_TIMEOUT)).await;
    changed.map(|_| ()).map_err(|error| Refusal::Unavailable(error.to_string()))
}

/// Sends a command to all partitions of a table or index and returns their responses. A response is `None` if the
/// partition is already closed.
pub async fn broadcast<A: Ask + Clone>(
    node: &Node,
    rows: TableId,
    command: &A,
) -> Result<Vec<Option<A::Answer>>, Refusal> {
    let mut answers = Vec::new();
    for outcome in
        node.partition_client().ask_all((&node.catalog(), rows), command, node.deadline(REQUEST_TIMEOUT)).await
    {
        match outcome {
            Ok(answer) => answers.push(Some(answer)),
            Err(Refusal::NoSuchTable) => answers.push(None),
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(answers)
}

/// Like [`broadcast`], for a command that retired partitions serve. They get it too, and so do the successors of a
/// partition that retires meanwhile.
pub async fn broadcast_with_retired<A: Ask + Clone>(
    node: &Node,
    table: TableId,
    command: &A,
) -> Result<Vec<PartitionOutcome<Option<A::Answer>>>, Refusal> {
    let (client, catalog) = (node.partition_client(), node.catalog());
    let outcomes = client.ask_with_retired((&catalog, table), command, node.deadline(REQUEST_TIMEOUT)).await;
    let answer = |PartitionOutcome { partition, is_retired, outcome }| match outcome {
        Ok(answer) => Ok(PartitionOutcome { partition, is_retired, outcome: Some(answer) }),
        Err(Refusal::NoSuchTable) => Ok(PartitionOutcome { partition, is_retired, outcome: None }),
        Err(refusal) => Err(refusal),
    };
    outcomes.into_iter().map(answer).collect()
}
