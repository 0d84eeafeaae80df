//! Removes the executions of deleted state machines, and those beyond a shortened retention. An execution that is not
//! listed yet notices the deletion itself.

use super::{
    Error, Executions, Summary, listing,
    records::execution_entity,
    runner::{self, Command},
};
use futures::future::join_all;
use stator_catalog::{Catalog, SystemTable};
use stator_cluster::Deadline;
use stator_jobs::Job;
use stator_step_functions_model::state::{WorkflowChange, Workflows};
use std::{sync::Arc, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The most executions of each shard of the list that are removed at a time.
const ITEMS_PER_SHARD: usize = 4;

/// Removes an execution of a deleted state machine, and its item in the list.
pub(super) async fn remove(
    executions: &Arc<Executions>,
    machine_id: u64,
    summary: &Summary,
    by: Deadline,
) -> Result<(), Error> {
    // A timer's round deletes a closed execution. It fails an open one, or finds undelivered notices, and then makes
    // the timer due soon.
    runner::submit(executions, execution_entity(machine_id, &summary.name), Command::Timer, by).await?;
    listing::remove(executions, machine_id, summary, by).await
}

pub(crate) struct MachineDeletion(pub Arc<Executions>);

impl Job for MachineDeletion {
    const NAME: &'static str = "state machine deletion";
    const CONCURRENCY: usize = 2;
    /// The id of a state machine.
    type Id = u64;
    type Error = Error;

    fn due(&self, catalog: &Catalog) -> Vec<u64> {
        catalog.section::<Workflows>().deleted_machines.iter().copied().collect()
    }

    async fn work(&self, id: &u64) -> Result<(), Error> {
        for_each_listed(&self.0, *id, |summary, by| async move { remove(&self.0, *id, &summary, by).await }).await?;
        change(&self.0, WorkflowChange::FinishDeletion(*id)).await
    }

    async fn failed(&self, _: &u64, error: Error, _: Duration) {
        tracing::warn!(%error, "cannot remove the executions of a deleted state machine; will retry");
    }
}

/// Applies a shorter `--workflow-retention` to the executions that have already closed.
pub(crate) struct RetentionChange(pub Arc<Executions>);

impl Job for RetentionChange {
    const NAME: &'static str = "workflow retention";
    const CONCURRENCY: usize = 1;
    type Id = ();
    type Error = Error;

    fn due(&self, catalog: &Catalog) -> Vec<()> {
        let workflows = catalog.section::<Workflows>();
        Vec::from_iter((!workflows.machines.is_empty() && workflows.retention_ms != self.0.retention_ms).then_some(()))
    }

    async fn work(&self, (): &()) -> Result<(), Error> {
        let (executions, catalog) = (&self.0, self.0.messages.tables.catalog());
        let workflows = catalog.section::<Workflows>();
        let is_shorter = executions.retention_ms < workflows.retention_ms;
        for id in Vec::from_iter(workflows.machines.values().filter(|_| is_shorter).map(|machine| machine.id)) {
            let shorten = |summary: Summary, by| async move {
                // A timer's round deletes the execution, or sets the timer by the new retention.
                if summary.stopped_ms.is_some() {
                    runner::submit(executions, execution_entity(id, &summary.name), Command::Timer, by).await?;
                }
                Ok(())
            };
            for_each_listed(executions, id, shorten).await?;
        }
        change(executions, WorkflowChange::SetRetention(executions.retention_ms)).await
    }

    async fn failed(&self, (): &(), error: Error, _: Duration) {
        tracing::warn!(%error, "cannot apply a shorter retention to closed executions; will retry");
    }
}

async fn for_each_listed<F: Future<Output = Result<(), Error>>>(
    executions: &Executions,
    machine_id: u64,
    visit: impl Fn(Summary, Deadline) -> F,
) -> Result<(), Error> {
    let (mut before, mut result) = (None, Ok(()));
    while let Some(table) = executions.items.existing_table(SystemTable::EXECUTIONS) {
        let (by, page) = (executions.messages.deadline(TIMEOUT), (before.as_deref(), ITEMS_PER_SHARD));
        let (summaries, has_more) = listing::read(executions, (table, machine_id), page, by).await?;
        before = summaries.last().map(listing::range_key);
        // One unreadable execution must not keep those on later pages.
        let visits = Vec::from_iter(summaries.into_iter().map(|summary| visit(summary, by)));
        result = join_all(visits).await.into_iter().fold(result, Result::and);
        if !has_more {
            break;
        }
    }
    result
}

async fn change(executions: &Executions, change: WorkflowChange) -> Result<(), Error> {
    let changed = executions.messages.tables.change(change.into(), executions.messages.deadline(TIMEOUT)).await;
    changed.map(drop).map_err(|error| Error::Unavailable(error.to_string()))
}
