//! Queues of accepted events in a system table. Each queue has its events in the order in which they are due.
//!
//! An event is one item. A large payload is stored in pieces beside it. To postpone an event, its item is written with
//! the new time *before* the old one is deleted. So a crash in between doubles the event, and never loses it.
//!
//! Pieces are written before the item, and deleted only when the event is finished or could not be accepted. So an item
//! whose pieces are missing is a leftover that need not run.

use crate::{
    invoke::Event,
    system_items::{SystemItems, number, text},
};
use bytes::{Bytes, BytesMut};
use stator_catalog::{Function, FunctionId, SystemTable};
use stator_cluster::{Consistency, Deadline};
use stator_environment::Environment;
use stator_expression::RangeCondition;
use stator_item::{Item, Number, TableId, Value};
use stator_lambda::LambdaError;
use stator_partition::{Refusal, items::Position};
use std::time::Duration;

/// The number of queues, which spread the work over nodes. Must not change, as events are found by the name of their queue.
const QUEUES: u64 = 16;
/// Further queues, of messages for destinations. Nodes of format 5 would run these as events, but do not read them.
const DELIVERY_QUEUES: u64 = 2;
/// Payloads up to this size are stored in the event's own item. Small, because each poll reads the items of due events.
const INLINE_BYTES_MAX: usize = 16 << 10;
const PIECE_BYTES: usize = 350_000;
/// Pieces of a payload. It has at most 1 MB, and a record for a destination is hardly larger.
const PIECES_MAX: u64 = 8;

/// The queue and the range key of an event.
pub(crate) type EventId = (u64, String);

/// The recipient of a message about a finished event.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    /// The destination or dead-letter target.
    pub arn: String,
    /// The role of the event's function, for the destination's policy.
    pub role: String,
    /// The request id of the finished event.
    pub request_id: String,
}

/// An event that waits for its function, or a message that waits for a destination of that function.
#[derive(Clone, Debug)]
pub(crate) struct Queued {
    pub function: String,
    /// `None` if a node of format 5 wrote the item. Such an event goes to the function that has the name now.
    pub function_id: Option<FunctionId>,
    pub qualifier: Option<String>,
    /// A large payload is empty until [`EventQueue::load_payload`].
    pub event: Event,
    /// Set for a message to a destination.
    pub delivery: Option<Delivery>,
    /// Milliseconds since 1970.
    pub accepted_ms: u64,
    /// How often the function has failed with it.
    pub failures: u64,
    /// How often in a row the function could not be called.
    pub throttles: u64,
    pub queue: u64,
    due_ms: u64,
    pieces: u64,
}

impl Queued {
    /// A new event, due at once.
    pub fn new(function: &Function, qualifier: Option<&str>, event: Event, now_ms: u64) -> Queued {
        Queued {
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
            pieces: 0,
        }
    }

    /// The event after its function has failed once more, due after `wait`.
    pub fn after_failure(&self, now_ms: u64, wait: Duration) -> Queued {
        Queued { failures: self.failures + 1, throttles: 0, due_ms: self.next_due_ms(now_ms, wait), ..self.clone() }
    }

    /// The event after its function could not be called once more, due after `wait`.
    pub fn after_throttle(&self, now_ms: u64, wait: Duration) -> Queued {
        Queued { throttles: self.throttles + 1, due_ms: self.next_due_ms(now_ms, wait), ..self.clone() }
    }

    /// Differs from the present due time, because the item needs a new key.
    fn next_due_ms(&self, now_ms: u64, wait: Duration) -> u64 {
        let due_ms = ms_after(now_ms, wait);
        due_ms.saturating_add(u64::from(due_ms == self.due_ms))
    }

    /// Unique among the events that this node works on.
    pub fn id(&self) -> EventId {
        (self.queue, self.place())
    }

    /// The range key. Keys sort by the time at which events are due.
    fn place(&self) -> String {
        format!("{}/{}", due_text(self.due_ms), self.event.request_id)
    }
}

fn ms_after(now_ms: u64, wait: Duration) -> u64 {
    now_ms.saturating_add(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX))
}

fn due_text(ms: u64) -> String {
    format!("{ms:015}")
}

/// Reads and writes the queues.
#[derive(Clone)]
pub(crate) struct EventQueue {
    pub items: SystemItems,
    pub environment: Environment,
}

