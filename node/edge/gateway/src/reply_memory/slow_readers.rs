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

/// Stalls are counted in checks, not in time, so that a client is not blamed while this process gets no CPU.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A reply may stall for this many checks while other requests wait for memory.
pub(super) const CONTENDED_CHECKS_MAX: u32 = 4;

/// A reply that holds memory until it is written.
pub(crate) struct PendingReply {
    _reservation: ReplyReservation,
    sent_bytes: AtomicUsize,
}

impl PendingReply {
    /// A reply has stalled until its client has taken this many more bytes.
    pub const PROGRESS_BYTES: usize = 128 << 10;

    pub fn new(reservation: ReplyReservation) -> Arc<PendingReply> {
        Arc::new(PendingReply { _reservation: reservation, sent_bytes: AtomicUsize::new(0) })
    }

    /// Records that the connection has taken `bytes` more.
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
pub(crate) struct SlowReaders {
    pool: Arc<ReplyPool>,
    /// A reply may stall for this many checks while no request waits.
    checks_max: u32,
    /// Not empty exactly while the task that checks them runs.
    watched: Mutex<Vec<Watched>>,
    closed: Counter,
}

struct Watched {
    reply: Weak<PendingReply>,
    connection: AbortHandle,
    /// `sent_bytes` at the last progress.
    checkpoint: usize,
    stalled_checks: u32,
}

impl SlowReaders {
    /// `stall_max`: how long a reply may stall while no request waits for memory.
    pub fn new(pool: Arc<ReplyPool>, stall_max: Duration, closed: Counter) -> Arc<SlowReaders> {
        let checks_max = u32::try_from(stall_max.as_millis() / CHECK_INTERVAL.as_millis()).unwrap_or(u32::MAX);
        Arc::new(SlowReaders { pool, checks_max, watched: Mutex::default(), closed })
    }

    /// Aborts `connection` if the reply stalls.
    pub fn watch(self: &Arc<Self>, reply: &Arc<PendingReply>, connection: &AbortHandle, environment: &Environment) {
        let (reply, connection) = (Arc::downgrade(reply), connection.clone());
        let mut watched = self.watched.lock();
        watched.push(Watched { reply, connection, checkpoint: 0, stalled_checks: 0 });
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
        watched.retain_mut(|one| {
            let Some(reply) = one.reply.upgrade() else { return false };
            let sent_bytes = reply.sent_bytes.load(Ordering::Relaxed);
            if sent_bytes >= one.checkpoint + PendingReply::PROGRESS_BYTES {
                (one.checkpoint, one.stalled_checks) = (sent_bytes, 0);
                return true;
            }
            one.stalled_checks += 1;
            if one.stalled_checks <= checks_max {
                return true;
            }
            tracing::warn!(is_contended, "closing the connection of a client that does not read its reply");
            self.closed.inc();
            one.connection.abort();
            false
        });
        !watched.is_empty()
    }
}
