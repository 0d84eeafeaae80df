//! Handles the pushed deliveries of executions: the timer, and the notices that steps have left for other resources.

use super::{
    Error, Executions, REQUEST_TIMEOUT, Status, Summary, children, deletion, is_machine_deleted, listing,
    records::{EXECUTION, Notice, machine_hash},
    runner::{self, Command},
    status_events, store,
};
use stator_environment::BoxFuture;
use stator_format::decode;
use stator_messages::{Action, DueTime, EntityId, Settlement, Stored};
use stator_messaging::{Batch, EntityHandler, Kind, Targets};
use stator_step_functions_model::language::Input;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The longest wait for a timer's round, which may first wait for a slot, memory and a thread.
const TIMER_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a timer is retried. It is constant, because every move of a timer counts as an attempt.
const TIMER_RETRY_DELAY_MS: u64 = 2_000;
/// The longest wait for the catalog's leader.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Deliveries {
    executions: Arc<Executions>,
    /// Whether the last request to the catalog's leader has failed.
    is_catalog_unavailable: AtomicBool,
    /// Held by the one notice that waits for the catalog's leader while it is unavailable.
    catalog_probe: tokio::sync::Mutex<()>,
}

impl EntityHandler for Deliveries {
    fn kind(&self) -> Kind {
        EXECUTION
    }

    fn resource_of(&self, entity: EntityId) -> u128 {
        machine_hash(entity)
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            let Some(stored) = batch.deliveries.first() else { return Vec::new() };
            if stored.message.body.is_empty() {
                let by = self.executions.messages.deadline(TIMER_TIMEOUT);
                return match runner::submit(&self.executions, batch.entity, Command::Timer, by).await {
                    // The round's commit has moved the timer.
                    Ok(_) => Vec::new(),
                    Err(_) => batch.settle_all(&Action::Reschedule(DueTime::After(TIMER_RETRY_DELAY_MS))),
                };
            }
            match self.deliver(batch, stored, targets).await {
                Ok(settlements) => settlements,
                Err(error) => {
                    self.executions.failures.record(None, &error, self.executions.environment().clock.elapsed());
                    batch.retry_all()
                }
            }
        })
    }
}

impl Deliveries {
    pub fn new(executions: Arc<Executions>) -> Deliveries {
        Deliveries { executions, is_catalog_unavailable: false.into(), catalog_probe: Default::default() }
    }

    async fn deliver(&self, batch: &Batch, stored: &Stored, targets: &Targets) -> Result<Vec<Settlement>, Error> {
        let (executions, deadline) = (&self.executions, || self.executions.messages.deadline(REQUEST_TIMEOUT));
        match decode(&stored.message.body)? {
            Notice::List { machine_id, machine_name, summary, version, expiry_ms } => {
                listing::put(executions, machine_id, &summary, (version, expiry_ms), deadline()).await?;
                // The search for executions beyond a shortened retention may have missed the new item.
                if summary.stopped_ms.is_some_and(|at_ms| at_ms.saturating_add(executions.retention_ms) < expiry_ms) {
                    runner::submit(executions, batch.entity, Command::Timer, deadline()).await?;
                }
                // The removal of a deleted state machine's executions may have missed the new item. An open execution
                // might then wait for a year, so a catalog that lags must not decide.
                if summary.status == Status::Running {
                    self.refresh_catalog().await?;
                }
                if is_machine_deleted(&executions.messages, (&machine_name, machine_id), deadline()).await? {
                    deletion::remove(executions, machine_id, &summary, deadline()).await?;
                }
                Ok(())
            }
            Notice::StatusEvent(summary) => {
                return status_events::send(executions, (batch, stored), summary, targets).await;
            }
            Notice::ResultForParent(summary) => self.send_result(batch.entity, summary).await,
            Notice::StopChildren(all) => {
                // One unavailable partition must not keep the children in the others running.
                let mut result = Ok(());
                for some in all.chunks(16) {
                    let stops = some.iter().map(|child| children::stop(executions, child, deadline()));
                    result = futures::future::join_all(stops).await.into_iter().fold(result, Result::and);
                }
                result
            }
        }?;
        Ok(batch.settle_all(&Action::Delete))
    }

    /// Updates the node's catalog from its leader. During an outage most calls fail at once, because waiting notices
    /// would take the slots of timers.
    async fn refresh_catalog(&self) -> Result<(), Error> {
        let probe = self.is_catalog_unavailable.load(Ordering::Relaxed).then(|| self.catalog_probe.try_lock());
        let _probe = probe.transpose().map_err(|_| Error::no_catalog())?;
        let messages = &self.executions.messages;
        let catalog = messages.tables.fresh(messages.deadline(CATALOG_TIMEOUT)).await;
        self.is_catalog_unavailable.store(catalog.is_none(), Ordering::Relaxed);
        catalog.map(drop).ok_or_else(Error::no_catalog)
    }

    async fn send_result(&self, child: EntityId, summary: Summary) -> Result<(), Error> {
        let (executions, by) = (&self.executions, self.executions.messages.deadline(REQUEST_TIMEOUT));
        let Some((identity, description)) = store::describe_at(&executions.messages, child, summary, by).await? else {
            return Ok(());
        };
        let Some(parent) = identity.parent else { return Ok(()) };
        let input =
            Input::Finished { task: parent.token.task, result: children::result(&description, parent.wants_json) };
        // A repetition finds that the task has ended.
        runner::submit(executions, parent.token.entity(), Command::Callback(parent.token, Some(input)), by)
            .await
            .map(drop)
    }
}