impl EventQueue {
    /// Accepts an event: when this returns, it is durable.
    pub async fn accept(&self, mut queued: Queued, deadline: Deadline) -> Result<(), LambdaError> {
        let table = self.items.table(SystemTable::FunctionEvents, deadline).await?;
        queued.queue = self.choose(&queued);
        let payload = queued.event.payload.clone();
        queued.pieces = pieces_for(payload.len());
        for piece in 0..queued.pieces {
            let from = piece as usize * PIECE_BYTES;
            let data = payload.slice(from..payload.len().min(from + PIECE_BYTES));
            let item = Item::from([("data".to_owned(), Value::Binary(data))]);
            self.items.put(table, (&pieces_of(&queued.event.request_id), &piece_name(piece)), item, deadline).await?;
        }
        self.put(table, &queued, deadline).await?;
        Ok(())
    }

    /// Deletes the pieces of an event's payload, as far as they exist.
    pub async fn delete_pieces(&self, request_id: &str, pieces: u64, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.known(SystemTable::FunctionEvents) else { return Ok(()) };
        for piece in 0..pieces {
            self.items.delete(table, (&pieces_of(request_id), &piece_name(piece)), None, deadline).await?;
        }
        Ok(())
    }

    /// Chooses a queue that this node works on, if there is one, as it then begins with the event at once.
    fn choose(&self, queued: &Queued) -> u64 {
        let (lowest, count) = if queued.delivery.is_some() { (QUEUES, DELIVERY_QUEUES) } else { (0, QUEUES) };
        let first = self.environment.random.next_u64() % count;
        let mut all = (0..count).map(|step| lowest + (first + step) % count);
        all.find(|queue| self.leads(*queue)).unwrap_or(lowest + first)
    }

    /// Whether this node works on the queue.
    pub fn leads(&self, queue: u64) -> bool {
        let table = self.items.known(SystemTable::FunctionEvents);
        table.is_some_and(|table| self.items.tables.leads(table, SystemItems::token(&queue_name(queue))))
    }

    /// The queues that this node works on.
    pub fn led(&self) -> Vec<u64> {
        (0..QUEUES + DELIVERY_QUEUES).filter(|queue| self.leads(*queue)).collect()
    }

    /// A page of a queue's due events, and the page's end if more may follow.
    pub async fn due(
        &self,
        queue: u64,
        after: Option<Position>,
        events_max: u64,
        deadline: Deadline,
    ) -> Result<(Vec<Queued>, Option<Position>), Refusal> {
        let due = RangeCondition::Less(Value::String(due_text(self.environment.clock.wall_ms().saturating_add(1))));
        self.page(queue, (Some(due), after), events_max, deadline).await
    }

    /// The first events of a queue that are due only after more than `wait`.
    pub async fn due_after(
        &self,
        queue: u64,
        wait: Duration,
        events_max: u64,
        deadline: Deadline,
    ) -> Result<Vec<Queued>, Refusal> {
        let late = RangeCondition::Greater(Value::String(due_text(ms_after(self.environment.clock.wall_ms(), wait))));
        Ok(self.page(queue, (Some(late), None), events_max, deadline).await?.0)
    }

    async fn page(
        &self,
        queue: u64,
        range: (Option<RangeCondition>, Option<Position>),
        events_max: u64,
        deadline: Deadline,
    ) -> Result<(Vec<Queued>, Option<Position>), Refusal> {
        let Some(table) = self.items.known(SystemTable::FunctionEvents) else { return Ok((Vec::new(), None)) };
        // An eventual read on the leader itself has everything that is acknowledged, and does not wake a quiescent
        // group.
        let eventual = Consistency::Eventual;
        let page = self.items.query(table, &queue_name(queue), range, events_max, eventual, deadline).await?;
        let events: Vec<Queued> = page.items.iter().filter_map(|item| read(item, queue)).collect();
        if events.len() < page.items.len() {
            tracing::warn!(queue, "an event cannot be read and is left where it is");
        }
        Ok((events, page.stopped))
    }

