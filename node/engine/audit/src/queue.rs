//! The bounded queue that passes audit events from request handlers to the writer thread.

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

/// Queue size at which the audit log counts as backlogged. From here on, only management events are accepted or, if
/// auditing is required, new requests wait.
const BACKLOG_THRESHOLD_BYTES: usize = 4 << 20;
/// Hard limit of the queue. The space above `BACKLOG_THRESHOLD_BYTES` is for management events and for requests that
/// were already in flight.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Rejections of unauthenticated callers are recorded at most once per this interval for each error code.
const UNAUTHENTICATED_EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping node waits for queued audit events to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The audit log of a running node.
pub struct Audit {
    pub settings: Settings,
    pub(crate) environment: Environment,
    pub(crate) queue: Mutex<Queue>,
    pub(crate) changed: Condvar,
    /// Held while files are deleted or replaced, so that a rewrite cannot bring back a deleted file.
    pub(crate) files_lock: Mutex<()>,
    pub(crate) written: Counter,
    dropped: Counter,
    /// Rate limiter for events of unauthenticated callers. Maps each error code (there are only a few) to the earliest
    /// time of its next event and the number of events suppressed so far.
    rate_limits: Mutex<BTreeMap<Option<String>, (Duration, u64)>>,
}

#[derive(Default)]
pub(crate) struct Queue {
    pub events: VecDeque<String>,
    /// Total size of the queued events, plus the events that the writer has dequeued but not yet written.
    pub bytes: usize,
    /// Number of events dropped since the last `DropEvents` event.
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
            settings: Settings { encryption: settings.encryption.for_audit_log(), ..settings },
            environment,
            queue: Mutex::default(),
            changed: Condvar::new(),
            files_lock: Mutex::default(),
            written: registry.metric("events", "Events written to the audit log"),
            dropped: registry.metric("events_dropped", "Events dropped because the audit log's queue was full"),
            rate_limits: Mutex::default(),
        });
        audit.record(Event::internal("StartLogging", chosen));
        let writer = Writer::new(audit.clone(), key);
        thread::Builder::new().name("audit".to_owned()).spawn(move || writer.run())?;
        Ok(audit)
    }

    /// Queues an event for writing. Never blocks: if the queue is full, the event is dropped and counted.
    pub fn record(&self, event: Event) {
        let Some(suppressed) = self.rate_limit(&event) else { return };
        let is_low_priority = event.writes_items.is_some() && !self.settings.is_required;
        let event = event.json(suppressed, &self.settings, &self.environment);
        let mut queue = self.queue.lock();
        if queue.bytes >= if is_low_priority { BACKLOG_THRESHOLD_BYTES } else { QUEUE_BYTES_MAX } {
            queue.dropped += 1;
            self.dropped.inc();
            return;
        }
        queue.bytes += event.len();
        queue.events.push_back(event);
        self.changed.notify_all();
    }

    /// Rate-limits the events of unauthenticated callers, so that they cannot fill the disk. Returns `None` if `event`
    /// must be suppressed, and otherwise the number of similar events suppressed before it.
    fn rate_limit(&self, event: &Event) -> Option<u64> {
        // Anyone may be able to get a token from a public identity provider, so their failures are limited too.
        let is_refused_token = matches!(event.identity, Identity::WebIdentity { .. }) && event.error_code.is_some();
        if !is_refused_token && !matches!(event.identity, Identity::Unauthenticated(_)) {
            return Some(0);
        }
        let (now, mut rate_limits) = (self.environment.clock.elapsed(), self.rate_limits.lock());
        let (next_at, suppressed) = rate_limits.entry(event.error_code.clone()).or_default();
        if now < *next_at {
            *suppressed += 1;
            return None;
        }
        *next_at = now + UNAUTHENTICATED_EVENT_INTERVAL;
        Some(mem::take(suppressed))
    }

    /// Returns whether requests must wait, because auditing is required and the log is backlogged or not writable.
    pub fn blocks_requests(&self) -> bool {
        self.settings.is_required && self.is_behind()
    }

    /// Returns whether the queue is backlogged or writes to the audit log are failing.
    pub fn is_behind(&self) -> bool {
        let queue = self.queue.lock();
        queue.is_failing || queue.bytes >= BACKLOG_THRESHOLD_BYTES
    }

    /// Writes the queued events and signs the audit log. Blocks for at most five seconds.
    pub fn close(&self) {
        self.record(Event::internal("StopLogging", Value::Null));
        let mut queue = self.queue.lock();
        queue.is_closing = true;
        self.changed.notify_all();
        self.changed.wait_while_for(&mut queue, |queue| !queue.is_closed, CLOSE_TIMEOUT);
        if !queue.is_closed || queue.is_failing {
            tracing::warn!(bytes = queue.bytes, "failed to write the last audit events before shutdown");
        }
    }
}
