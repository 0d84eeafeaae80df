//! A clock that follows tokio's time.

use stator_environment::{Clock, SystemClock};
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// A clock that follows tokio's time, which a test can pause. Its wall time can be set forward or back.
pub struct TestClock {
    origin: Instant,
    wall_ms_at_origin: u64,
    elapsed_at_origin: Duration,
    /// The speed of both the wall clock and the monotonic clock, in percent of the speed of tokio's time.
    speed_percent: u32,
    is_wall_stopped: bool,
    ahead_ms: AtomicI64,
}

impl TestClock {
    /// The default monotonic reading at the start. It is not zero, because code may subtract a duration from it.
    const UPTIME: Duration = Duration::from_secs(3_600);

    /// Returns a clock that starts in January 2027, on a machine that has been up for an hour.
    pub fn new() -> Arc<TestClock> {
        TestClock::starting_at(1_800_003_600_000, TestClock::UPTIME)
    }

    /// Returns a clock that starts with this Unix time in milliseconds and this monotonic reading.
    pub fn starting_at(wall_ms: u64, elapsed: Duration) -> Arc<TestClock> {
        Arc::new(TestClock::running(wall_ms, elapsed))
    }

    /// Returns a clock that starts with the operating system's readings, for tests that run in real time.
    pub fn system() -> Arc<TestClock> {
        TestClock::starting_at(SystemClock.wall_ms(), SystemClock.elapsed())
    }

    /// Returns a clock whose wall time stays at `wall_ms`. Its monotonic reading advances.
    pub fn stopped_at(wall_ms: u64) -> Arc<TestClock> {
        Arc::new(TestClock { is_wall_stopped: true, ..TestClock::running(wall_ms, TestClock::UPTIME) })
    }

    fn running(wall_ms: u64, elapsed: Duration) -> TestClock {
        TestClock {
            origin: Instant::now(),
            wall_ms_at_origin: wall_ms,
            elapsed_at_origin: elapsed,
            speed_percent: 100,
            is_wall_stopped: false,
            ahead_ms: AtomicI64::new(0),
        }
    }

    /// Returns a clock for another machine. It has the same starting time and no skew, and can be set independently.
    pub fn fork(&self) -> Arc<TestClock> {
        self.fork_with_speed(100)
    }

    /// Like [`TestClock::fork`], but the new clock has run at `speed_percent` of tokio's speed since the starting time.
    pub fn fork_with_speed(&self, speed_percent: u32) -> Arc<TestClock> {
        Arc::new(TestClock { speed_percent, ahead_ms: AtomicI64::new(0), ..*self })
    }

    /// Sets how many milliseconds the wall time is ahead of the true time. A negative value sets it back.
    pub fn set_ahead(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    fn since_origin(&self) -> Duration {
        self.origin.elapsed() * self.speed_percent / 100
    }
}

impl Clock for TestClock {
    fn wall_ms(&self) -> u64 {
        let passed_ms = if self.is_wall_stopped { 0 } else { self.since_origin().as_millis() as u64 };
        (self.wall_ms_at_origin + passed_ms).saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }

    fn elapsed(&self) -> Duration {
        self.elapsed_at_origin + self.since_origin()
    }

    fn real_duration(&self, duration: Duration) -> Duration {
        // Skip the multiplication at normal speed, because it overflows for a timeout of `Duration::MAX`.
        if self.speed_percent == 100 { duration } else { duration * 100 / self.speed_percent }
    }
}
