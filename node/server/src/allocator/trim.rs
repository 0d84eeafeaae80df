//! Returns the allocators' free pages to the system. See `docs/design/memory.md`.

use crate::memory::MemoryBudget;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_environment::os::{cpu_time, resident_bytes};
use std::{
    sync::atomic::AtomicU64,
    time::{Duration, Instant},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a trim, as a multiple of its duration. A trim blocks the allocations of each arena in turn.
const PAUSE_FACTOR: u32 = 200;
/// Limits the pause after a trim during which the process was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The node is idle while it uses less than this share of one core.
const IDLE_LOAD_MAX: f64 = 0.2;
/// The number of successive idle checks after which a node trims once. Its cached log entries have expired by then.
const IDLE_CHECKS: u32 = 25;

/// Decides when to trim. Sizes are bytes of resident memory.
#[derive(Default)]
struct Trigger {
    /// The expected size of a node whose block cache is full. Below it, reusing free pages saves page faults.
    expected: u64,
    /// The growth that justifies another trim.
    step: u64,
    /// The lowest size since the last trim.
    lowest: u64,
    /// The process's CPU time at the last check.
    cpu_time: Duration,
    idle_checks: u32,
}

impl Trigger {
    fn new(budget: &MemoryBudget) -> Trigger {
        let expected = budget.storage.saturating_add(budget.headroom);
        Trigger { expected, step: budget.headroom / 4, ..Trigger::default() }
    }

    /// Trims if the memory has grown enough or the node has become idle, and returns the trim's duration. `pause` is
    /// the time since the last check.
    fn check(
        &mut self,
        pause: Duration,
        cpu_time: Duration,
        resident: impl Fn() -> Option<u64>,
        trim: impl FnOnce(),
    ) -> Option<Duration> {
        let before = resident()?;
        self.lowest = self.lowest.min(before);
        let is_idle = cpu_time.saturating_sub(self.cpu_time) < pause.mul_f64(IDLE_LOAD_MAX);
        self.idle_checks = if is_idle { self.idle_checks.saturating_add(1) } else { 0 };
        self.cpu_time = cpu_time;
        let has_grown = before > self.expected && before - self.lowest >= self.step;
        if !has_grown && self.idle_checks != IDLE_CHECKS {
            return None;
        }
        let started = Instant::now();
        trim();
        let duration = started.elapsed();
        // The trim itself must not count as load, which would lead to another.
        self.cpu_time += duration;
        self.lowest = resident().unwrap_or(before);
        tracing::debug!(before, after = self.lowest, ?duration, "returned free memory to the system");
        Some(duration)
    }
}

/// Registers the metric of the trims, and returns the task that runs them.
pub fn trim_periodically(budget: &MemoryBudget, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
    let (mut trigger, seconds) = (Trigger::new(budget), Counter::<f64, AtomicU64>::default());
    registry.register("stator_memory_trim_seconds", "Time spent returning free memory to the system", seconds.clone());
    async move {
        let mut pause = CHECK_INTERVAL;
        loop {
            let check = move || (trigger.check(pause, cpu_time(), resident_bytes, trim), trigger);
            let Ok((duration, checked)) = tokio::task::spawn_blocking(check).await else { return };
            trigger = checked;
            let duration = duration.unwrap_or_default();
            seconds.inc_by(duration.as_secs_f64());
            pause = duration.saturating_mul(PAUSE_FACTOR).clamp(CHECK_INTERVAL, PAUSE_MAX);
            tokio::time::sleep(pause).await;
        }
    }
}

fn trim() {
    // SAFETY: this is the signature in `mimalloc.h`. The function is thread-safe.
    #[allow(unsafe_code)]
    unsafe extern "C" {
        safe fn mi_collect(force: bool);
    }
    mi_collect(true);
    // RocksDB uses glibc's allocator.
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the signature in `malloc.h`. The function is thread-safe and accepts any padding.
        #[allow(unsafe_code)]
        unsafe extern "C" {
            safe fn malloc_trim(padding: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn check_trims_only_above_the_expected_size_and_after_growth() {
        let mut trigger = Trigger { expected: 500, step: 20, ..Trigger::default() };
        let mut trims = |before, after| {
            let resident = Cell::new(before);
            trigger.check(CHECK_INTERVAL, Duration::ZERO, || Some(resident.get()), || resident.set(after)).is_some()
        };
        assert!(!trims(500, 400));
        assert!(trims(501, 400));
        // Memory that is in use must not cause a trim every second.
        assert!(trims(700, 700));
        assert!(!trims(719, 700));
        assert!(!trims(600, 600));
        assert!(trims(620, 600));
    }

    #[test]
    fn check_below_the_expected_size_trims_once_after_each_period_of_load() {
        let mut trigger = Trigger { expected: 500, ..Trigger::default() };
        let mut trims = |cpu_seconds| {
            trigger.check(CHECK_INTERVAL, Duration::from_secs(cpu_seconds), || Some(100), || ()).is_some()
        };
        assert!(!(1..100).any(&mut trims));
        for cpu_seconds in [1_000, 2_000] {
            assert_eq!((0..100).filter(|_| trims(cpu_seconds)).count(), 1);
        }
    }

    #[test]
    fn check_under_a_light_load_trims_once_although_the_pause_after_a_trim_is_long() {
        let (mut trigger, mut cpu_time) = (Trigger { expected: 500, ..Trigger::default() }, Duration::ZERO);
        let (mut pause, mut trims) = (CHECK_INTERVAL, 0);
        for _ in 0..100 {
            cpu_time += pause / 10;
            let has_trimmed = trigger.check(pause, cpu_time, || Some(100), || trims += 1).is_some();
            pause = if has_trimmed { PAUSE_MAX } else { CHECK_INTERVAL };
        }
        assert_eq!(trims, 1);
    }
}
