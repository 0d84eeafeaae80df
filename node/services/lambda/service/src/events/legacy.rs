//! The system table in which events wait while the cluster's format is below [`MESSAGES_FORMAT`]. The leader of a
//! queue's partition runs its events until the cluster has that format, and from then on moves them to their functions'
//! entities. It keeps looking, because a node with a stale catalog may still add one.
//!
//! Delete this module and the table once no supported release has a lower format.
//!
//! An event is one item, whose range key starts with its due time. A large payload is stored in chunks, which are
//! written before the item and deleted before it. So an item with missing chunks is a copy of a finished event.

use super::{
    Attempts, Delivery, EventProcessor, QueuedEvent, Retry, STEP_TIMEOUT, WhenFull,
    entities::{self, Placement},
};
use crate::{Functions, control::change_error, destinations::Destinations, invoke::Event};
use bytes::BytesMut;
use stator_catalog::{MESSAGES_FORMAT, SystemTable};
use stator_cluster::{Consistency, Deadline};
use stator_commands::Refusal;
use stator_environment::InFlight;
use stator_expression::RangeCondition;
use stator_item::{Item, Number, TableId, Value};
use stator_lambda_api::LambdaError;
use stator_lambda_state::{FunctionId, LambdaCatalog};
use stator_system_tables::{SystemItems, number, text};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const EVENT_QUEUES: u64 = 16;
/// The number of queues for messages to destinations.
const DELIVERY_QUEUES: u64 = 2;
/// The most bytes of a payload in the event's own item.
const INLINE_BYTES_MAX: usize = 16 << 10;
const CHUNK_BYTES: usize = 350_000;
const CHUNKS_MAX: u64 = 8;
/// The most events that a node runs or moves at a time, and that it reads from a queue in one poll.
const EVENTS_MAX: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between the passes over all queues that move events.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

fn queue_name(queue: u64) -> String {
    if queue < EVENT_QUEUES { format!("queue/{queue:02}") } else { format!("delivery/{:02}", queue - EVENT_QUEUES) }
}

fn chunk_key(request_id: &str, chunk: u64) -> (String, String) {
    (format!("payload/{request_id}"), format!("{chunk:04}"))
}

fn number_value(number: u64) -> Value {
    Value::Number(Number::from_u64(number))
}

/// Stores a new event or message, which is due at once.
pub(crate) async fn store(functions: &Functions, queued: &QueuedEvent, by: Deadline) -> Result<(), LambdaError> {
    let (items, Event { request_id, payload, trace_id, client_context }) = (&functions.code.items, &queued.event);
    let table = items.table(SystemTable::FunctionEvents, by).await.map_err(change_error)?;
    let (mut item, mut chunks) = (Item::new(), 0);
    if payload.len() <= INLINE_BYTES_MAX {
        item.insert("data".to_owned(), Value::Binary(payload.clone()));
    } else {
        for data in payload.chunks(CHUNK_BYTES) {
            let (key, data) = (chunk_key(request_id, chunks), Value::Binary(payload.slice_ref(data)));
            items.put(table, (&key.0, &key.1), Item::from([("data".to_owned(), data)]), by).await?;
            chunks += 1;
        }
    }
    let delivery = queued.delivery.as_ref();
    let texts = [
        ("function", Some(&queued.function)),
        ("request", Some(request_id)),
        ("trace", Some(trace_id)),
        ("qualifier", queued.qualifier.as_ref()),
        ("context", client_context.as_ref()),
        ("destination", delivery.map(|delivery| &delivery.arn)),
        ("role", delivery.map(|delivery| &delivery.role)),
        ("source_request", delivery.map(|delivery| &delivery.request_id)),
    ];
    item.extend(texts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), Value::String(text?.clone())))));
    let numbers = [("function_id", queued.function_id.0), ("accepted", queued.accepted_ms), ("pieces", chunks)];
    item.extend(numbers.map(|(name, number)| (name.to_owned(), number_value(number))));
    let random = functions.environment.random.next_u64();
    let queue = if delivery.is_some() { EVENT_QUEUES + random % DELIVERY_QUEUES } else { random % EVENT_QUEUES };
    let queue = Queue { functions, table, name: queue_name(queue) };
    Ok(queue.put(item, (queued.accepted_ms, Attempts::default()), by).await?)
}

