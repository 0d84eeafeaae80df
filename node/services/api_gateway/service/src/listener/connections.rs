//! The table of open connections: their limit, eviction and deadlines.
//!
//! A periodic scan enforces the deadlines, so that a request sets no timer. Each concurrent HTTP/2 stream after the
//! first counts as a connection, so that one limit also bounds the number of requests.

use crate::listener::{budget::Reservation, server::Server, websocket::Socket};
use futures::future::AbortHandle;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The time for the TLS handshake and the head of the first request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time until the next head is complete. It exceeds the 60 s after which load balancers usually close first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The time in which a client must read [`PROGRESS_BYTES`] of a response.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Replaces [`SEND_TIMEOUT`] while the memory budget is exhausted.
const SHORT_SEND_TIMEOUT: Duration = Duration::from_secs(2);
const PROGRESS_BYTES: usize = 64 << 10;
/// The number of eviction candidates that one scan finds, so that a flood of connections causes few scans.
const CANDIDATES_MAX: usize = 128;
/// The pause after a scan that found no candidate.
const SCAN_PAUSE: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(crate) struct ConnectionTable {
    pub open: BTreeMap<u64, Arc<Connection>>,
    extra_streams: usize,
    /// The start of the wait and the ID of each eviction candidate, with the longest wait last.
    candidates: Vec<(Duration, u64)>,
    next_scan: Duration,
}

pub(crate) struct Connection {
    pub server: Arc<Server>,
    pub peer: IpAddr,
    /// Closes the connection at once.
    pub abort: AbortHandle,
    /// Closes the connection after its current requests.
    pub drain: CancellationToken,
    pub activity: Mutex<Activity>,
}

/// The state of a connection. Times are those of the monotonic clock.
#[derive(Default)]
pub(crate) struct Activity {
    has_had_request: bool,
    requests: usize,
    /// The number of requests that wait for their bodies.
    receiving: usize,
    idle_since: Duration,
    /// The number of response chunks that are not completely written.
    sending: usize,
    sending_since: Duration,
    sent_bytes: usize,
    /// Set once the handler has accepted a WebSocket handshake.
    pub upgrade: Option<oneshot::Sender<Socket>>,
}

impl Activity {
    pub fn new(now: Duration) -> Activity {
        Activity { idle_since: now, ..Activity::default() }
    }

    /// Returns since when the connection has waited for its client, or `None` if it waits for a handler.
    fn waiting_since(&self) -> Option<Duration> {
        if self.sending > 0 {
            return Some(self.sending_since);
        }
        (self.requests <= self.receiving).then_some(self.idle_since)
    }
}

impl ConnectionTable {
    /// Returns whether another connection or stream may start. At the limit, this closes the connection that has waited
    /// longest for its client.
    pub fn admit(&mut self, server: &Server) -> bool {
        if self.open.len() + self.extra_streams < server.settings.connections_max || self.evict() {
            return true;
        }
        let now = server.now();
        if now < self.next_scan {
            return false;
        }
        let waiting = self.open.iter().filter_map(|(id, open)| Some((open.activity.lock().waiting_since()?, *id)));
        self.candidates.extend(waiting);
        self.candidates.sort_unstable();
        self.candidates.truncate(CANDIDATES_MAX);
        self.candidates.reverse();
        if self.candidates.is_empty() {
            self.next_scan = now + SCAN_PAUSE;
        }
        self.evict()
    }

    fn evict(&mut self) -> bool {
        while let Some((since, id)) = self.candidates.pop() {
            let is_waiting = self.open.get(&id).is_some_and(|open| open.activity.lock().waiting_since() == Some(since));
            if is_waiting && let Some(connection) = self.open.remove(&id) {
                connection.close("evicted");
                return true;
            }
        }
        false
    }

    /// Closes the connections whose deadlines have passed at `now`.
    pub fn expire(&self, now: Duration, is_budget_exhausted: bool) {
        let send_timeout = if is_budget_exhausted { SHORT_SEND_TIMEOUT } else { SEND_TIMEOUT };
        for connection in self.open.values() {
            let activity = connection.activity.lock();
            if activity.sending > 0 && now > activity.sending_since + send_timeout {
                connection.close("slow_reader");
            } else if !activity.has_had_request && now > activity.idle_since + HEAD_TIMEOUT {
                connection.close("head_timeout");
            } else if activity.requests == 0 && now > activity.idle_since + IDLE_TIMEOUT {
                connection.drain.cancel();
            }
        }
    }
}

impl Connection {
    fn close(&self, reason: &'static str) {
        self.server.count_dropped(reason);
        self.abort.abort();
    }

    /// Records that a request starts or stops waiting for its body.
    pub fn set_receiving(&self, is_receiving: bool) {
        let mut activity = self.activity.lock();
        if is_receiving {
            activity.receiving += 1;
            activity.idle_since = self.server.now();
        } else {
            activity.receiving -= 1;
        }
    }

    pub fn start_chunk(&self) {
        let mut activity = self.activity.lock();
        if activity.sending == 0 {
            (activity.sending_since, activity.sent_bytes) = (self.server.now(), 0);
        }
        activity.sending += 1;
    }

    pub fn record_sent(&self, bytes: usize) {
        let mut activity = self.activity.lock();
        activity.sent_bytes += bytes;
        if activity.sent_bytes >= PROGRESS_BYTES {
            (activity.sending_since, activity.sent_bytes) = (self.server.now(), 0);
        }
    }

    pub fn end_chunk(&self) {
        self.activity.lock().sending -= 1;
    }
}

/// A request, from its head until the last byte of its response is written.
pub(crate) struct InFlight {
    pub connection: Arc<Connection>,
    pub response_memory: OnceLock<Reservation>,
    /// `false` for a stream that exceeds the limit on connections.
    pub is_admitted: bool,
    is_extra_stream: bool,
}

impl InFlight {
    pub fn start(connection: Arc<Connection>, is_http2: bool) -> Arc<InFlight> {
        let is_extra_stream = {
            let mut activity = connection.activity.lock();
            activity.has_had_request = true;
            activity.requests += 1;
            is_http2 && activity.requests > 1
        };
        let mut is_admitted = true;
        if is_extra_stream {
            let mut table = connection.server.connections.lock();
            is_admitted = table.admit(&connection.server);
            table.extra_streams += 1;
        }
        Arc::new(InFlight { connection, response_memory: OnceLock::new(), is_admitted, is_extra_stream })
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let server = &self.connection.server;
        if self.is_extra_stream {
            server.connections.lock().extra_streams -= 1;
        }
        let mut activity = self.connection.activity.lock();
        activity.requests -= 1;
        activity.idle_since = server.now();
    }
}
