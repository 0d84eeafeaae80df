//! The entity of a schedule, and the records that it stores.

use crate::state::{Schedule, Target};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_aws::arn::hashed_uuid;
use stator_commands::messages::EntityState;
use stator_format::{FormatError, Record, decode};
use stator_item::{Lineage, Token};
use stator_messages::{Commit, DeliveryId, DueTime, EntityId, Mode, NewDelivery, NewMessage, Settings, retry::Failure};
use stator_messaging::Kind;

/// Each schedule is a resource of its own, so a node runs up to twice `concurrency` of one group at once. That
/// sustains 1,000 runs a second even if a timer and its delivery take a second together.
pub(crate) const SCHEDULE: Kind = Kind {
    number: 9,
    name: "schedule",
    is_in_catalog: false,
    concurrency: 512,
    batch_count_max: 1,
    batch_bytes_max: 1,
};
pub(crate) const SETTINGS: Settings =
    Settings { version: 1, retention_ms: 0, bytes_max: 64 << 20, delay_max_ms: u64::MAX, dead_letter: None };
/// Schedules share 2^10 tokens, because a leader needs memory for each token.
const TOKEN_BITS: u32 = 10;
/// The low bits of an entity's id, which tell the schedules of one group apart. The others are a hash of the group.
pub(crate) const OWN_BITS: u32 = 88;

/// The state row with the [`Schedule`].
pub(crate) const DEFINITION_ROW: Bytes = Bytes::from_static(b"d");
/// The state row with the [`Progress`]. It is separate, so that a run does not rewrite the definition.
pub(crate) const PROGRESS_ROW: Bytes = Bytes::from_static(b"p");

pub(crate) fn entity(group_id: u64, name: &str) -> EntityId {
    let hash = hashed_uuid(&format!("{group_id}/{name}")).0;
    let number = hashed_uuid(&group_id.to_string()).0 << OWN_BITS | hash & ((1 << OWN_BITS) - 1);
    EntityId::new(SCHEDULE.number, Token((hash as u64) << (u64::BITS - TOKEN_BITS)), number)
}

/// The part of a schedule's state that each run changes.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The number of the timer's delivery. A timer without a next run deletes the completed schedule.
    pub timer: Option<u64>,
    /// The scheduled time of the next run.
    pub next_run_ms: Option<u64>,
    /// The scheduled time of the last run.
    pub last_run_ms: Option<u64>,
    /// The scheduled time and the [number](Run::number) of the latest run that had a timer. That run may have reached
    /// its target already, so it keeps its number if an update gives it another timer.
    pub planned: Option<(u64, u64)>,
}

/// The body of a run's message. It has a copy of the target, so that an update affects only later runs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    pub schedule_arn: String,
    /// The `aws:SourceArn` for the trust policy of the role.
    pub group_arn: String,
    pub scheduled_ms: u64,
    /// Rises with each run of the schedule. The target recognizes a repetition by it.
    pub number: u64,
    pub target: Target,
}

/// The target of a run's delivery, and also its group.
#[derive(Serialize, Deserialize)]
pub(crate) struct Address {
    /// The hash of the target's ARN, so that the runs for a failing target do not delay those for its replacement.
    pub target: u128,
    /// Set if the delivery goes to the dead-letter queue.
    pub failure: Option<Failure>,
}

impl Run {
    /// Returns the encoded [`Address`] of the run's target.
    pub fn address(&self) -> Bytes {
        encode(&Address { target: hashed_uuid(&self.target.arn).0, failure: None })
    }
}

stator_format::first_version!(1, Progress => "progress of a schedule", Run => "run", Address => "target of a run");

pub(crate) fn encode(record: &impl Record) -> Bytes {
    stator_format::encode(record, 64).into()
}

/// Returns a message with one pushed delivery.
pub(crate) fn message(body: Bytes, address: Option<Bytes>, due: DueTime) -> NewMessage {
    let delivery = NewDelivery { mode: Mode::Push, target: address.clone().unwrap_or_default(), group: address, due };
    NewMessage { body, lineage: Lineage::NONE, deduplication_id: None, origin: None, deliveries: vec![delivery] }
}

