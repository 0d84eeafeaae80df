//! Exponential backoff, computed by backon. It reads no clock and no random source, so the simulation can replay it.
//!
//! The retry schedules that AWS documents, such as SNS's delivery policies, are in their services.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use backon::{BackoffBuilder, ExponentialBuilder};
use std::time::Duration;

/// Bounds the work for a large number of retries. After this many doublings, a millisecond has grown to 49 days.
const DOUBLINGS_MAX: u32 = 32;

/// Delays that double from `min` up to `max`, and then stay there. They are rounded to whole milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    pub min: Duration,
    /// No delay is longer, even with jitter or with a greater `min`.
    pub max: Duration,
}

impl Backoff {
    pub const fn from_millis(min: u64, max: u64) -> Backoff {
        Backoff { min: Duration::from_millis(min), max: Duration::from_millis(max) }
    }

    /// Returns the delay after this many earlier `retries`, which is `min` for 0.
    pub fn delay(self, retries: u32) -> Duration {
        self.nth(ExponentialBuilder::new().with_min_delay(self.min).with_max_delay(self.max), retries)
    }

    /// Returns the delay that follows `previous`, which is `min` after a delay of zero.
    pub fn after(self, previous: Duration) -> Duration {
        if previous < self.min { self.delay(0) } else { Backoff { min: previous, ..self }.delay(1) }
    }

    /// Returns between half and all of [`delay`](Self::delay). The same `random` number gives the same result.
    pub fn delay_with_jitter(self, retries: u32, random: u64) -> Duration {
        // backon adds up to 100% after it has applied the maximum.
        let halves = ExponentialBuilder::new().with_min_delay(self.min / 2).with_max_delay(self.max / 2);
        self.nth(halves.with_jitter().with_jitter_seed(random), retries)
    }

    fn nth(self, builder: ExponentialBuilder, retries: u32) -> Duration {
        let delay = builder.without_max_times().build().nth(retries.min(DOUBLINGS_MAX) as usize).unwrap_or(self.max);
        // backon multiplies as `f32`, so twice 100 ms is 200.000003 ms.
        let rounded_ms = u64::try_from((delay.as_micros() + 500) / 1_000).unwrap_or(u64::MAX);
        Duration::from_millis(rounded_ms).min(self.max)
    }
}
