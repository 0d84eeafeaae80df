//! Handles the due timers of schedules. A run costs two writes: the target's append and the commit of the next
//! timer. The timer is claimed only if these fail or are slow, and the run is stored only if the append fails.

use crate::{
    entities::{OWN_BITS, Progress, Run, SCHEDULE, Snapshot, encode, message, offset_ms},
    metrics::Metrics,
    state::{Groups, Schedule, group_arn, schedule_arn},
    store::{self, StoreError},
};
use stator_aws::arn::Owner;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_messages::{Action, Commit, DueTime, EntityId, Priority, Refusal, Settlement, Stored};
use stator_messaging::{Batch, DueTimer, EntityHandler, Kind, Messages, MessagesError, Targets};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The handler of the entities of schedules.
pub(crate) struct Schedules {
    pub messages: Messages,
    pub metrics: Metrics,
}

impl EntityHandler for Schedules {
    fn kind(&self) -> Kind {
        SCHEDULE
    }

    fn owner_of(&self, entity: EntityId) -> u128 {
        entity.id >> OWN_BITS
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            let pushed = match batch.deliveries.first() {
                Some(run) if run.delivery.group.is_some() => self.deliver(batch, run, targets).await,
                Some(timer) => self.fire_claimed(batch, timer, targets).await,
                None => Ok(Vec::new()),
            };
            pushed.unwrap_or_else(|error| {
                if !matches!(
                    error,
                    StoreError::Messages(MessagesError::Refused(Refusal::Conflict | Refusal::NoSuchEntity))
                ) {
                    tracing::warn!(%error, "cannot run a schedule; will retry");
                }
                match error {
                    StoreError::Messages(error) if error.is_full() => batch.retry_full_timer(),
                    _ => batch.retry_all(),
                }
            })
        })
    }

    /// An error is left to the attempt under the claim, which logs it and delays the next.
    fn fire<'a>(&'a self, timer: DueTimer, targets: &'a Targets) -> Option<BoxFuture<'a, bool>> {
        Some(Box::pin(async move { self.fire_unclaimed(timer, targets).await.unwrap_or(false) }))
    }
}

impl Schedules {
    /// Makes the first attempt of a run. A timer with another due time has had one.
    async fn fire_unclaimed(&self, timer: DueTimer, targets: &Targets) -> Result<bool, StoreError> {
        let (DueTimer { entity, number, due_ms }, by) = (timer, self.messages.deadline(TIMEOUT));
        let old = store::read(&self.messages, entity, by).await?;
        let Some((schedule, run_ms)) = old.schedule.as_ref().zip(old.progress.next_run_ms) else { return Ok(false) };
        let batch = Batch { entity, deliveries: Vec::new(), age_ms: self.messages.age_ms() };
        Ok(old.progress.timer == Some(number)
            && due_ms == run_ms.saturating_add(offset_ms(entity, schedule))
            && self.has_active_group(schedule, by).await?
            && self.run(&batch, &old, schedule, run_ms, targets).await?)
    }

    async fn fire_claimed(
        &self,
        batch: &Batch,
        timer: &Stored,
        targets: &Targets,
    ) -> Result<Vec<Settlement>, StoreError> {
        let by = self.messages.deadline(TIMEOUT);
        let old = store::read(&self.messages, batch.entity, by).await?;
        let Some(schedule) = old.schedule.as_ref().filter(|_| old.progress.timer == Some(timer.id.number)) else {
            return Ok(batch.settle_all(&Action::Delete));
        };
        match old.progress.next_run_ms {
            Some(run_ms) if self.has_active_group(schedule, by).await? => {
                if !self.run(batch, &old, schedule, run_ms, targets).await? {
                    return Ok(batch.retry_all());
                }
            }
            // The schedule is complete only when its last run has been delivered or given up.
            None if old.deliveries > 1 => return Ok(batch.retry_all()),
            _ => store::commit(&self.messages, &old, old.delete(), by).await?,
        }
        Ok(Vec::new())
    }

    async fn has_active_group(&self, schedule: &Schedule, by: Deadline) -> Result<bool, StoreError> {
        let is_active = |catalog: &Catalog| catalog.section::<Groups>().is_active(&schedule.group, schedule.group_id);
        if is_active(&self.messages.tables.catalog()) {
            return Ok(true);
        }
        Ok(is_active(&*self.messages.tables.fresh(by).await.ok_or(StoreError::NoCatalog)?))
    }

    /// Sends or stores the timer's run, and sets the next timer. The commit's state version makes it take effect once.
    /// Returns `false` if the run must wait.
    async fn run(
        &self,
        batch: &Batch,
        old: &Snapshot,
        schedule: &Schedule,
        run_ms: u64,
        targets: &Targets,
    ) -> Result<bool, StoreError> {
        let Messages { tables, environment, .. } = &self.messages;
        let runs = schedule.timing.runs().map_err(|error| StoreError::Invalid(error.to_string()))?;
        let [reached_ms, reached_by_age_ms] = [environment.clock.wall_ms(), batch.age_ms]
            .map(|now_ms| now_ms.saturating_sub(offset_ms(old.entity, schedule)).max(run_ms));
        let progress =
            Progress { next_run_ms: runs.next(run_ms, reached_ms), last_run_ms: Some(run_ms), ..old.progress };
        // Completion is final, so a clock that has jumped forward must not cause it. The run waits too, because a timer
        // for the next one would be due at once.
        if progress.next_run_ms.is_none() && runs.next(run_ms, reached_by_age_ms).is_some() {
            return Ok(false);
        }
        // It only replaces a timer, which must also work while the group is beyond its share of the quota.
        let without_run = Commit { priority: Priority::Exempt, ..old.set_timer(schedule, progress) };

        let owner = tables.catalog().identity().map(|cluster| Owner::new(&cluster.region, &cluster.account_id));
        let owner = owner.ok_or(StoreError::NoCatalog)?;
        let run = Run {
            schedule_arn: schedule_arn(&owner, &schedule.group, &schedule.name),
            group_arn: group_arn(&owner, &schedule.group),
            scheduled_ms: run_ms,
            number: old.progress.planned.map_or(0, |(_, number)| number),
            target: schedule.target.clone(),
        };
        let mut commit = without_run.clone();
        // A run must not overtake a stored one.
        if old.deliveries > 1 || !self.send_at_once(batch, &run, targets).await {
            commit.priority = Priority::Client;
            commit.messages.push(message(encode(&run), Some(run.address()), DueTime::After(0)));
        }
        let by = self.messages.deadline(TIMEOUT);
        let mut skipped = runs.count(run_ms, reached_ms);
        let mut is_full = batch.was_full();
        match self.messages.commit(old.entity, commit, by).await {
            // Earlier runs are still waiting for the target. Skip this one, unless it is the last.
            Err(MessagesError::Refused(Refusal::Full)) if progress.next_run_ms.is_some() => {
                self.messages.commit(old.entity, without_run, by).await?;
                (skipped, is_full) = (skipped + 1, true);
            }
            committed => _ = committed?,
        }
        if skipped > 0 {
            self.metrics.skipped_runs.inc_by(skipped);
            let name = format!("{}/{}", schedule.group, schedule.name);
            self.messages.report_skipped((SCHEDULE.name, &name), skipped, is_full);
        }
        Ok(true)
    }
}