/// Runs or moves the events in the queues whose partitions this node leads, until the node stops.
pub(crate) async fn run(functions: Arc<Functions>) {
    let (items, in_flight, mut polls) = (&functions.code.items, InFlight::new(EVENTS_MAX), 0);
    // The last range key of each queue in this pass, so that items that cannot move yet do not hold up later ones.
    let mut cursors = BTreeMap::<String, String>::new();
    loop {
        let is_moving = functions.tables.catalog().format() >= MESSAGES_FORMAT;
        let (table, mut is_idle) = (items.existing_table(SystemTable::FunctionEvents), is_moving);
        polls += 1;
        // Rotate the order, because the first queue gets the free slots.
        let count = EVENT_QUEUES + DELIVERY_QUEUES;
        for name in (polls..polls + count).map(|queue| queue_name(queue % count)) {
            let Some(table) = table.filter(|table| functions.tables.leads(*table, SystemItems::token(&name))) else {
                continue;
            };
            let after_now = Value::String(format!("{:015}", functions.environment.clock.wall_ms() + 1));
            let after_cursor = cursors.get(&name).map(|key| RangeCondition::Greater(Value::String(key.clone())));
            let range = (if is_moving { after_cursor } else { Some(RangeCondition::Less(after_now)) }, None);
            // An eventually consistent read does not wake a quiescent Raft group.
            let (limit, deadline) = (EVENTS_MAX as u64, functions.deadline(STEP_TIMEOUT));
            let Ok(page) = items.query(table, &name, range, limit, Consistency::Eventual, deadline).await else {
                continue;
            };
            for key in page.items.iter().filter_map(|item| text(item, SystemTable::RANGE)) {
                is_idle = false;
                if in_flight.is_full() {
                    break;
                }
                if is_moving {
                    cursors.insert(name.clone(), key.to_owned());
                }
                let (owner, name, range) = (functions.clone(), name.clone(), key.to_owned());
                let task = async move {
                    if let Err(error) = (Queue { functions: &owner, table, name }).handle(&range).await {
                        tracing::warn!(%error, "cannot process an event from before the upgrade; will retry");
                        if !is_moving {
                            owner.environment.sleep(IDLE_POLL_INTERVAL).await;
                        }
                    }
                };
                in_flight.spawn(&*functions.environment.tasks, "function event", key.to_owned(), task);
            }
        }
        if is_idle {
            cursors.clear();
        }
        functions.environment.sleep(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

struct Queue<'a> {
    functions: &'a Functions,
    table: TableId,
    name: String,
}

impl Queue<'_> {
    /// Runs or moves the event with this range key, and then removes its item.
    async fn handle(&self, range: &str) -> Result<(), LambdaError> {
        let (functions, items) = (self.functions, &self.functions.code.items);
        let deadline = || functions.deadline(STEP_TIMEOUT);
        // Read the item again, because an earlier task may have finished it since the poll.
        let Some(item) = items.get(self.table, (&self.name, range), deadline()).await? else { return Ok(()) };
        let undecodable = || LambdaError::Service(format!("The item {range} in {} cannot be decoded.", self.name));
        let (mut queued, attempts, due_ms) = self.decode(&item).ok_or_else(undecodable)?;
        let chunks = 0..number(&item, "pieces").unwrap_or(0).min(CHUNKS_MAX);
        let chunks: Vec<_> = chunks.map(|chunk| chunk_key(&queued.event.request_id, chunk)).collect();
        let mut retry = None;
        if self.load_chunks(&chunks, &mut queued.event).await? {
            if functions.tables.catalog().format() >= MESSAGES_FORMAT {
                move_event(functions, &queued, attempts, due_ms).await?;
            } else {
                retry = EventProcessor { functions, targets: None }.process(&queued, attempts).await;
            }
        }
        if let Some(Retry(delay, attempts)) = retry {
            // Write the new item first, so that a crash repeats the event instead of losing it. It needs another key.
            let next_ms = functions.environment.clock.wall_ms().saturating_add(delay.as_millis() as u64);
            self.put(item, (next_ms + u64::from(next_ms == due_ms), attempts), deadline()).await?;
        } else {
            for key in &chunks {
                items.delete(self.table, (&key.0, &key.1), None, deadline()).await?;
            }
        }
        items.delete(self.table, (&self.name, range), None, deadline()).await?;
        Ok(())
    }

    async fn put(&self, mut item: Item, (due_ms, attempts): (u64, Attempts), by: Deadline) -> Result<(), Refusal> {
        let numbers = [("due", due_ms), ("failures", attempts.failures), ("throttles", attempts.throttles)];
        item.extend(numbers.map(|(name, number)| (name.to_owned(), number_value(number))));
        let range = format!("{due_ms:015}/{}", text(&item, "request").unwrap_or_default());
        self.functions.code.items.put(self.table, (&self.name, &range), item, by).await
    }

    /// Appends the chunks to the event's payload. Returns `false` if one is missing.
    async fn load_chunks(&self, keys: &[(String, String)], event: &mut Event) -> Result<bool, Refusal> {
        let (mut payload, deadline) = (BytesMut::from(&event.payload[..]), self.functions.deadline(STEP_TIMEOUT));
        for key in keys {
            let chunk = self.functions.code.items.get(self.table, (&key.0, &key.1), deadline).await?;
            let Some(Value::Binary(data)) = chunk.as_ref().and_then(|chunk| chunk.get("data")) else {
                return Ok(false);
            };
            payload.extend_from_slice(data);
        }
        event.payload = payload.freeze();
        Ok(true)
    }

    /// Returns an item's event without its chunks, its attempts and its due time.
    fn decode(&self, item: &Item) -> Option<(QueuedEvent, Attempts, u64)> {
        let own = |name: &str| text(item, name).map(str::to_owned);
        let payload = if let Some(Value::Binary(data)) = item.get("data") { data.clone() } else { Default::default() };
        let delivery = match own("destination") {
            Some(arn) => Some(Delivery { arn, role: own("role")?, request_id: own("source_request")?, error: None }),
            None => None,
        };
        // An event of cluster format 5 has no function id, and goes to the function that now has the name.
        let function = own("function")?;
        let by_name = || self.functions.tables.catalog().functions().get(&function).map(|function| function.id);
        let queued = QueuedEvent {
            function_id: number(item, "function_id").map(FunctionId).or_else(by_name).unwrap_or_default(),
            function,
            qualifier: own("qualifier"),
            event: Event {
                request_id: own("request")?,
                payload,
                trace_id: own("trace")?,
                client_context: own("context"),
            },
            accepted_ms: number(item, "accepted")?,
            delivery,
        };
        let attempts = Attempts { failures: number(item, "failures")?, throttles: number(item, "throttles")? };
        Some((queued, attempts, number(item, "due")?))
    }
}

/// Stores an event in its function's entity. A repetition within five minutes is dropped. Fails if the entity is full.
async fn move_event(
    functions: &Functions,
    queued: &QueuedEvent,
    attempts: Attempts,
    due_ms: u64,
) -> Result<(), LambdaError> {
    let (id, mut message) = (&queued.event.request_id, entities::new_message(queued, attempts, due_ms));
    message.deduplication_id = Some(id.clone().into());
    let new = (Placement::ByKey(id.as_bytes()), message);
    match super::append(functions, queued, new, WhenFull::Fail, functions.deadline(STEP_TIMEOUT)).await {
        Err(LambdaError::Refused(_)) => {
            Destinations::report_discard(functions, queued, "FunctionDeleted", false);
            Ok(())
        }
        outcome => outcome,
    }
}
