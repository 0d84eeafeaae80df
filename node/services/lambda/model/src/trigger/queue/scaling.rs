//! Decides how many batches of one queue's mapping run at a time. Source of the numbers: Lambda Developer Guide,
//! "Configuring scaling behavior for SQS event source mappings".

use std::time::Duration;

const FIRST_LIMIT: u32 = 5;
/// The time between two increases of the limit, which is Lambda's rate of 300 a minute.
pub const GROWTH_INTERVAL: Duration = Duration::from_millis(200);
/// The time after a throttle in which the limit does not grow.
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// The running batches of a mapping, and their limit. The limit grows while it is reached, and shrinks after a failure
/// or a throttle. All times are on a monotonic clock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scaling {
    limit: u32,
    running: u32,
    /// The number of running batches that wait because their function could not be called.
    throttled: u32,
    grows_at: Duration,
}

impl Default for Scaling {
    fn default() -> Scaling {
        Scaling { limit: FIRST_LIMIT, running: 0, throttled: 0, grows_at: Duration::ZERO }
    }
}

impl Scaling {
    /// Returns whether the mapping may receive another batch. It may not while one is throttled, because each receive
    /// brings a message closer to its dead-letter queue.
    pub fn has_room(&mut self, concurrency_max: u32, now: Duration) -> bool {
        if self.throttled > 0 || self.running >= concurrency_max {
            return false;
        }
        if self.running >= self.limit && now >= self.grows_at {
            (self.limit, self.grows_at) = (self.limit + 1, now + GROWTH_INTERVAL);
        }
        self.running < self.limit
    }

    /// Returns the number of running batches.
    pub fn running(&self) -> u32 {
        self.running
    }

    /// Counts a new batch.
    pub fn start(&mut self) {
        self.running += 1;
    }

    /// Counts the end of a batch. `has_failed` is whether it failed as a whole.
    pub fn finish(&mut self, has_failed: bool) {
        self.running = self.running.saturating_sub(1);
        self.limit = (self.limit - u32::from(has_failed)).max(1);
    }

    /// Counts a running batch that must wait before it calls the function again.
    pub fn pause(&mut self, now: Duration) {
        self.throttled += 1;
        self.limit = self.running.saturating_sub(self.throttled).clamp(1, self.limit);
        self.grows_at = now + THROTTLE_PAUSE;
    }

    /// Counts the end of such a wait.
    pub fn resume(&mut self) {
        self.throttled = self.throttled.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts as many batches as the limits allow, and returns the number that are running.
    fn fill(scaling: &mut Scaling, concurrency_max: u32, now_ms: u64) -> u32 {
        while scaling.has_room(concurrency_max, Duration::from_millis(now_ms)) {
            scaling.start();
        }
        scaling.running()
    }

    #[test]
    fn concurrency_grows_with_a_backlog_up_to_the_maximum() {
        let mut scaling = Scaling::default();
        assert_eq!([0, 100, 200, 400, 600].map(|now_ms| fill(&mut scaling, 8, now_ms)), [6, 6, 7, 8, 8]);
    }

    #[test]
    fn throttled_batch_stops_receives_and_lowers_the_limit() {
        let mut scaling = Scaling::default();
        fill(&mut scaling, 4, 0);
        (0..2).for_each(|_| scaling.pause(Duration::ZERO));
        (0..2).for_each(|_| scaling.finish(false));
        assert_eq!(fill(&mut scaling, 4, 5_000), 2);
        (0..2).for_each(|_| scaling.resume());
        assert_eq!([500, 1_000].map(|now_ms| fill(&mut scaling, 4, now_ms)), [2, 3]);
    }
}
