//! The births that a node gives its commands: the time of its clock, unless partitions have been further than that.
//!
//! A partition refuses commands that are born below its mark, and the mark follows the clock. If all clocks of a cluster were ahead and are
//! set back, the marks lie in the future. A birth only has to be the same in all attempts of a command, so the node goes on from the
//! births that such a partition knows, as a Lamport clock does.

use parking_lot::RwLock;
use stator_environment::Clock;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Births {
    /// The latest birth that a partition has told, and when that was on the elapsed clock.
    told: RwLock<Option<(u64, Duration)>>,
}

impl Births {
    /// In milliseconds since 1970.
    pub fn now_ms(&self, clock: &dyn Clock) -> u64 {
        let told = *self.told.read();
        // At half the speed, so that the wall clock catches up in the end.
        let since = |at: Duration| clock.elapsed().saturating_sub(at).as_millis() as u64 / 2;
        told.map_or(0, |(birth_ms, at)| birth_ms.saturating_add(since(at))).max(clock.wall_ms())
    }

    /// No birth is below this one from now on.
    pub fn advance(&self, birth_ms: u64, clock: &dyn Clock) {
        if birth_ms > self.now_ms(clock) {
            *self.told.write() = Some((birth_ms, clock.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SECOND, TestClock, sleep};

    #[tokio::test(start_paused = true)]
    async fn births_go_on_from_the_latest_told_at_half_speed_until_the_clock_catches_up() {
        let (births, clock) = (Births::default(), TestClock::new());
        let begun_ms = clock.wall_ms();
        // So many seconds pass and a birth is told; then the next birth. Both in milliseconds since the beginning.
        for (seconds, told_ms, next_ms) in
            [(1, 0, 1_000), (0, 9_000, 9_000), (2, 9_500, 10_000), (2, 12_000, 12_000), (2, 0, 13_000), (20, 0, 27_000)]
        {
            sleep(seconds * SECOND).await;
            births.advance(begun_ms + told_ms, &*clock);
            assert_eq!(births.now_ms(&*clock) - begun_ms, next_ms);
        }
    }
}
