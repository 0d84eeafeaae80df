//! Slows down and stops writers while flushes or compactions are behind. RocksDB's own write stalls would block the
//! threads of the async runtime, so writers ask for their delay instead. See "A slow disk" in `docs/design/disks.md`.

use super::{Database, FAMILIES};
use parking_lot::Mutex;
use stator_environment::{DiskError, Family, WRITES_STOPPED};
use std::{
    ops::Range,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

/// Writes slow down at the start of these ranges, and stop at their end. The values are RocksDB's defaults.
pub(super) const LEVEL_0_FILES: Range<u64> = 20..36;
const COMPACTION_DEBT_BYTES: Range<u64> = (64 << 30)..(256 << 30);
/// The rate at the start of such a range, in bytes per second. It falls linearly to zero.
const SLOWED_RATE_MAX: u64 = 64 << 20;
/// The backlog is measured whenever this many bytes have been written, because that takes RocksDB's mutex.
const MEASURE_BYTES: u64 = 256 << 10;
/// While writes are limited, the backlog is measured at this interval.
pub(super) const MEASURE_INTERVAL: Duration = Duration::from_millis(10);
/// The longest wait for compactions of level 0. It is well below the timeout of a snapshot chunk.
const LEVEL_0_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Pressure {
    written_bytes: AtomicU64,
    /// Whether `limit` is set. It spares writers the lock.
    is_limited: AtomicBool,
    limit: Mutex<Option<Limit>>,
}

#[derive(Clone, Copy)]
struct Limit {
    /// Bytes per second. 0 stops all writes.
    rate: u64,
    measured_at: Instant,
    /// The time at which the bytes written so far are paid for.
    paid_at: Instant,
}

/// Returns the rate that a backlog of `amount` allows, or `None` for any rate.
fn allowed_rate(amount: u64, limits: Range<u64>) -> Option<u64> {
    let left = limits.end.saturating_sub(amount) as f64 / (limits.end - limits.start) as f64;
    (amount >= limits.start).then_some((SLOWED_RATE_MAX as f64 * left) as u64)
}

impl Database {
    fn highest(&self, property: &str) -> u64 {
        let handles = FAMILIES.into_iter().filter_map(|family| self.family(family).ok());
        handles.filter_map(|handle| self.db.property_int_value_cf(handle, property).ok()?).max().unwrap_or(0)
    }

    pub(super) fn are_write_buffers_full(&self) -> bool {
        let layout = *self.layout.lock();
        self.highest("rocksdb.num-immutable-mem-table") >= layout.waiting_buffers_max(&self.settings)
    }

    /// Measures the backlog, and returns the rate that it allows in bytes per second, or `None` for any rate.
    pub(super) fn write_rate_max(&self) -> Option<u64> {
        let rates = [
            self.are_write_buffers_full().then_some(0),
            allowed_rate(self.highest("rocksdb.num-files-at-level0"), LEVEL_0_FILES),
            allowed_rate(self.highest("rocksdb.estimate-pending-compaction-bytes"), COMPACTION_DEBT_BYTES),
        ];
        rates.into_iter().flatten().min()
    }

    fn update_limit(&self, limit: &mut Option<Limit>) {
        let now = Instant::now();
        let paid_at = limit.map_or(now, |limit| limit.paid_at);
        *limit = self.write_rate_max().map(|rate| Limit { rate, measured_at: now, paid_at });
        self.pressure.is_limited.store(limit.is_some(), Ordering::Relaxed);
    }

    pub(super) fn record_write(&self, bytes: u64) {
        let before = self.pressure.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before % MEASURE_BYTES + bytes >= MEASURE_BYTES {
            self.update_limit(&mut self.pressure.limit.lock());
        }
        if self.pressure.is_limited.load(Ordering::Relaxed)
            && let Some(limit) = self.pressure.limit.lock().as_mut().filter(|limit| limit.rate > 0)
        {
            // The rate can be tiny just before the stop, and a large debt would outlast the backlog.
            let cost = Duration::from_secs_f64((bytes as f64 / limit.rate as f64).min(1.0));
            limit.paid_at = limit.paid_at.max(Instant::now()) + cost;
        }
    }

    pub(super) fn write_delay(&self) -> Duration {
        if !self.pressure.is_limited.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let mut limit = self.pressure.limit.lock();
        if limit.is_some_and(|limit| limit.measured_at.elapsed() >= MEASURE_INTERVAL) {
            self.update_limit(&mut limit);
        }
        match *limit {
            None => Duration::ZERO,
            Some(Limit { rate: 0, .. }) => WRITES_STOPPED,
            Some(Limit { paid_at, .. }) => paid_at.saturating_duration_since(Instant::now()),
        }
    }

    /// Waits a limited time until level 0 has fewer than `files_max` files. Does not wait while a file is damaged,
    /// because its compactions fail, and its removal needs a flush.
    pub(super) fn wait_for_level_0(&self, family: Family, files_max: u64) -> Result<(), DiskError> {
        let deadline = Instant::now() + LEVEL_0_TIMEOUT;
        while self.level_0_files(family)? >= files_max && !self.damage.is_known() && Instant::now() < deadline {
            thread::sleep(MEASURE_INTERVAL);
        }
        Ok(())
    }
}
