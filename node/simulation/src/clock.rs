//! A node's clocks in simulated time: they may run fast or slow, and its wall clock may jump.

use parking_lot::Mutex;
use stator_environment::Clock;
use std::time::Duration;
use tokio::time::Instant;

/// The Unix time at which simulated wall clocks start: 2026-01-01.
const WALL_MS_AT_START: u64 = 1_767_225_600_000;

/// Initial reading of the monotonic clocks. It is not zero, because code may subtract a duration from it right after
/// the start.
const ELAPSED_AT_START: Duration = Duration::from_secs(3_600);

/// Returns the Unix time in milliseconds that a correct wall clock shows at `since_start` into the simulation.
pub fn true_wall_ms(since_start: Duration) -> u64 {
    WALL_MS_AT_START + (ELAPSED_AT_START + since_start).as_millis() as u64
}

/// A node's clock, which ticks `rate` times as fast as simulated time.
pub struct SimulatedClock {
    pace: Mutex<Pace>,
    wall_offset_ms: Mutex<i64>,
    /// Wall clock offset in milliseconds that is shared by all nodes of the cluster.
    shift_ms: Mutex<i64>,
}

/// A clock's reading at one instant, and the rate at which the clock has ticked since.
#[derive(Clone, Copy)]
struct Pace {
    at: Instant,
    reading: Duration,
    rate: f64,
}

impl Pace {
    fn elapsed(self) -> Duration {
        let since = self.at.elapsed();
        self.reading + if self.rate == 1.0 { since } else { since.mul_f64(self.rate) }
    }
}

impl SimulatedClock {
    /// Creates a clock that shows the correct time, given that the simulation started `since_start` ago.
    pub fn new(since_start: Duration, rate: f64) -> SimulatedClock {
        let reading = ELAPSED_AT_START + since_start;
        let pace = Mutex::new(Pace { at: Instant::now(), reading, rate });
        SimulatedClock { pace, wall_offset_ms: Mutex::new(0), shift_ms: Mutex::new(0) }
    }

    /// Changes the clock's rate. Sleeps already in progress still end according to the previous rate.
    pub fn set_rate(&self, rate: f64) {
        let mut pace = self.pace.lock();
        *pace = Pace { at: Instant::now(), reading: pace.elapsed(), rate };
    }

    /// Moves the wall clock, as an operator or a time daemon may do at any time.
    pub fn jump(&self, by_ms: i64) {
        *self.wall_offset_ms.lock() += by_ms;
    }

    /// Sets the wall clock offset that all nodes of the cluster share.
    pub fn shift(&self, by_ms: i64) {
        *self.shift_ms.lock() = by_ms;
    }

    /// Undoes all jumps of the wall clock.
    pub fn undo_jumps(&self) {
        *self.wall_offset_ms.lock() = 0;
    }
}

impl Clock for SimulatedClock {
    fn wall_ms(&self) -> u64 {
        let elapsed_ms = self.elapsed().as_millis() as u64;
        (WALL_MS_AT_START + elapsed_ms).saturating_add_signed(*self.wall_offset_ms.lock() + *self.shift_ms.lock())
    }

    fn elapsed(&self) -> Duration {
        self.pace.lock().elapsed()
    }

    fn real_duration(&self, duration: Duration) -> Duration {
        let rate = self.pace.lock().rate;
        // On a slow clock, scaling the maximum duration would overflow, so the result saturates.
        if rate == 1.0 {
            duration
        } else {
            Duration::try_from_secs_f64(duration.as_secs_f64() / rate).unwrap_or(Duration::MAX)
        }
    }
}
