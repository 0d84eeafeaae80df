//! Limits the read capacity that a migration consumes.

use std::{cell::Cell, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

/// The size that one strongly consistent read capacity unit pays for.
pub const UNIT_BYTES: f64 = 4_096.0;
/// The cost of a full Scan page of 1 MB.
pub const PAGE_UNITS: f64 = 256.0;
/// Upper bound on the cost of one request, so that a wrong `ConsumedCapacity` cannot stop all reads.
const REQUEST_UNITS_MAX: f64 = 10_000.0;

/// A rate limiter for requests whose cost is known only from their responses.
pub struct Budget {
    /// At least 1.
    pub units_per_second: f64,
    /// The time at which all earlier requests are paid for.
    paid_at: Cell<Instant>,
    /// Admits waiting requests in order.
    queue: Mutex<()>,
}

impl Budget {
    pub fn new(units_per_second: u64) -> Budget {
        let units_per_second = units_per_second.max(1) as f64;
        Budget { units_per_second, paid_at: Cell::new(Instant::now()), queue: Mutex::new(()) }
    }

    /// Waits until earlier requests are paid for, then charges the estimated cost of the next one.
    pub async fn reserve(&self, estimate: f64) {
        let _first_in_queue = self.queue.lock().await;
        while Instant::now() < self.paid_at.get() {
            sleep_until(self.paid_at.get()).await;
        }
        self.paid_at.set(Instant::now() + self.duration(estimate));
    }

    /// Replaces a reserved estimate with the units that the request consumed.
    pub fn settle(&self, estimate: f64, consumed: f64) {
        let charged = self.paid_at.get() + self.duration(consumed);
        self.paid_at.set(charged.checked_sub(self.duration(estimate)).unwrap_or(charged));
    }

    fn duration(&self, units: f64) -> Duration {
        Duration::try_from_secs_f64(units.min(REQUEST_UNITS_MAX) / self.units_per_second).unwrap_or_default()
    }
}
