//! Redrives, which the API calls message move tasks.
//!
//! The tasks of a queue are one state row in a second entity, which has one timer while a task is active. At each tick,
//! the task receives messages and redirects them to their destination, so the [forwarder](crate::forwarder) moves them.
//! If its node dies in between, the messages reappear and a later tick takes them. Only the count can be too low.

use crate::handler::action;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_iam::StoredCaller;
use stator_item::{Lineage, Token};
use stator_messages::{
    Action, BATCH_MAX, Commit, DueTime, EntityId, Mode, NewDelivery, NewMessage, Priority, Refusal, Settings,
    Settlement, Stored,
};
use stator_messaging::{Batch, Definition, EntityHandler, Kind, Messages, MessagesError, ReceiveOptions, Targets};
use stator_sqs_model::{
    api::{Operation, message::Content},
    state::{QUEUE_KIND, Queue, Queues, Route},
};
use std::{collections::BTreeMap, time::Duration};

const TASKS_KIND: u8 = 4;
const STATE_NAME: Bytes = Bytes::from_static(b"tasks");
const SETTINGS: Settings =
    Settings { version: 1, retention_ms: 0, bytes_max: 4 << 20, delay_max_ms: PAUSE_MAX_MS, dead_letter: None };
/// The number of tasks that a queue remembers.
pub(crate) const TASKS_MAX: usize = 10;
/// The operations that a task performs on its source.
pub(crate) const SOURCE_OPERATIONS: [Operation; 3] =
    [Operation::ReceiveMessage, Operation::DeleteMessage, Operation::GetQueueAttributes];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a tick hides the messages that it is about to redirect.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(15);
/// A task waits this long for messages that are in flight, which includes those of a tick whose node has died.
const IDLE_MAX_MS: u64 = 45_000;
const PAUSE_MIN_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 5_000;
/// The most attempts of a commit that conflicts with others.
pub(crate) const COMMIT_ATTEMPTS_MAX: usize = 8;

/// A message move task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MoveTask {
    pub id: u128,
    pub status: Status,
    /// The name of the destination, or `None` if each message returns to its source.
    pub destination: Option<String>,
    /// The task's creator, whose current permissions each tick needs. `None` if authentication was disabled, or the
    /// task has ended.
    pub caller: Option<StoredCaller>,
    /// The entities of the queues to which the creator was allowed to send messages at the start.
    pub allowed: Vec<EntityId>,
    /// `MaxNumberOfMessagesPerSecond`.
    pub rate: Option<u64>,
    /// The number of messages at the start. The task moves no more, or messages that fail again would never end it.
    pub total: u64,
    pub moved: u64,
    pub started_ms: u64,
    /// The time of the last tick that moved a message.
    pub progress_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Status {
    Running,
    Cancelling,
    Cancelled,
    Completed,
    /// Holds the `FailureReason`.
    Failed(String),
}

impl Status {
    pub fn is_active(&self) -> bool {
        matches!(self, Status::Running | Status::Cancelling)
    }
}

/// The tasks of a queue, newest first. Only the first can be active.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MoveTasks {
    pub all: Vec<MoveTask>,
    /// The state version at which the tasks were read.
    #[serde(skip)]
    version: u64,
}

stator_format::first_version!(1, MoveTasks => "message move tasks");

/// Returns the entity of a queue's tasks.
pub(crate) fn tasks_entity(queue: EntityId) -> EntityId {
    EntityId::new(TASKS_KIND, Token(!queue.token.0), queue.id)
}

fn queue_entity(tasks: EntityId) -> EntityId {
    EntityId::new(QUEUE_KIND, Token(!tasks.token.0), tasks.id)
}

impl MoveTasks {
    pub async fn read(messages: &Messages, queue: &Queue, by: Deadline) -> Result<MoveTasks, MessagesError> {
        let Some(state) = messages.read(tasks_entity(queue.entity), vec![STATE_NAME], by).await? else {
            return Ok(MoveTasks::default());
        };
        let stored = state.states.first().and_then(Option::as_deref).map(stator_format::decode::<MoveTasks>);
        let stored = stored.transpose().map_err(|error| Refusal::Invalid(error.to_string()))?;
        Ok(MoveTasks { version: state.header.state_version, ..stored.unwrap_or_default() })
    }

    /// Subtracts messages that have returned to `queue` from the count of their task. That is the newest task that has
    /// moved any, because a task redirects nothing while earlier messages wait for their destination.
    pub async fn subtract_returned(messages: &Messages, queue: &Queue, count: u64) -> Result<(), MessagesError> {
        let by = messages.deadline(REQUEST_TIMEOUT);
        for _ in 0..COMMIT_ATTEMPTS_MAX {
            let mut tasks = MoveTasks::read(messages, queue, by).await?;
            let Some(task) = tasks.all.iter_mut().find(|task| task.moved > 0) else { return Ok(()) };
            task.moved = task.moved.saturating_sub(count);
            if tasks.commit(messages, queue, (Vec::new(), None), by).await? {
                return Ok(());
            }
        }
        Err(Refusal::Conflict.into())
    }

