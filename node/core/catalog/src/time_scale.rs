//! The factor by which the endurance test shortens retention periods and background schedules.

use serde::{Deserialize, Serialize};
use std::{num::NonZeroU32, time::Duration};

/// Polls and uploads would otherwise become busy loops.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// How many times shorter than usual the retention periods and background schedules are. It is 1 outside of tests.
/// Clocks, deadlines and consensus timing are not affected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TimeScale(pub NonZeroU32);

impl Default for TimeScale {
    fn default() -> TimeScale {
        TimeScale(NonZeroU32::MIN)
    }
}

impl TimeScale {
    /// Divides `period` by the factor, but never shortens it to less than a second.
    pub fn shorten(self, period: Duration) -> Duration {
        (period / self.0.get()).max(period.min(PERIOD_MIN))
    }

    /// Like [`TimeScale::shorten`], in milliseconds.
    pub fn shorten_ms(self, period_ms: u64) -> u64 {
        self.shorten(Duration::from_millis(period_ms)).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortening_divides_a_period_down_to_one_second_and_never_lengthens_it() {
        let scale = TimeScale(NonZeroU32::new(960).expect("not zero"));
        for (period_ms, expected_ms) in [(86_400_000, 90_000), (30_000, 1_000), (500, 500)] {
            assert_eq!(scale.shorten_ms(period_ms), expected_ms);
            assert_eq!(TimeScale::default().shorten_ms(period_ms), period_ms);
        }
    }
}
