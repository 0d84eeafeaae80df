//! A node's rate limit for background I/O, such as snapshots and restores. See `docs/design/ingestion.md`.
//!
//! The rate follows the time that client writes wait: for the Raft log's sync, and for the commit of their entry, which
//! also shows a shortage of CPU. As in TCP's congestion control, it is halved at a sign of overload and rises slowly
//! otherwise.
//!
//! The token bucket is not governor's, whose rate is fixed when it is created.

use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// The default upper limit of the rate, in bytes per second.
pub const RATE_MAX_DEFAULT: u64 = 256 * MIB;
/// The rate at which background work starts, in bytes per second.
const RATE_START: u64 = 32 * MIB;
/// The shortest time between two adjustments of the rate.
const WINDOW: Duration = Duration::from_secs(1);
/// After this long without background work, the rate returns to `RATE_START`, because the load may have changed.
const RESET_AFTER: Duration = Duration::from_secs(10);
/// A window with fewer samples has no client load to speak of, and its mean is too noisy to compare.
const LOADED_SAMPLES_MIN: u32 = 10;
/// In a window without client load, only a mean sync time above this value counts as overload.
const UNLOADED_SYNC_MAX: Duration = Duration::from_millis(100);
/// A lower baseline is rounded up to this value, because clients do not notice smaller changes.
const BASELINE_MIN: Duration = Duration::from_micros(500);
/// The longest wait. Very many concurrent transfers exceed the rate instead of running into their timeouts.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The resolution of timers. A shorter wait is carried over to the next reservation.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// Determines how far background work slows down in favor of clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// Slows down to 4 MiB/s.
    Normal,
    /// Restores the redundancy of a partition, and slows down only to 16 MiB/s.
    Repair,
}

impl Priority {
    fn rate_min(self) -> u64 {
        match self {
            Priority::Normal => 4 * MIB,
            Priority::Repair => 16 * MIB,
        }
    }
}

/// The token bucket that all background work of a node shares. Use it through
/// [`Environment::throttle`](crate::Environment::throttle). All times are on the node's monotonic clock.
#[derive(Default)]
pub struct BackgroundBudget {
    state: Mutex<State>,
    bytes: Counter,
    rate: Gauge,
    slowdowns: Counter,
}

struct State {
    /// The current rate and its upper limit, in bytes per second.
    rate: u64,
    rate_max: u64,
    /// The time at which all reserved bytes are paid for.
    paid_at: Duration,
    syncs: Latency,
    commits: Latency,
    window: Window,
}

impl Default for State {
    fn default() -> State {
        let (syncs, commits, window) = Default::default();
        State { rate: RATE_START, rate_max: RATE_MAX_DEFAULT, paid_at: Duration::ZERO, syncs, commits, window }
    }
}

/// The background work since the last adjustment of the rate.
#[derive(Default)]
struct Window {
    start: Duration,
    bytes: u64,
    has_background_work: bool,
}

/// One kind of wait of client writes.
#[derive(Default)]
struct Latency {
    /// The number and the sum of the waits in the current window.
    samples: u32,
    total: Duration,
    /// The moving average of the wait without background work, or `None` before the first window with load.
    baseline: Option<Duration>,
}

impl Latency {
    fn add(&mut self, took: Duration) {
        self.samples += 1;
        self.total += took;
    }

    fn mean(&self) -> Duration {
        self.total / self.samples.max(1)
    }

    /// Ends the window. Returns whether its waits were too long, or `None` if it had no client load. Longer waits raise
    /// the baseline only if `may_rise`.
    fn finish(&mut self, may_rise: bool) -> Option<bool> {
        let (mean, samples) = (self.mean(), self.samples);
        (self.samples, self.total) = (0, Duration::ZERO);
        if samples < LOADED_SAMPLES_MIN {
            return None;
        }
        let baseline = self.baseline.unwrap_or(mean);
        self.baseline = Some(if may_rise || mean <= baseline { (baseline * 7 + mean) / 8 } else { baseline });
        Some(mean > baseline.max(BASELINE_MIN) * 3 / 2)
    }
}

