//! Admission control: limits the number of concurrent requests and the memory of their bodies. A request that exceeds a
//! budget is rejected before any work is done for it.

use crate::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;
use stator_aws::Error;
use stator_environment::Share;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// A request body up to this size may use the whole memory budget, including the headroom that larger bodies must leave
/// free.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;
/// Headroom that large bodies must leave for small requests, capped at 1/32 of the budget.
const HEADROOM_BYTES_MAX: usize = 1 << 20;
/// A request whose parsed form needs more bytes than this must leave a quarter of the memory budget free for request
/// bodies and smaller requests.
const SMALL_PARSED_BYTES_MAX: usize = 1 << 20;

/// A limit on the bytes or requests that can be reserved at the same time.
pub struct Budget {
    reserved: AtomicUsize,
    max: usize,
}

impl Budget {
    pub fn new(max: usize) -> Arc<Budget> {
        Arc::new(Budget { reserved: AtomicUsize::new(0), max })
    }

    /// Reserves `amount` if at least `headroom` stays free. An amount that does not fit is never added, not even
    /// briefly, because that would make concurrent small reservations fail.
    fn reserve(&self, amount: usize, headroom: usize) -> bool {
        let add = |reserved: usize| reserved.checked_add(amount).filter(|sum| *sum <= self.max - headroom);
        amount == 0 || self.reserved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    fn large_body_headroom(&self) -> usize {
        (self.max / 32).min(HEADROOM_BYTES_MAX)
    }
}

/// A reserved part of a budget, released when dropped.
pub struct Reservation {
    budget: Arc<Budget>,
    amount: usize,
}

impl Reservation {
    pub fn empty(budget: &Arc<Budget>) -> Reservation {
        Reservation { budget: budget.clone(), amount: 0 }
    }

    /// Reserves `amount` more. Returns `false` and leaves the reservation unchanged if the budget is too low.
    pub fn grow(&mut self, amount: usize) -> bool {
        let is_small = self.amount.saturating_add(amount) <= SMALL_BODY_BYTES_MAX;
        self.grow_with_headroom(amount, if is_small { 0 } else { self.budget.large_body_headroom() })
    }

    /// Like [`grow`](Reservation::grow), but for the parsed form of a request. Leaves headroom for bodies, because
    /// parsing can wait for memory, whereas a body that does not fit is rejected.
    pub fn grow_for_parsing(&mut self, bytes: usize) -> bool {
        let (budget, is_small) = (&self.budget, bytes <= SMALL_PARSED_BYTES_MAX);
        let headroom = if is_small { budget.large_body_headroom() / 2 } else { budget.max / 4 };
        self.grow_with_headroom(bytes, headroom)
    }

    fn grow_with_headroom(&mut self, amount: usize, headroom: usize) -> bool {
        let fits = self.budget.reserve(amount, headroom);
        if fits {
            self.amount += amount;
        }
        fits
    }

    /// Grows the reservation to at least `amount`. Returns `false` if the budget is too low.
    pub fn grow_to(&mut self, amount: usize) -> bool {
        self.grow(amount.saturating_sub(self.amount))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.reserved.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// A slot for one request or connection in a budget. A gauge tracks how many permits are held.
pub struct Permit {
    _reservation: Option<Reservation>,
    _share: Option<Share>,
    _counted: Counted,
}

impl Permit {
    /// Takes a permit from the budget, or returns `None` if all permits are in use.
    pub fn acquire(budget: &Arc<Budget>, gauge: &Gauge) -> Option<Permit> {
        let mut reservation = Reservation::empty(budget);
        reservation.grow(1).then(|| Permit {
            _reservation: Some(reservation),
            _share: None,
            _counted: Counted::new(gauge),
        })
    }

    /// Returns a permit for a slot of a fair pool.
    pub(crate) fn of_share(share: Share, gauge: &Gauge) -> Permit {
        Permit { _reservation: None, _share: Some(share), _counted: Counted::new(gauge) }
    }
}

/// Adds one to a gauge until it is dropped.
pub(crate) struct Counted(Gauge);

impl Counted {
    pub fn new(gauge: &Gauge) -> Counted {
        gauge.inc();
        Counted(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Counts a request as shed, and returns the throttling error for it.
pub fn shed(metrics: &Metrics) -> Error {
    metrics.shed_requests.inc();
    Error::Throttled("The node has too many requests in progress. Retry the request later.".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_stay_within_budget_and_are_released_on_drop() {
        let budget = Budget::new(10);
        let mut first = Reservation::empty(&budget);
        let mut second = Reservation::empty(&budget);
        assert!(first.grow(7));
        assert!(!second.grow(4));
        assert!(second.grow(3));
        assert!(!second.grow(usize::MAX));
        drop(first);
        assert!(second.grow(7));
        assert!(!second.grow(1));
    }

    #[test]
    fn large_requests_leave_headroom_for_small_requests() {
        let budget = Budget::new(64 << 20);
        let mut parsed = Reservation::empty(&budget);
        assert!(parsed.grow_for_parsing(48 << 20) && !parsed.grow_for_parsing(2 << 20));
        let mut large = Reservation::empty(&budget);
        assert!(large.grow(15 << 20) && !large.grow(1));
        assert!(parsed.grow_for_parsing(512 << 10) && !parsed.grow_for_parsing(1));
        assert!(Reservation::empty(&budget).grow(SMALL_BODY_BYTES_MAX));
    }
}
