//! A node's two clocks: wall time, which can jump, and monotonic elapsed time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A node's wall clock and monotonic clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns milliseconds since the Unix epoch. Wall time can jump in either direction, so use it only for the
    /// purposes listed under "Time" in `docs/design/architecture.md`.
    fn wall_ms(&self) -> u64;

    /// Returns `false` while the wall time may be far off, because the node has not compared it with other clocks yet,
    /// or these disagree. Data that expires must not be dated then.
    fn is_synchronized(&self) -> bool {
        true
    }

    /// Returns the monotonic time since a fixed point before this process started. It includes time during which the
    /// machine was suspended, so that leases also expire during a suspension.
    fn elapsed(&self) -> Duration;

    /// Converts a duration on this clock to the duration that a tokio timer must wait. The two differ only in the
    /// simulation, where clocks can run fast or slow.
    fn real_duration(&self, duration: Duration) -> Duration {
        duration
    }
}

/// The operating system's clocks.
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall_ms(&self) -> u64 {
        // Map a time before 1970 to zero, which is lower than every timestamp in use.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
    }

    fn elapsed(&self) -> Duration {
        let now = rustix::time::clock_gettime(crate::os::CLOCK_WITH_SUSPENSION);
        Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
    }
}
