//! Queues of asynchronous events, stored in a system table. Each queue is ordered by due time.
//!
//! An event is one item, and a large payload is stored in separate chunks. To postpone an event, the item with the new
//! due time is written *before* the old one is deleted. A crash in between duplicates the event but never loses it.
//!
//! Chunks are written before the item, and deleted only when the event is finished or could not be accepted. An item
//! with missing chunks is therefore a leftover that need not run.

use crate::{control::change_error, invoke::Event};
use bytes::{Bytes, BytesMut};
use stator_catalog::SystemTable;
use stator_cluster::{Consistency, Deadline};
use stator_commands::{Refusal, items::Position};
use stator_environment::Environment;
use stator_expression::RangeCondition;
use stator_item::{Item, Number, TableId, Value};
use stator_lambda_api::LambdaError;
use stator_lambda_state::{Function, FunctionId};
use stator_system_tables::{SystemItems, number, text};
use std::time::Duration;

/// Number of event queues, which spread the work across nodes. Must not change, because stored events are found by
/// queue name.
const QUEUES: u64 = 16;
/// Number of extra queues for messages to Lambda destinations. These queues are separate because nodes of an older
/// release (cluster format version 5) would mistake such messages for events and invoke the function with them.
const DELIVERY_QUEUES: u64 = 2;
/// Maximum size of a payload that is stored in the event's own item. Kept small, because each poll reads the items of
/// due events.
const INLINE_BYTES_MAX: usize = 16 << 10;
const CHUNK_BYTES: usize = 350_000;
/// Maximum number of chunks per payload. An invocation record for a bucket can hold an event and an error of 1 MB each.
const CHUNKS_MAX: u64 = 8;
/// Maximum size in bytes of a payload that the queue can store.
pub(crate) const STORED_BYTES_MAX: usize = CHUNK_BYTES * CHUNKS_MAX as usize;

/// Identifies an event by its queue number and range key.
pub(crate) type EventId = (u64, String);

/// The Lambda destination or dead-letter target that is notified of a finished asynchronous event.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    /// The ARN of the destination or dead-letter target.
    pub arn: String,
    /// The execution role of the function version that ran. It must be allowed to write to the destination.
    pub role: String,
    /// The request id of the finished event.
    pub request_id: String,
}

/// A queue entry: an event waiting for its function, or a message waiting for one of that function's destinations.
#[derive(Clone, Debug)]
pub(crate) struct QueueEntry {
    pub function: String,
    /// The id of the target function. `None` if a node of an older release (cluster format version 5) queued the event,
    /// which then goes to the function that currently has the name.
    pub function_id: Option<FunctionId>,
    pub qualifier: Option<String>,
    /// The event. If its payload is stored in separate chunks, the payload is empty until [`EventQueue::load_payload`]
    /// is called.
    pub event: Event,
    /// The recipient, if this entry is a message for a destination.
    pub delivery: Option<Delivery>,
    /// The time at which the event was accepted, in milliseconds since 1970.
    pub accepted_ms: u64,
    /// The number of times that the function has failed on this event.
    pub failures: u64,
    /// The number of consecutive attempts in which the function could not be called.
    pub throttles: u64,
    pub queue: u64,
    due_ms: u64,
    chunks: u64,
}

impl QueueEntry {
    /// Creates a queue entry that is due immediately.
    pub fn new(function: &Function, qualifier: Option<&str>, event: Event, now_ms: u64) -> QueueEntry {
        QueueEntry {
            function: function.name.clone(),
            function_id: Some(function.id),
            qualifier: qualifier.map(str::to_owned),
            event,
            delivery: None,
            accepted_ms: now_ms,
            failures: 0,
            throttles: 0,
            queue: 0,
            due_ms: now_ms,
            chunks: 0,
        }
    }

    /// Returns a copy of the entry that counts one more function failure and is due after `wait`.
    pub fn after_failure(&self, now_ms: u64, wait: Duration) -> QueueEntry {
        QueueEntry { failures: self.failures + 1, throttles: 0, due_ms: self.next_due_ms(now_ms, wait), ..self.clone() }
    }

    /// Returns a copy of the entry that counts one more throttled attempt and is due after `wait`.
    pub fn after_throttle(&self, now_ms: u64, wait: Duration) -> QueueEntry {
        QueueEntry { throttles: self.throttles + 1, due_ms: self.next_due_ms(now_ms, wait), ..self.clone() }
    }

    /// Computes when a postponed event is due. The result always differs from the current due time, because the due
    /// time is part of the item's key and the postponed item needs a new key.
    fn next_due_ms(&self, now_ms: u64, wait: Duration) -> u64 {
        let due_ms = ms_after(now_ms, wait);
        due_ms.saturating_add(u64::from(due_ms == self.due_ms))
    }

    /// Returns an id that is unique among the events that this node processes.
    pub fn id(&self) -> EventId {
        (self.queue, self.range_key())
    }