    /// Reads a payload that is stored in pieces. `false` if pieces are missing: the event is already finished.
    pub async fn load_payload(&self, queued: &mut Queued, deadline: Deadline) -> Result<bool, Refusal> {
        if queued.pieces == 0 {
            return Ok(true);
        }
        let table = self.items.known(SystemTable::FunctionEvents).ok_or(Refusal::NoSuchTable)?;
        let mut payload = BytesMut::new();
        for piece in 0..queued.pieces {
            let item =
                self.items.get(table, (&pieces_of(&queued.event.request_id), &piece_name(piece)), deadline).await?;
            let Some(Value::Binary(data)) = item.as_ref().and_then(|item| item.get("data")) else { return Ok(false) };
            payload.extend_from_slice(data);
        }
        queued.event.payload = payload.freeze();
        Ok(true)
    }

    /// Replaces an event by `later`, which has another due time.
    pub async fn postpone(&self, queued: &Queued, later: &Queued, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.known(SystemTable::FunctionEvents) else { return Ok(()) };
        self.put(table, later, deadline).await?;
        self.items.delete(table, (&queue_name(queued.queue), &queued.place()), None, deadline).await.map(drop)
    }

    /// Removes an event from its queue.
    pub async fn finish(&self, queued: &Queued, deadline: Deadline) -> Result<(), Refusal> {
        let Some(table) = self.items.known(SystemTable::FunctionEvents) else { return Ok(()) };
        // The item is deleted last, because after a crash only the item leads to the pieces.
        self.delete_pieces(&queued.event.request_id, queued.pieces, deadline).await?;
        self.items.delete(table, (&queue_name(queued.queue), &queued.place()), None, deadline).await.map(drop)
    }

    async fn put(&self, table: TableId, queued: &Queued, deadline: Deadline) -> Result<(), Refusal> {
        let whole = |number: u64| Value::Number(Number::from_u64(number));
        let mut item = Item::from([
            ("function".to_owned(), Value::String(queued.function.clone())),
            ("request".to_owned(), Value::String(queued.event.request_id.clone())),
            ("trace".to_owned(), Value::String(queued.event.trace_id.clone())),
            ("due".to_owned(), whole(queued.due_ms)),
            ("accepted".to_owned(), whole(queued.accepted_ms)),
            ("failures".to_owned(), whole(queued.failures)),
            ("throttles".to_owned(), whole(queued.throttles)),
            ("pieces".to_owned(), whole(queued.pieces)),
        ]);
        let texts = [("qualifier", &queued.qualifier), ("context", &queued.event.client_context)];
        item.extend(texts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), Value::String(text.clone()?)))));
        item.extend(queued.function_id.map(|id| ("function_id".to_owned(), whole(id.0))));
        if let Some(Delivery { arn, role, request_id }) = &queued.delivery {
            let texts = [("destination", arn), ("role", role), ("source_request", request_id)];
            item.extend(texts.map(|(name, text)| (name.to_owned(), Value::String(text.clone()))));
        }
        if queued.pieces == 0 {
            item.insert("data".to_owned(), Value::Binary(queued.event.payload.clone()));
        }
        self.items.put(table, (&queue_name(queued.queue), &queued.place()), item, deadline).await
    }
}

pub(crate) fn queue_name(queue: u64) -> String {
    if queue < QUEUES { format!("queue/{queue:02}") } else { format!("delivery/{:02}", queue - QUEUES) }
}

/// The number of pieces for a payload of `bytes`; 0 if it is stored in the event's own item.
pub(crate) fn pieces_for(bytes: usize) -> u64 {
    if bytes > INLINE_BYTES_MAX { bytes.div_ceil(PIECE_BYTES) as u64 } else { 0 }
}

fn pieces_of(request_id: &str) -> String {
    format!("payload/{request_id}")
}

fn piece_name(piece: u64) -> String {
    format!("{piece:04}")
}

fn read(item: &Item, queue: u64) -> Option<Queued> {
    let own = |name: &str| text(item, name).map(str::to_owned);
    let payload = match item.get("data") {
        Some(Value::Binary(data)) => data.clone(),
        _ => Bytes::new(),
    };
    let delivery = match own("destination") {
        Some(arn) => Some(Delivery { arn, role: own("role")?, request_id: own("source_request")? }),
        None => None,
    };
    Some(Queued {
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
        pieces: number(item, "pieces")?.min(PIECES_MAX),
    })
}