    /// Stores the tasks together with the settlement of the last timer and the delay of the next. Returns `false` if
    /// the tasks have changed since they were read, or the timer was claimed again.
    pub async fn commit(
        &self,
        messages: &Messages,
        queue: &Queue,
        (settlements, timer_ms): (Vec<Settlement>, Option<u64>),
        by: Deadline,
    ) -> Result<bool, MessagesError> {
        let timer = |delay_ms| {
            let delivery =
                NewDelivery { mode: Mode::Push, target: Bytes::new(), group: None, due: DueTime::After(delay_ms) };
            NewMessage {
                body: Bytes::new(),
                lineage: Lineage::NONE,
                deduplication_id: None,
                origin: None,
                deliveries: vec![delivery],
            }
        };
        let commit = Commit {
            create: Some(SETTINGS),
            state_version: self.version,
            states: vec![(STATE_NAME, Some(stator_format::encode(self, 256).into()))],
            settlements,
            messages: timer_ms.map(timer).into_iter().collect(),
            // A redrive must work while the nodes are full, because it lets consumers drain a dead-letter queue.
            priority: Priority::Exempt,
            ..Commit::default()
        };
        match messages.commit(tasks_entity(queue.entity), commit, by).await {
            Err(MessagesError::Refused(Refusal::Conflict)) => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }
}

/// The result of a tick.
enum Step {
    /// The tick moved this many messages.
    Moved(u64),
    Wait,
    /// The tick moved this many messages, and the task ends with this status.
    End(u64, Status),
}

/// The handler of the entities of tasks.
pub(crate) struct MoveTaskRunner(pub Messages);

impl EntityHandler for MoveTaskRunner {
    fn kind(&self) -> Kind {
        Kind {
            number: TASKS_KIND,
            name: "redrive",
            is_in_catalog: true,
            concurrency: 4,
            batch_count_max: 1,
            batch_bytes_max: 0,
        }
    }

    fn definition(&self, catalog: &Catalog, entity: EntityId) -> Option<Definition> {
        let queue = catalog.section::<Queues>().with_entity(queue_entity(entity))?;
        Some(Definition { name: queue.name.clone(), settings: SETTINGS })
    }

    fn push<'a>(&'a self, batch: &'a Batch, _: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            // Use the leader's catalog, because a queue that is missing from it ends the task.
            let Some(catalog) = self.0.tables.fresh(self.deadline()).await else { return batch.retry_all() };
            let Some(source) = catalog.section::<Queues>().with_entity(queue_entity(batch.entity)) else {
                return batch.settle_all(&Action::Delete);
            };
            self.tick(batch, &catalog, source).await.unwrap_or_else(|error| {
                tracing::warn!(queue = source.name, %error, "a redrive is interrupted; will retry");
                batch.retry_all()
            })
        })
    }
}

impl MoveTaskRunner {
    fn deadline(&self) -> Deadline {
        self.0.deadline(REQUEST_TIMEOUT)
    }

    async fn tick(&self, timer: &Batch, catalog: &Catalog, source: &Queue) -> Result<Vec<Settlement>, MessagesError> {
        let mut tasks = MoveTasks::read(&self.0, source, self.deadline()).await?;
        let Some(task) = tasks.all.first().filter(|task| task.status.is_active()) else {
            return Ok(timer.settle_all(&Action::Delete));
        };
        let step = self.step(catalog, source, task).await?;
        for _ in 0..COMMIT_ATTEMPTS_MAX {
            let Some(task) = tasks.all.first_mut() else { break };
            let next_ms = task.advance(&step, self.0.environment.clock.wall_ms());
            let (status, moved) = (task.status.clone(), task.moved);
            if tasks.commit(&self.0, source, (timer.settle_all(&Action::Delete), next_ms), self.deadline()).await? {
                if !status.is_active() {
                    tracing::info!(queue = source.name, ?status, moved, "a redrive has ended");
                }
                return Ok(Vec::new());
            }
            tasks = MoveTasks::read(&self.0, source, self.deadline()).await?;
        }
        Ok(timer.retry_all())
    }

