//! Limits the combined read rate, in bytes per second, of all anti-entropy passes on a node.

use parking_lot::Mutex;
use stator_environment::Environment;
use std::time::Duration;

pub struct RateLimit {
    bytes_per_second: u64,
    /// The monotonic time at which all reads so far would have finished if they had run at exactly the permitted rate.
    reserved_until: Mutex<Duration>,
}

impl RateLimit {
    pub fn new(bytes_per_second: u64) -> RateLimit {
        RateLimit { bytes_per_second: bytes_per_second.max(1), reserved_until: Mutex::default() }
    }

    /// Sleeps long enough to stay within the rate limit. The caller has read `bytes` since the monotonic time
    /// `started_at`.
    pub(super) async fn consume(&self, environment: &Environment, started_at: Duration, bytes: u64) {
        let until = self.reserve(started_at, bytes);
        environment.sleep(until.saturating_sub(environment.clock.elapsed())).await;
    }

    fn reserve(&self, started_at: Duration, bytes: u64) -> Duration {
        let mut reserved_until = self.reserved_until.lock();
        let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_second);
        *reserved_until = started_at.max(*reserved_until).saturating_add(cost);
        *reserved_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_is_shared_by_concurrent_readers_and_allows_no_burst_after_idling() {
        let (limit, second) = (RateLimit::new(1_000), Duration::from_secs(1));
        assert_eq!(limit.reserve(Duration::ZERO, 2_000), 2 * second);
        assert_eq!(limit.reserve(second, 1_000), 3 * second);
        assert_eq!(limit.reserve(60 * second, 1_000), 61 * second);
    }
}
