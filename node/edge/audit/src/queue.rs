//! Events on their way from requests to the thread that writes them.

use crate::{
    chain::SealKey,
    event::{Event, Identity},
    settings::Settings,
    writer::Writer,
};
use parking_lot::{Condvar, Mutex};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use serde_json::{Value, json};
use stator_environment::{Environment, Register};
use std::{
    collections::{BTreeMap, VecDeque},
    io, mem,
    sync::Arc,
    thread,
    time::Duration,
};

/// With so much in the queue the log is behind: only management is taken, or where it is required, requests wait.
const BEHIND_BYTES: usize = 4 << 20;
/// The rest is for management, and for requests that were under way.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// So often strangers' refusals are recorded for each reason.
const STRANGERS_EVERY: Duration = Duration::from_secs(1);
/// How long a node's stop waits for the disk.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// The audit log of a running node.
pub struct Audit {
    pub settings: Settings,
    pub(crate) environment: Environment,
    pub(crate) queue: Mutex<Queue>,
    pub(crate) changed: Condvar,
    pub(crate) written: Counter,
    dropped: Counter,
    /// By the name of the error, of which there are few: when the next one is recorded, and how many were not.
    strangers: Mutex<BTreeMap<Option<String>, (Duration, u64)>>,
}

#[derive(Default)]
pub(crate) struct Queue {
    pub events: VecDeque<String>,
    /// Of these, and of those that the writer has taken and not written.
    pub bytes: usize,
    /// Since the log last said so.
    pub dropped: u64,
    pub is_failing: bool,
    pub is_closing: bool,
    pub is_closed: bool,
}

impl Audit {
    pub fn start(
        settings: Settings,
        key: SealKey,
        environment: Environment,
        registry: &mut Registry,
    ) -> io::Result<Arc<Audit>> {
        let registry = registry.sub_registry_with_prefix("stator_audit");
        let chosen = json!({ "reads": settings.reads, "writes": settings.writes, "required": settings.is_required });
        let audit = Arc::new(Audit {
            settings,
            environment,
            queue: Mutex::default(),
            changed: Condvar::new(),
            written: registry.metric("events", "Events written to the audit log"),
            dropped: registry.metric("events_dropped", "Events that found no room, as the audit log was behind"),
            strangers: Mutex::default(),
        });
        audit.record(Event::own("StartLogging", chosen));
        let writer = Writer::new(audit.clone(), key);
        thread::Builder::new().name("audit".to_owned()).spawn(move || writer.run())?;
        Ok(audit)
    }

    /// Never waits.
    pub fn record(&self, event: Event) {
        let Some(left_out) = self.turn(&event) else { return };
        let yields = event.writes_items.is_some() && !self.settings.is_required;
        let event = event.json(left_out, &self.settings, &self.environment);
        let mut queue = self.queue.lock();
        if queue.bytes >= if yields { BEHIND_BYTES } else { QUEUE_BYTES_MAX } {
            queue.dropped += 1;
            self.dropped.inc();
            return;
        }
        queue.bytes += event.len();
        queue.events.push_back(event);
        self.changed.notify_all();
    }

    /// How many like it were left out; `None`: it is left out itself, as strangers must not fill the disk.
    fn turn(&self, event: &Event) -> Option<u64> {
        if !matches!(event.identity, Identity::Stranger(_)) {
            return Some(0);
        }
        let (now, mut strangers) = (self.environment.clock.elapsed(), self.strangers.lock());
        let (next_at, left_out) = strangers.entry(event.error_code.clone()).or_default();
        if now < *next_at {
            *left_out += 1;
            return None;
        }
        *next_at = now + STRANGERS_EVERY;
        Some(mem::take(left_out))
    }

    /// Whether requests have to wait: the log is required, and behind or not writable.
    pub fn holds_up(&self) -> bool {
        self.settings.is_required && self.is_behind()
    }

    /// Whether the disk does not keep up, or takes nothing.
    pub fn is_behind(&self) -> bool {
        let queue = self.queue.lock();
        queue.is_failing || queue.bytes >= BEHIND_BYTES
    }

    /// Writes what waits, and seals it. Blocks, for some seconds at most.
    pub fn close(&self) {
        self.record(Event::own("StopLogging", Value::Null));
        let mut queue = self.queue.lock();
        queue.is_closing = true;
        self.changed.notify_all();
        self.changed.wait_while_for(&mut queue, |queue| !queue.is_closed, CLOSE_MAX);
        if !queue.is_closed || queue.is_failing {
            tracing::warn!(bytes = queue.bytes, "the end of the audit log could not be written");
        }
    }
}
