//! Open-loop pacing: operations are due at scheduled times, whether or not earlier ones have completed.
//!
//! Latency is measured from the due time. A server that stalls for a second is therefore charged for every operation
//! that was due in that second, not only for the 64 that were in flight. The times are random, like those of
//! independent clients, because evenly spaced operations would hardly ever overlap.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::Semaphore;

/// Minimum sleep time of the thread that starts operations when they are due. A dedicated thread is needed because
/// Tokio's timers only have millisecond resolution.
const SLEEP_MIN: Duration = Duration::from_micros(50);
/// A fixed seed, so that every run has the same schedule.
const SEED: u64 = 1;
const SECOND_NS: u64 = 1_000_000_000;

/// The due times of operations, in nanoseconds since the start. Every second has the same number of operations, at the
/// same random offsets.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// Offsets within one second, in ascending order. Never empty.
    offsets_ns: Arc<[u64]>,
}

impl Schedule {
    /// Creates a schedule with `per_second` operations per second (at least 1).
    pub fn new(per_second: u64) -> Schedule {
        let mut random = SmallRng::seed_from_u64(SEED);
        let mut offsets_ns: Vec<u64> = (0..per_second.max(1)).map(|_| random.random_range(0..SECOND_NS)).collect();
        offsets_ns.sort_unstable();
        Schedule { offsets_ns: offsets_ns.into() }
    }

    pub fn due_ns(&self, slot: u64) -> u64 {
        let per_second = self.offsets_ns.len() as u64;
        slot / per_second * SECOND_NS + self.offsets_ns[(slot % per_second) as usize]
    }

    /// Returns the number of operations that have become due `elapsed_ns` after the start.
    pub fn slots_due(&self, elapsed_ns: u64) -> u64 {
        let (seconds, rest_ns) = (elapsed_ns / SECOND_NS, elapsed_ns % SECOND_NS);
        seconds * self.offsets_ns.len() as u64 + self.offsets_ns.partition_point(|offset| *offset <= rest_ns) as u64
    }
}

/// Hands each slot (scheduled operation) to exactly one worker when the slot is due. Clones share the slots.
#[derive(Clone, Debug)]
pub struct Pacer(Arc<Slots>);

#[derive(Debug)]
struct Slots {
    schedule: Schedule,
    started: Instant,
    due: Semaphore,
    released: AtomicU64,
    taken: AtomicU64,
}

impl Pacer {
    pub fn new(schedule: Schedule, started: Instant) -> Pacer {
        let (released, taken) = (AtomicU64::new(0), AtomicU64::new(0));
        Pacer(Arc::new(Slots { schedule, started, due: Semaphore::new(0), released, taken }))
    }

    /// Waits for the next scheduled operation and returns its due time. Returns `None` when the measurement has ended.
    pub async fn slot(&self) -> Option<Instant> {
        self.0.due.acquire().await.ok()?.forget();
        let slot = self.0.taken.fetch_add(1, Ordering::Relaxed);
        Some(self.due_at(slot))
    }

    fn due_at(&self, slot: u64) -> Instant {
        self.0.started + Duration::from_nanos(self.0.schedule.due_ns(slot))
    }

    /// Lets workers start all operations that are due at `now`.
    pub fn release(&self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.0.started);
        let due = self.0.schedule.slots_due(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX));
        let released = self.0.released.fetch_max(due, Ordering::Relaxed);
        let more = usize::try_from(due.saturating_sub(released)).unwrap_or(usize::MAX);
        self.0.due.add_permits(more.min(Semaphore::MAX_PERMITS - self.0.due.available_permits()));
    }

    /// Returns the number of operations that were due but that no worker was free to start.
    pub fn backlog(&self) -> u64 {
        self.0.released.load(Ordering::Relaxed).saturating_sub(self.0.taken.load(Ordering::Relaxed))
    }

    /// Releases due operations to the workers until `until`, then wakes all waiting workers so that they stop. Blocks
    /// the calling thread.
    pub fn drive(&self, until: Instant) {
        while Instant::now() < until {
            self.release(Instant::now());
            let next = self.due_at(self.0.released.load(Ordering::Relaxed)).min(until);
            std::thread::sleep(next.saturating_duration_since(Instant::now()).max(SLEEP_MIN));
        }
        self.0.due.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_loop_schedule_has_the_configured_number_of_operations_per_second() {
        for per_second in [1, 3, 999, 1_000, 33_333, 1_000_000] {
            let schedule = Schedule::new(per_second);
            for second in 1..4 {
                assert_eq!(schedule.slots_due(second * SECOND_NS - 1), second * per_second);
            }
            for slot in 0..2_000 {
                let due = schedule.due_ns(slot);
                assert!(schedule.slots_due(due) > slot, "slot {slot} at {per_second}/s should be due at its due time");
                assert!(
                    due == 0 || schedule.slots_due(due - 1) <= slot,
                    "slot {slot} at {per_second}/s should not be due before its due time"
                );
            }
        }
    }

    /// Simulates a server that stalls for one second, with a single worker. Each operation of that second keeps its own
    /// due time.
    #[tokio::test]
    async fn latency_is_measured_from_the_scheduled_start_even_if_the_server_stalls() {
        let started = Instant::now();
        let schedule = Schedule::new(10);
        let pace = Pacer::new(schedule.clone(), started);
        let stopped_until = started + Duration::from_secs(1) - Duration::from_nanos(1);
        pace.release(stopped_until);
        assert_eq!(pace.backlog(), 10);
        for slot in 0..10 {
            let due = pace.slot().await.expect("the pacer is still open");
            assert_eq!(due, started + Duration::from_nanos(schedule.due_ns(slot)));
            assert!(due <= stopped_until);
        }
        pace.release(stopped_until);
        assert_eq!(pace.backlog(), 0, "each slot should be released only once");
        pace.0.due.close();
        assert!(pace.slot().await.is_none());
    }
}
