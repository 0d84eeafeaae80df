//! A clock for retention and expiry decisions: wall time that ignores forward jumps.
//!
//! Data that is retained for a day must not be deleted early because the clock was set forward. If the wall clock is
//! already wrong at startup, that is not detected.

use crate::Clock;
use std::{sync::Arc, time::Duration};

/// A wall clock that ignores forward jumps, for code that deletes data by age.
pub struct AgeClock {
    clock: Arc<dyn Clock>,
    start_wall_ms: u64,
    start_elapsed: Duration,
}

impl AgeClock {
    pub fn new(clock: Arc<dyn Clock>) -> AgeClock {
        let (start_wall_ms, start_elapsed) = (clock.wall_ms(), clock.elapsed());
        AgeClock { clock, start_wall_ms, start_elapsed }
    }

    /// Returns the wall time in milliseconds since the Unix epoch, capped at the wall time when this clock was created
    /// plus the monotonic time that has elapsed since then.
    pub fn now_ms(&self) -> u64 {
        let passed = self.clock.elapsed().saturating_sub(self.start_elapsed);
        let max_ms = self.start_wall_ms.saturating_add(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX));
        self.clock.wall_ms().min(max_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A manually set clock. Both readings are in milliseconds.
    struct ManualClock {
        wall: AtomicU64,
        elapsed: AtomicU64,
    }

    impl Clock for ManualClock {
        fn wall_ms(&self) -> u64 {
            self.wall.load(Ordering::Relaxed)
        }

        fn elapsed(&self) -> Duration {
            Duration::from_millis(self.elapsed.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn now_ms_ignores_forward_jump_of_wall_clock() {
        let clock = Arc::new(ManualClock { wall: AtomicU64::new(1_000), elapsed: AtomicU64::new(50) });
        let age = AgeClock::new(clock.clone());
        for (wall, elapsed, now) in [(1_000, 50, 1_000), (1_200, 250, 1_200), (90_000_000, 350, 1_300), (700, 450, 700)]
        {
            clock.wall.store(wall, Ordering::Relaxed);
            clock.elapsed.store(elapsed, Ordering::Relaxed);
            assert_eq!(age.now_ms(), now);
        }
    }
}