    async fn step(&self, catalog: &Catalog, source: &Queue, task: &MoveTask) -> Result<Step, MessagesError> {
        if task.status == Status::Cancelling {
            return Ok(Step::End(0, Status::Cancelled));
        }
        let now_ms = self.0.environment.clock.wall_ms();
        if let Err(denial) = task.authorize(catalog, &SOURCE_OPERATIONS, source, now_ms) {
            return Ok(Step::End(0, Status::Failed(denial)));
        }
        // Wait until the earlier messages have arrived, so that a full destination leaves the others in the source.
        let state = self.0.read(source.entity, Vec::new(), self.deadline()).await?;
        let counts = state.map(|state| state.header.counts).unwrap_or_default();
        if counts.pushed > 0 {
            return Ok(Step::Wait);
        }
        let count_max = task.total.saturating_sub(task.moved).min(task.rate.unwrap_or(BATCH_MAX as u64)) as u32;
        if count_max == 0 || counts.pulled == counts.purged {
            return Ok(Step::End(0, Status::Completed));
        }
        let (visibility_timeout, wait, request_timeout) = (VISIBILITY_TIMEOUT, Duration::ZERO, REQUEST_TIMEOUT);
        let options = ReceiveOptions { count_max, bytes_max: 2 << 20, visibility_timeout, wait, request_timeout };
        let received = self.0.receive(source.entity, options).await?;
        if received.is_empty() {
            let is_idle = self.0.age_ms().saturating_sub(task.progress_ms) > IDLE_MAX_MS;
            let reason = "The remaining messages are in flight or delayed. Start a new task when they are visible.";
            return Ok(if is_idle { Step::End(0, Status::Failed(reason.to_owned())) } else { Step::Wait });
        }
        // Release all messages from the first failure on, so that a FIFO queue keeps its order.
        let (mut settlements, mut failure, mut redirected) = (Vec::new(), None, 0);
        let mut routes = BTreeMap::new();
        let mut route = |stored: &Stored| {
            let source = || Some(Content::decode(&stored.message.body).ok()?.dead_letter?.source);
            let destination = task.destination.clone().or_else(source).ok_or("CouldNotDetermineMessageSource")?;
            routes.entry(destination).or_insert_with_key(|name| task.route(catalog, name, now_ms)).clone()
        };
        for stored in &received {
            let action = match failure.take().map_or_else(|| route(stored), Err) {
                Ok(route) => {
                    redirected += 1;
                    Action::Redirect(route.encode().into())
                }
                Err(reason) => {
                    failure = Some(reason);
                    Action::Reschedule(DueTime::After(0))
                }
            };
            settlements.push(Settlement { receipt: stored.receipt(), action });
        }
        let valid = self.0.settle(source.entity, settlements, self.deadline()).await?;
        let moved = valid.into_iter().take(redirected).filter(|is_valid| *is_valid).count() as u64;
        Ok(failure.map_or(Step::Moved(moved), |reason| Step::End(moved, Status::Failed(reason))))
    }
}

impl MoveTask {
    /// Decides operations on a queue for the task's creator. The error is the task's `FailureReason`.
    fn authorize(&self, catalog: &Catalog, operations: &[Operation], queue: &Queue, now_ms: u64) -> Result<(), String> {
        let Some(caller) = &self.caller else { return Ok(()) };
        let actions = Vec::from_iter(operations.iter().copied().map(action));
        let decision = caller.authorize(catalog, &actions, queue, now_ms);
        decision.map_err(|denial| format!("AccessDenied: {denial}"))
    }

    /// Returns the route to a queue, or the task's `FailureReason`.
    fn route(&self, catalog: &Catalog, destination: &str, now_ms: u64) -> Result<Route, String> {
        match catalog.section::<Queues>().get(destination) {
            Some(queue) if self.allowed.contains(&queue.entity) => {
                self.authorize(catalog, &[Operation::SendMessage], queue, now_ms)?;
                Ok(Route { destination: destination.to_owned(), dead_letter: None, entity: Some(queue.entity) })
            }
            Some(_) => Err(format!(
                "The task may not send to {destination}. Start a new one with that queue as its DestinationArn."
            )),
            None => Err("AWS.SimpleQueueService.NonExistentQueue".to_owned()),
        }
    }

    /// Records a step, and returns the delay of the next one unless the task has ended.
    fn advance(&mut self, step: &Step, now_ms: u64) -> Option<u64> {
        match step {
            Step::Moved(count) => {
                (self.moved, self.progress_ms) = (self.moved + count, now_ms);
                Some(self.rate.map_or(0, |rate| count * 1_000 / rate.max(1)).max(PAUSE_MIN_MS))
            }
            Step::Wait => Some((now_ms.saturating_sub(self.progress_ms) / 4).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS)),
            Step::End(count, status) => {
                (self.moved, self.status) = (self.moved + count, status.clone());
                (self.caller, self.allowed) = (None, Vec::new());
                None
            }
        }
    }
}