    /// Returns the entry's range key, which sorts by due time.
    fn range_key(&self) -> String {
        format!("{}/{}", due_text(self.due_ms), self.event.request_id)
    }
}

fn ms_after(now_ms: u64, wait: Duration) -> u64 {
    now_ms.saturating_add(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX))
}

fn due_text(ms: u64) -> String {
    format!("{ms:015}")
}

/// Reads and writes the queues of asynchronous events.
#[derive(Clone)]
pub(crate) struct EventQueue {
    pub items: SystemItems,
    pub environment: Environment,
}

impl EventQueue {
    /// Stores an event in a queue. The event is durable when this returns.
    pub async fn accept(&self, mut queued: QueueEntry, deadline: Deadline) -> Result<(), LambdaError> {
        let table = self.items.table(SystemTable::FunctionEvents, deadline).await.map_err(change_error)?;
        queued.queue = self.choose(&queued);
        let payload = queued.event.payload.clone();
        queued.chunks = chunk_count(payload.len());
        for chunk in 0..queued.chunks {
            let from = chunk as usize * CHUNK_BYTES;
            let data = payload.slice(from..payload.len().min(from + CHUNK_BYTES));
            let item = Item::from([("data".to_owned(), Value::Binary(data))]);
            self.items
                .put(table, (&chunks_hash_key(&queued.event.request_id), &chunk_name(chunk)), item, deadline)
                .await?;
        }
        self.put(table, &queued, deadline).await?;
        Ok(())
    }

    /// Deletes any stored chunks of an event's payload.
    pub async fn delete_chunks(&self, request_id: &str, chunks: u64, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.existing_table(SystemTable::FunctionEvents) else { return Ok(()) };
        for chunk in 0..chunks {
            self.items.delete(table, (&chunks_hash_key(request_id), &chunk_name(chunk)), None, deadline).await?;
        }
        Ok(())
    }

    /// Chooses a queue for a new entry. Prefers a queue whose partition this node leads, so that processing can start
    /// immediately.
    fn choose(&self, queued: &QueueEntry) -> u64 {
        let (lowest, count) = if queued.delivery.is_some() { (QUEUES, DELIVERY_QUEUES) } else { (0, QUEUES) };
        let first = self.environment.random.next_u64() % count;
        let mut all = (0..count).map(|step| lowest + (first + step) % count);
        all.find(|queue| self.leads(*queue)).unwrap_or(lowest + first)
    }

    /// Returns whether this node leads the queue's partition and therefore processes its events.
    pub fn leads(&self, queue: u64) -> bool {
        let table = self.items.existing_table(SystemTable::FunctionEvents);
        table.is_some_and(|table| self.items.tables.leads(table, SystemItems::token(&queue_name(queue))))
    }

    /// Returns the event queues whose partitions this node leads.
    pub fn led_queues(&self) -> Vec<u64> {
        (0..QUEUES + DELIVERY_QUEUES).filter(|queue| self.leads(*queue)).collect()
    }

    /// Returns a page of a queue's due events, and the page's end position if more may follow.
    pub async fn due(
        &self,
        queue: u64,
        after: Option<Position>,
        events_max: u64,
        deadline: Deadline,
    ) -> Result<(Vec<QueueEntry>, Option<Position>), Refusal> {
        let due = RangeCondition::Less(Value::String(due_text(self.environment.clock.wall_ms().saturating_add(1))));
        self.page(queue, (Some(due), after), events_max, deadline).await
    }

    /// Returns the first events of a queue that are due more than `wait` from now.
    pub async fn due_after(
        &self,
        queue: u64,
        wait: Duration,
        events_max: u64,
        deadline: Deadline,
    ) -> Result<Vec<QueueEntry>, Refusal> {
        let late = RangeCondition::Greater(Value::String(due_text(ms_after(self.environment.clock.wall_ms(), wait))));
        Ok(self.page(queue, (Some(late), None), events_max, deadline).await?.0)
    }

    async fn page(
        &self,
        queue: u64,
        range: (Option<RangeCondition>, Option<Position>),
        events_max: u64,
        deadline: Deadline,
    ) -> Result<(Vec<QueueEntry>, Option<Position>), Refusal> {
        let Some(table) = self.items.existing_table(SystemTable::FunctionEvents) else { return Ok((Vec::new(), None)) };
        // An eventually consistent read on the leader sees all acknowledged writes and does not wake a quiescent Raft
        // group.
        let eventual = Consistency::Eventual;
        let page = self.items.query(table, &queue_name(queue), range, events_max, eventual, deadline).await?;
        let events: Vec<QueueEntry> = page.items.iter().filter_map(|item| read(item, queue)).collect();
        if events.len() < page.items.len() {
            tracing::warn!(queue, "cannot decode a queued event; it stays in the queue");
        }
        Ok((events, page.stopped))
    }

