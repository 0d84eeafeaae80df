//! Closes the connections of clients that hold reply memory and do not read their replies.
//!
//! Progress is measured per reply, not per connection, because one HTTP/2 stream can stall while others move.

use super::{ReplyPool, ReplyReservation};
use futures::future::AbortHandle;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use stator_environment::Environment;
use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Interval between progress checks. Stalls are measured in checks instead of time, so that a client is not blamed
/// while this process is starved of CPU.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of progress checks for which a reply may stall while other requests wait for memory.
pub(super) const CONTENDED_CHECKS_MAX: u32 = 4;

/// A reply that holds reserved memory until it has been sent.
pub struct PendingReply {
    _reservation: ReplyReservation,
    sent_bytes: AtomicUsize,
}

impl PendingReply {
    /// A client must read at least this many bytes for its reply to count as making progress.
    pub const PROGRESS_BYTES: usize = 128 << 10;

    pub fn new(reservation: ReplyReservation) -> Arc<PendingReply> {
        Arc::new(PendingReply { _reservation: reservation, sent_bytes: AtomicUsize::new(0) })
    }

    /// Records that `bytes` more of the reply were passed to the connection.
    pub fn advance(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl fmt::Debug for PendingReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingReply").field("sent_bytes", &self.sent_bytes).finish_non_exhaustive()
    }
}

/// Watches the progress of all pending replies.
pub struct SlowReaders {
    pool: Arc<ReplyPool>,
    /// Number of progress checks for which a reply may stall while no request waits for memory.
    checks_max: u32,
    /// The pending replies. The checking task runs exactly while this list is not empty.
    watched: Mutex<Vec<WatchedReply>>,
    closed: Counter,
}

struct WatchedReply {
    reply: Weak<PendingReply>,
    connection: AbortHandle,
    /// The value of `sent_bytes` when the reply last made progress.
    checkpoint: usize,
    stalled_checks: u32,
}

impl SlowReaders {
    /// Creates the watcher. `stall_timeout` is how long a reply may stall while no request waits for memory.
    pub fn new(pool: Arc<ReplyPool>, stall_timeout: Duration, closed: Counter) -> Arc<SlowReaders> {
        let checks_max = u32::try_from(stall_timeout.as_millis() / CHECK_INTERVAL.as_millis()).unwrap_or(u32::MAX);
        Arc::new(SlowReaders { pool, checks_max, watched: Mutex::default(), closed })
    }

    /// Aborts `connection` if the reply stalls.
    pub fn watch(self: &Arc<Self>, reply: &Arc<PendingReply>, connection: &AbortHandle, environment: &Environment) {
        let (reply, connection) = (Arc::downgrade(reply), connection.clone());
        let mut watched = self.watched.lock();
        watched.push(WatchedReply { reply, connection, checkpoint: 0, stalled_checks: 0 });
        if watched.len() == 1 {
            drop(watched);
            environment.tasks.spawn("slow readers", Box::pin(self.clone().run(environment.clone())));
        }
    }

    async fn run(self: Arc<Self>, environment: Environment) {
        loop {
            environment.sleep(CHECK_INTERVAL).await;
            if !self.check() {
                return;
            }
        }
    }

    /// Closes the connections of stalled replies. Returns whether any reply is still pending.
    pub(super) fn check(&self) -> bool {
        let is_contended = self.pool.has_waiters();
        let checks_max = if is_contended { self.checks_max.min(CONTENDED_CHECKS_MAX) } else { self.checks_max };
        let mut watched = self.watched.lock();
        watched.retain_mut(|entry| {
            let Some(reply) = entry.reply.upgrade() else { return false };
            let sent_bytes = reply.sent_bytes.load(Ordering::Relaxed);
            if sent_bytes >= entry.checkpoint + PendingReply::PROGRESS_BYTES {
                (entry.checkpoint, entry.stalled_checks) = (sent_bytes, 0);
                return true;
            }
            entry.stalled_checks += 1;
            if entry.stalled_checks <= checks_max {
                return true;
            }
            tracing::warn!(is_contended, "closing the connection of a client that does not read its reply");
            self.closed.inc();
            entry.connection.abort();
            false
        });
        !watched.is_empty()
    }
}
