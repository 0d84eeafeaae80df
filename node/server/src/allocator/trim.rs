//! Returns the free pages of glibc's allocator, which RocksDB uses, to the system. See `docs/design/memory.md`.

use crate::memory::MemoryBudget;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use std::{
    sync::atomic::AtomicU64,
    time::{Duration, Instant},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a trim, as a multiple of its duration. A trim blocks the allocations of each arena in turn.
const PAUSE_FACTOR: u32 = 200;
/// Limits the pause after a trim during which the process was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Decides when to trim. All values are bytes of resident memory.
struct Trigger {
    /// The expected size of a node whose block cache is full. Below it, reusing free pages saves page faults.
    expected: u64,
    /// The growth that justifies another trim.
    step: u64,
    /// The lowest size since the last trim.
    lowest: u64,
}

impl Trigger {
    fn new(budget: &MemoryBudget) -> Trigger {
        Trigger { expected: budget.storage.saturating_add(budget.headroom), step: budget.headroom / 4, lowest: 0 }
    }

    /// Trims if the memory has grown enough, and returns the trim's duration.
    fn check(&mut self, resident: impl Fn() -> Option<u64>, trim: impl FnOnce()) -> Option<Duration> {
        let before = resident()?;
        self.lowest = self.lowest.min(before);
        if before <= self.expected || before - self.lowest < self.step {
            return None;
        }
        let started = Instant::now();
        trim();
        let duration = started.elapsed();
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
        loop {
            let check = move || (trigger.check(resident_bytes, trim), trigger);
            let Ok((duration, checked)) = tokio::task::spawn_blocking(check).await else { return };
            trigger = checked;
            let duration = duration.unwrap_or_default();
            seconds.inc_by(duration.as_secs_f64());
            tokio::time::sleep(duration.saturating_mul(PAUSE_FACTOR).clamp(CHECK_INTERVAL, PAUSE_MAX)).await;
        }
    }
}

/// Returns the process's resident anonymous memory, or `None` without `/proc`.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    value.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1_024)
}

fn trim() {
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
        let mut trigger = Trigger { expected: 500, step: 20, lowest: 0 };
        let mut trims = |before, after| {
            let resident = Cell::new(before);
            trigger.check(|| Some(resident.get()), || resident.set(after)).is_some()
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
    fn resident_size_includes_a_buffer_that_was_written() {
        let buffer = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(resident_bytes().unwrap() >= buffer.len() as u64);
    }
}
