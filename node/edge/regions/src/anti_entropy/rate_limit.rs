//! Limits the bytes per second that all passes of a node read together.

use parking_lot::Mutex;
use stator_environment::Environment;
use std::time::Duration;

pub struct RateLimit {
    bytes_per_second: u64,
    /// When the bytes consumed so far are paid for, on the node's elapsed clock.
    paid_at: Mutex<Duration>,
}

impl RateLimit {
    pub fn new(bytes_per_second: u64) -> RateLimit {
        RateLimit { bytes_per_second: bytes_per_second.max(1), paid_at: Mutex::default() }
    }

    /// Waits for as long as the rate requires for work that began at `begun`, on the elapsed clock.
    pub(super) async fn consume(&self, environment: &Environment, begun: Duration, bytes: u64) {
        let until = self.reserve(begun, bytes);
        environment.sleep(until.saturating_sub(environment.clock.elapsed())).await;
    }

    fn reserve(&self, begun: Duration, bytes: u64) -> Duration {
        let mut paid_at = self.paid_at.lock();
        let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_second);
        *paid_at = begun.max(*paid_at).saturating_add(cost);
        *paid_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_work_shares_the_rate_and_idle_time_earns_no_burst() {
        let (limit, second) = (RateLimit::new(1_000), Duration::from_secs(1));
        assert_eq!(limit.reserve(Duration::ZERO, 2_000), 2 * second);
        assert_eq!(limit.reserve(second, 1_000), 3 * second);
        assert_eq!(limit.reserve(60 * second, 1_000), 61 * second);
    }
}
