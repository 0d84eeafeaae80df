//! Generates the start timestamps of commands: the wall-clock time, unless a partition has reported a later timestamp.
//!
//! A partition rejects commands that started before its low-water mark, which follows the clock. If all clocks of a
//! cluster were ahead and are then set back, the low-water marks are in the future. A start timestamp only has to be
//! the same in all attempts of a command, so the node continues from the timestamp that such a partition reports, like
//! a Lamport clock.

use parking_lot::RwLock;
use stator_environment::Clock;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct StartTsClock {
    /// The highest lower bound for start timestamps that a partition has reported (ms since 1970), and the monotonic
    /// time of that report.
    reported: RwLock<Option<(u64, Duration)>>,
}

impl StartTsClock {
    /// Returns the start timestamp for a new command, in milliseconds since 1970.
    pub fn now_ms(&self, clock: &dyn Clock) -> u64 {
        let reported = *self.reported.read();
        // A partition may have reported a start timestamp that is ahead of the wall clock. Advance that timestamp at
        // half speed, so that the wall clock eventually catches up with it.
        let since = |at: Duration| clock.elapsed().saturating_sub(at).as_millis() as u64 / 2;
        reported.map_or(0, |(start_ms, at)| start_ms.saturating_add(since(at))).max(clock.wall_ms())
    }

    /// Ensures that all future start timestamps are at least the given time, in milliseconds since 1970.
    pub fn advance(&self, start_ms: u64, clock: &dyn Clock) {
        if start_ms > self.now_ms(clock) {
            *self.reported.write() = Some((start_ms, clock.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SECOND, TestClock, sleep};

    #[tokio::test(start_paused = true)]
    async fn transaction_start_clock_runs_at_half_speed_while_it_is_ahead_of_the_wall_clock() {
        let (start_ts_clock, clock) = (StartTsClock::default(), TestClock::new());
        let origin_ms = clock.wall_ms();
        // Each case: seconds to wait, the timestamp that a partition reports, and the expected next start timestamp.
        // Timestamps are in ms since the test started.
        for (seconds, reported_ms, next_ms) in
            [(1, 0, 1_000), (0, 9_000, 9_000), (2, 9_500, 10_000), (2, 12_000, 12_000), (2, 0, 13_000), (20, 0, 27_000)]
        {
            sleep(seconds * SECOND).await;
            start_ts_clock.advance(origin_ms + reported_ms, &*clock);
            assert_eq!(start_ts_clock.now_ms(&*clock) - origin_ms, next_ms);
        }
    }
}
