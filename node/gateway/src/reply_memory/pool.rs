//! The memory pool that all replies of a node share.

use super::{PAGE_RESERVATION_BYTES, item_sizes::ItemSizes};
use prometheus_client::metrics::gauge::Gauge;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};
use tokio::sync::{Mutex, Notify};

pub struct ReplyPool {
    bytes_max: usize,
    /// The bytes currently reserved. Can exceed `bytes_max`, because some replies get memory even if the pool is full.
    reserved: AtomicUsize,
    /// The number of requests that wait for memory.
    waiting: AtomicUsize,
    /// Held by the large request at the head of the queue. Tokio's mutex is fair, so large requests are served in order
    /// of arrival.
    queue: Mutex<()>,
    released: Notify,
    reserved_gauge: Gauge,
    pub(super) item_sizes: ItemSizes,
}

/// A reserved part of the reply pool, released when dropped.
pub struct ReplyReservation {
    pool: Arc<ReplyPool>,
    bytes: usize,
}

/// Counts a request as waiting for memory until this guard is dropped.
struct WaiterGuard<'p>(&'p ReplyPool);

impl ReplyPool {
    pub fn new(bytes_max: usize, reserved_gauge: Gauge) -> Arc<ReplyPool> {
        Arc::new(ReplyPool {
            bytes_max,
            reserved: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            queue: Mutex::default(),
            released: Notify::new(),
            reserved_gauge,
            item_sizes: ItemSizes::default(),
        })
    }

    pub fn empty(self: &Arc<Self>) -> ReplyReservation {
        ReplyReservation { pool: self.clone(), bytes: 0 }
    }

    /// Waits for and reserves `bytes`, capped at half of the pool. Has no timeout, so the caller must apply one.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> ReplyReservation {
        let is_large = bytes > PAGE_RESERVATION_BYTES;
        let bytes = bytes.min(self.bytes_max / 2);
        let _waiting = WaiterGuard::new(self);
        let _first = if is_large { Some(self.queue.lock().await) } else { None };
        self.wait_until(|| self.try_add(bytes, self.limit(is_large))).await;
        ReplyReservation { pool: self.clone(), bytes }
    }

    pub async fn wait_for_end_of_overdraft(&self) {
        let _waiting = WaiterGuard::new(self);
        self.wait_until(|| !self.is_overdrawn()).await;
    }

    pub fn is_overdrawn(&self) -> bool {
        self.reserved.load(SeqCst) > self.bytes_max
    }

    pub fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    /// Returns the limit on reserved bytes. Large replies must leave a quarter of the pool for replies with a single
    /// item or one page of results.
    fn limit(&self, is_large: bool) -> usize {
        if is_large { self.bytes_max / 4 * 3 } else { self.bytes_max }
    }

    async fn wait_until(&self, is_done: impl Fn() -> bool) {
        loop {
            // Subscribe before checking the condition, so that a release in between is not missed.
            let released = self.released.notified();
            if is_done() {
                return;
            }
            released.await;
        }
    }

    fn try_add(&self, bytes: usize, limit: usize) -> bool {
        let add = |reserved: usize| reserved.checked_add(bytes).filter(|sum| *sum <= limit);
        let fits = self.reserved.fetch_update(SeqCst, SeqCst, add).is_ok();
        if fits {
            self.reserved_gauge.inc_by(bytes as i64);
        }
        fits
    }

    fn release(&self, bytes: usize) {
        self.reserved.fetch_sub(bytes, SeqCst);
        self.reserved_gauge.dec_by(bytes as i64);
        if self.has_waiters() {
            self.released.notify_waiters();
        }
    }
}

impl ReplyReservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Grows the reservation to at least `bytes` without waiting. Returns `false` if the pool is too full.
    pub fn try_grow_to(&mut self, bytes: usize, is_large: bool) -> bool {
        let (pool, more) = (&self.pool, bytes.saturating_sub(self.bytes));
        let fits = pool.try_add(more, pool.limit(is_large));
        if fits {
            self.bytes += more;
        }
        fits
    }

    /// Grows or shrinks the reservation to `bytes`, even if that exceeds the pool's limit.
    pub fn force_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.pool.release(self.bytes - bytes);
        } else {
            self.pool.try_add(bytes - self.bytes, usize::MAX);
        }
        self.bytes = bytes;
    }
}

impl Drop for ReplyReservation {
    fn drop(&mut self) {
        self.pool.release(self.bytes);
    }
}

impl<'p> WaiterGuard<'p> {
    fn new(pool: &'p ReplyPool) -> WaiterGuard<'p> {
        pool.waiting.fetch_add(1, SeqCst);
        WaiterGuard(pool)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}