    /// Loads a payload that is stored in chunks. Returns `false` if chunks are missing, which means that the event has
    /// already finished.
    pub async fn load_payload(&self, queued: &mut QueueEntry, deadline: Deadline) -> Result<bool, Refusal> {
        if queued.chunks == 0 {
            return Ok(true);
        }
        let table = self.items.existing_table(SystemTable::FunctionEvents).ok_or(Refusal::NoSuchTable)?;
        let mut payload = BytesMut::new();
        for chunk in 0..queued.chunks {
            let item = self
                .items
                .get(table, (&chunks_hash_key(&queued.event.request_id), &chunk_name(chunk)), deadline)
                .await?;
            let Some(Value::Binary(data)) = item.as_ref().and_then(|item| item.get("data")) else { return Ok(false) };
            payload.extend_from_slice(data);
        }
        queued.event.payload = payload.freeze();
        Ok(true)
    }

    /// Replaces a queue entry with `later`, which has a different due time.
    pub async fn postpone(&self, queued: &QueueEntry, later: &QueueEntry, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.existing_table(SystemTable::FunctionEvents) else { return Ok(()) };
        self.put(table, later, deadline).await?;
        self.items.delete(table, (&queue_name(queued.queue), &queued.range_key()), None, deadline).await.map(drop)
    }

    /// Removes an event from its queue.
    pub async fn finish(&self, queued: &QueueEntry, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.existing_table(SystemTable::FunctionEvents) else { return Ok(()) };
        // Delete the event's item last, because after a crash the payload chunks can be found only through that item.
        self.delete_chunks(&queued.event.request_id, queued.chunks, deadline).await?;
        self.items.delete(table, (&queue_name(queued.queue), &queued.range_key()), None, deadline).await.map(drop)
    }

    async fn put(&self, table: TableId, queued: &QueueEntry, deadline: Deadline) -> Result<(), Refusal> {
        let number_value = |number: u64| Value::Number(Number::from_u64(number));
        let mut item = Item::from([
            ("function".to_owned(), Value::String(queued.function.clone())),
            ("request".to_owned(), Value::String(queued.event.request_id.clone())),
            ("trace".to_owned(), Value::String(queued.event.trace_id.clone())),
            ("due".to_owned(), number_value(queued.due_ms)),
            ("accepted".to_owned(), number_value(queued.accepted_ms)),
            ("failures".to_owned(), number_value(queued.failures)),
            ("throttles".to_owned(), number_value(queued.throttles)),
            ("pieces".to_owned(), number_value(queued.chunks)),
        ]);
        let texts = [("qualifier", &queued.qualifier), ("context", &queued.event.client_context)];
        item.extend(texts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), Value::String(text.clone()?)))));
        item.extend(queued.function_id.map(|id| ("function_id".to_owned(), number_value(id.0))));
        if let Some(Delivery { arn, role, request_id }) = &queued.delivery {
            let texts = [("destination", arn), ("role", role), ("source_request", request_id)];
            item.extend(texts.map(|(name, text)| (name.to_owned(), Value::String(text.clone()))));
        }
        if queued.chunks == 0 {
            item.insert("data".to_owned(), Value::Binary(queued.event.payload.clone()));
        }
        self.items.put(table, (&queue_name(queued.queue), &queued.range_key()), item, deadline).await
    }
}

pub(crate) fn queue_name(queue: u64) -> String {
    if queue < QUEUES { format!("queue/{queue:02}") } else { format!("delivery/{:02}", queue - QUEUES) }
}

/// Returns the number of chunks for a payload of size `bytes`, or 0 if the payload is stored in the event's own item.
pub(crate) fn chunk_count(bytes: usize) -> u64 {
    if bytes > INLINE_BYTES_MAX { bytes.div_ceil(CHUNK_BYTES) as u64 } else { 0 }
}

fn chunks_hash_key(request_id: &str) -> String {
    format!("payload/{request_id}")
}

fn chunk_name(chunk: u64) -> String {
    format!("{chunk:04}")
}

fn read(item: &Item, queue: u64) -> Option<QueueEntry> {
    let own = |name: &str| text(item, name).map(str::to_owned);
    let payload = match item.get("data") {
        Some(Value::Binary(data)) => data.clone(),
        _ => Bytes::new(),
    };
    let delivery = match own("destination") {
        Some(arn) => Some(Delivery { arn, role: own("role")?, request_id: own("source_request")? }),
        None => None,
    };
    Some(QueueEntry {
        function: own("function")?,
        function_id: number(item, "function_id").map(FunctionId),
        qualifier: own("qualifier"),
        event: Event { request_id: own("request")?, payload, trace_id: own("trace")?, client_context: own("context") },
        delivery,
        accepted_ms: number(item, "accepted")?,
        failures: number(item, "failures")?,
        throttles: number(item, "throttles")?,
        queue,
        due_ms: number(item, "due")?,
        chunks: number(item, "pieces")?.min(CHUNKS_MAX),
    })
}
