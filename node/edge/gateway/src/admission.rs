//! Admission: how many requests are worked on at once, and how much memory their bodies have. What exceeds a budget is refused
//! before it costs anything.

use crate::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;
use stator_api::ApiError;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// A body up to this size may use the whole budget.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;
/// Larger bodies leave this much to smaller requests, or 1/32 of the budget if that is less.
const SPARED_BYTES_MAX: usize = 1 << 20;
/// A parsed request above this size leaves a quarter of the budget to bodies and smaller requests.
const SMALL_PARSED_BYTES_MAX: usize = 1 << 20;

/// A number of bytes or of requests that may be reserved at once.
pub(crate) struct Budget {
    reserved: AtomicUsize,
    max: usize,
}

impl Budget {
    pub fn new(max: usize) -> Arc<Budget> {
        Arc::new(Budget { reserved: AtomicUsize::new(0), max })
    }

    /// Reserves `amount` if at least `spared` stays free. A large amount that does not fit is never added, not even
    /// briefly, because concurrent small ones would be refused.
    fn reserve(&self, amount: usize, spared: usize) -> bool {
        let add = |reserved: usize| reserved.checked_add(amount).filter(|sum| *sum <= self.max - spared);
        amount == 0 || self.reserved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    fn spared_by_large_bodies(&self) -> usize {
        (self.max / 32).min(SPARED_BYTES_MAX)
    }
}

/// Part of a budget, given back when dropped.
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    amount: usize,
}

impl Reservation {
    pub fn empty(budget: &Arc<Budget>) -> Reservation {
        Reservation { budget: budget.clone(), amount: 0 }
    }

    /// Reserves `amount` more. `false`: the budget has less than that left, and the reservation stays as it was.
    pub fn grow(&mut self, amount: usize) -> bool {
        let is_small = self.amount.saturating_add(amount) <= SMALL_BODY_BYTES_MAX;
        self.grow_sparing(amount, if is_small { 0 } else { self.budget.spared_by_large_bodies() })
    }

    /// Like [`grow`](Reservation::grow), for the parsed form of a request. Leaves room for bodies, because a request
    /// can wait before it is parsed, but a body that finds no room is refused.
    pub fn grow_for_parsing(&mut self, bytes: usize) -> bool {
        let (budget, is_small) = (&self.budget, bytes <= SMALL_PARSED_BYTES_MAX);
        let spared = if is_small { budget.spared_by_large_bodies() / 2 } else { budget.max / 4 };
        self.grow_sparing(bytes, spared)
    }

    fn grow_sparing(&mut self, amount: usize, spared: usize) -> bool {
        let fits = self.budget.reserve(amount, spared);
        if fits {
            self.amount += amount;
        }
        fits
    }

    /// Grows to at least `amount`; `false` as with [`grow`](Reservation::grow).
    pub fn grow_to(&mut self, amount: usize) -> bool {
        self.grow(amount.saturating_sub(self.amount))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.reserved.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// One of the requests or connections that a budget allows. A gauge shows how many permits are held.
pub(crate) struct Permit {
    _reservation: Reservation,
    gauge: Gauge,
}

impl Permit {
    /// `None`: all permits of the budget are held.
    pub fn acquire(budget: &Arc<Budget>, gauge: &Gauge) -> Option<Permit> {
        let mut reservation = Reservation::empty(budget);
        reservation.grow(1).then(|| {
            gauge.inc();
            Permit { _reservation: reservation, gauge: gauge.clone() }
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

/// The error for a request that exceeds a budget. Counts it.
pub(crate) fn shed(metrics: &Metrics) -> ApiError {
    metrics.shed_requests.inc();
    ApiError::Throttled("The node has too many requests under way. Retry the request after a while.".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_never_exceed_their_budget_and_come_back() {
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
    fn large_requests_leave_room_for_small_ones() {
        let budget = Budget::new(64 << 20);
        let mut parsed = Reservation::empty(&budget);
        assert!(parsed.grow_for_parsing(48 << 20) && !parsed.grow_for_parsing(2 << 20));
        let mut large = Reservation::empty(&budget);
        assert!(large.grow(15 << 20) && !large.grow(1));
        assert!(parsed.grow_for_parsing(512 << 10) && !parsed.grow_for_parsing(1));
        assert!(Reservation::empty(&budget).grow(SMALL_BODY_BYTES_MAX));
    }
}
