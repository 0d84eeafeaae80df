//! The memory budget for the bodies of requests and responses.

use prometheus_client::metrics::gauge::Gauge;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

/// Reservations up to this size are not counted, so that large bodies cannot lock small requests out. The limit on
/// connections bounds their number.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// A number of bytes that requests share. Clones refer to the same budget.
#[derive(Clone)]
pub struct Budget {
    usage: Arc<Usage>,
    /// Whether a reservation through this handle or one of its clones has failed.
    has_refused: Arc<AtomicBool>,
}

struct Usage {
    bytes: Gauge,
    bytes_max: i64,
    was_exhausted: AtomicBool,
}

/// A part of a [`Budget`], which is released on drop.
pub struct Reservation {
    budget: Budget,
    bytes: i64,
}

impl Budget {
    /// Returns a budget of `bytes_max` that counts the bytes in use in `gauge`.
    pub fn new(bytes_max: usize, gauge: Gauge) -> Budget {
        let bytes_max = i64::try_from(bytes_max).unwrap_or(i64::MAX);
        let usage = Arc::new(Usage { bytes: gauge, bytes_max, was_exhausted: AtomicBool::new(false) });
        Budget { usage, has_refused: Arc::default() }
    }

    /// Returns a handle to the same budget that records the failed reservations of one request.
    pub(crate) fn for_request(&self) -> Budget {
        Budget { usage: self.usage.clone(), has_refused: Arc::default() }
    }

    pub(crate) fn has_refused(&self) -> bool {
        self.has_refused.load(Relaxed)
    }

    /// Reserves `bytes`, or returns `None` if they do not fit. Up to 16 KiB always fit.
    pub fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = Reservation { budget: self.clone(), bytes: 0 };
        reservation.grow_to(bytes).then_some(reservation)
    }

    /// Returns whether a reservation has failed since the last call.
    pub(crate) fn take_exhausted(&self) -> bool {
        self.usage.was_exhausted.swap(false, Relaxed)
    }
}

impl Reservation {
    /// Makes room for `added` bytes in `buffer` and reserves its capacity. Returns `false` if that does not fit.
    pub(crate) fn grow_buffer(&mut self, buffer: &mut Vec<u8>, added: usize) -> bool {
        let capacity = (buffer.len() + added).next_power_of_two();
        let fits = self.grow_to(capacity);
        if fits {
            buffer.reserve_exact(capacity - buffer.len());
        }
        fits
    }

    /// Raises the reservation to at least `bytes`. Returns `false` and leaves it unchanged if they do not fit.
    #[must_use]
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let Ok(total) = u32::try_from(bytes).map(i64::from) else { return false };
        if bytes <= UNCOUNTED_BYTES_MAX || total <= self.bytes {
            return true;
        }
        let (usage, added) = (&self.budget.usage, total - self.bytes);
        if usage.bytes.inc_by(added) + added > usage.bytes_max {
            usage.bytes.dec_by(added);
            usage.was_exhausted.store(true, Relaxed);
            self.budget.has_refused.store(true, Relaxed);
            return false;
        }
        self.bytes = total;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.usage.bytes.dec_by(self.bytes);
        }
    }
}