impl BackgroundBudget {
    /// Sets the upper limit of the rate, in bytes per second, and registers the metrics. The limit overrides the lower
    /// limits of the priorities.
    pub fn configure(&self, rate_max: u64, registry: &mut Registry) {
        let mut state = self.state.lock();
        state.rate_max = rate_max.max(1);
        state.set_rate(RATE_START);
        self.rate.set(state.rate as i64);
        let registry = registry.sub_registry_with_prefix("stator_background");
        registry.register("bytes", "Bytes of background I/O, such as snapshots and restores", self.bytes.clone());
        registry.register("limit_bytes_per_second", "Current rate limit of background I/O", self.rate.clone());
        let help = "Times that the rate limit of background I/O was lowered because writes became slow";
        registry.register("slowdowns", help, self.slowdowns.clone());
    }

    /// Records that a write to the Raft log became durable at `now`, after waiting for `took`.
    pub fn record_sync(&self, took: Duration, now: Duration) {
        let mut state = self.state.lock();
        self.advance(&mut state, now);
        state.syncs.add(took);
    }

    /// Records that an entry of a partition that this node leads was applied at `now`, `took` after its proposal.
    pub fn record_commit(&self, took: Duration, now: Duration) {
        let mut state = self.state.lock();
        self.advance(&mut state, now);
        state.commits.add(took);
    }

    /// Reserves `bytes`, and returns how long the caller must wait for the earlier reservations to be paid for.
    pub(crate) fn reserve(&self, bytes: u64, priority: Priority, now: Duration) -> Duration {
        self.bytes.inc_by(bytes);
        let mut state = self.state.lock();
        self.advance(&mut state, now);
        state.window.has_background_work = true;
        state.window.bytes += bytes;
        let rate = state.rate.max(priority.rate_min()).min(state.rate_max);
        let wait = state.paid_at.saturating_sub(now).min(WAIT_MAX);
        state.paid_at = now + wait + Duration::from_secs_f64(bytes as f64 / rate as f64);
        if wait < WAIT_MIN { Duration::ZERO } else { wait }
    }

    /// Adjusts the rate and starts a new window, if the current one is over.
    fn advance(&self, state: &mut State, now: Duration) {
        if now < state.window.start + WINDOW {
            return;
        }
        let next = Window { start: now, bytes: 0, has_background_work: now < state.paid_at };
        let (window, before) = (std::mem::replace(&mut state.window, next), state.rate);
        state.adjust(&window, now);
        if now > state.paid_at + RESET_AFTER {
            state.set_rate(RATE_START);
        } else if state.rate < before {
            self.slowdowns.inc();
        }
        self.rate.set(state.rate as i64);
    }
}

impl State {
    fn adjust(&mut self, window: &Window, now: Duration) {
        // Background work must not raise the baselines that it is compared with. But if writes are still slow at the
        // lowest rate, the cause is the clients' own load.
        let may_rise = !window.has_background_work || self.rate <= Priority::Normal.rate_min();
        let is_disk_slow = self.syncs.mean() > UNLOADED_SYNC_MAX;
        let is_slow = self.syncs.finish(may_rise).max(self.commits.finish(may_rise));
        // The work may not have reached the limit, and halving an unused limit would not slow it down.
        let used = (window.bytes as f64 / (now - window.start).as_secs_f64()) as u64;
        match is_slow {
            _ if !window.has_background_work => {}
            Some(true) => self.set_rate(self.rate.min(used) / 2),
            Some(false) => self.set_rate(self.rate.saturating_add(self.rate / 10)),
            None => self.set_rate(if is_disk_slow { self.rate / 2 } else { self.rate.saturating_mul(4) }),
        }
    }

    fn set_rate(&mut self, rate: u64) {
        self.rate = rate.max(Priority::Normal.rate_min()).min(self.rate_max);
    }
}

#[cfg(test)]
mod tests;