/// Returns the time by which all runs of a schedule follow their scheduled times. Being constant keeps them in order.
pub(crate) fn offset_ms(entity: EntityId, schedule: &Schedule) -> u64 {
    let window_ms = schedule.timing.window_minutes.unwrap_or(0).saturating_mul(60_000);
    ((entity.id >> TOKEN_BITS) as u32 as u64).checked_rem(window_ms).unwrap_or(0)
}

/// An entity as it was read. It may not exist.
pub(crate) struct Snapshot {
    pub entity: EntityId,
    pub schedule: Option<Schedule>,
    pub progress: Progress,
    /// The number of deliveries, including the timer.
    pub deliveries: u64,
    state_version: u64,
    first_number: u64,
}

impl Snapshot {
    /// Decodes an entity that was read with [`DEFINITION_ROW`] and [`PROGRESS_ROW`].
    pub fn new(entity: EntityId, state: Option<&EntityState>, now_ms: u64) -> Result<Snapshot, FormatError> {
        let row = |index: usize| state.and_then(|state| state.states.get(index)?.as_deref());
        let header = state.map(|state| &state.header);
        Ok(Snapshot {
            entity,
            schedule: row(0).map(decode).transpose()?,
            progress: row(1).map(decode).transpose()?.unwrap_or_default(),
            deliveries: header.map_or(0, |header| header.counts.pushed),
            state_version: header.map_or(0, |header| header.state_version),
            first_number: Commit::first_number_at(header, now_ms),
        })
    }

    /// Returns the number of runs whose scheduled time has come, but which the timer has neither sent nor stored.
    pub fn due_runs(&self, now_ms: u64) -> u64 {
        let Some((schedule, run_ms)) = self.schedule.as_ref().zip(self.progress.next_run_ms) else { return 0 };
        let runs = schedule.timing.runs().ok().filter(|_| run_ms <= now_ms);
        runs.map_or(0, |runs| 1 + runs.count(run_ms, now_ms))
    }

    /// Returns a commit that cancels the timer, and fails if the entity has changed.
    fn cancel_timer(&self) -> Commit {
        let timer = self.progress.timer.map(|number| DeliveryId { mode: Mode::Push, number });
        Commit { state_version: self.state_version, cancellations: Vec::from_iter(timer), ..Commit::default() }
    }

    /// Returns the commit that stores `progress` with a new timer for its next run, or for the schedule's completion.
    pub fn set_timer(&self, schedule: &Schedule, progress: Progress) -> Commit {
        /// The delay of the first check for completion. The schedule holds its `ClientToken`, so it must outlast the
        /// retries of CreateSchedule, which would otherwise run it again.
        const COMPLETION_DELAY: DueTime = DueTime::After(60_000);
        let due = match progress.next_run_ms {
            Some(run_ms) => Some(DueTime::At(run_ms.saturating_add(offset_ms(self.entity, schedule)))),
            None => (schedule.timing.is_enabled && schedule.is_deleted_after_completion).then_some(COMPLETION_DELAY),
        };
        let (timer, planned) = (self.first_number + 1, self.progress.planned);
        let new_run = progress.next_run_ms.filter(|run_ms| planned.is_none_or(|(planned_ms, _)| planned_ms != *run_ms));
        let planned = new_run.map(|run_ms| (run_ms, timer)).or(planned);
        let progress = Progress { timer: due.map(|_| timer), planned, ..progress };
        Commit {
            first_number: Some(self.first_number),
            states: vec![(PROGRESS_ROW, Some(encode(&progress)))],
            messages: Vec::from_iter(due.map(|due| message(Bytes::new(), None, due))),
            ..self.cancel_timer()
        }
    }

    /// Returns the commit that deletes the schedule. It removes the rows itself, so that the entity needs no trim
    /// before it can be created again, unless it has undelivered runs.
    pub fn delete(&self) -> Commit {
        Commit { states: vec![(DEFINITION_ROW, None), (PROGRESS_ROW, None)], delete: true, ..self.cancel_timer() }
    }
}
