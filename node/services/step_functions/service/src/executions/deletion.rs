//! Removes the executions of deleted state machines. An execution that is not listed yet notices the deletion itself.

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
        let (executions, mut before, mut result) = (&self.0, None, Ok(()));
        while let Some(table) = executions.items.existing_table(SystemTable::EXECUTIONS) {
            let (by, page) = (executions.messages.deadline(TIMEOUT), (before.as_deref(), ITEMS_PER_SHARD));
            let (summaries, has_more) = listing::read(executions, (table, *id), page, by).await?;
            // One unreadable execution must not keep those on later pages.
            let removals = Vec::from_iter(summaries.iter().map(|summary| remove(executions, *id, summary, by)));
            result = join_all(removals).await.into_iter().fold(result, Result::and);
            before = summaries.last().map(listing::range_key);
            if !has_more {
                break;
            }
        }
        result?;
        let (change, by) = (WorkflowChange::FinishDeletion(*id).into(), executions.messages.deadline(TIMEOUT));
        executions.messages.tables.change(change, by).await.map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(())
    }

    async fn failed(&self, _: &u64, error: Error, _: Duration) {
        tracing::warn!(%error, "cannot remove the executions of a deleted state machine; will retry");
    }
}
