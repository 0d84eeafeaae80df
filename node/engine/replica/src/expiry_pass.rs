//! One scan for the TTL-expired items of a partition. Each scan records the expiry time from which the next scan must
//! start.

use stator_rows::expiry::{DueItems, Window};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// A scan for TTL-expired items. While this value exists, `Replica::may_have_expired_items` considers only items
/// written since the scan started.
pub struct ExpiryPass {
    pub due: DueItems,
    window: Window,
    /// No item of the partition expires before this Unix time in seconds.
    no_expiry_before_s: Arc<AtomicU64>,
    /// Lower bound on the TTL expiry times (Unix seconds) of the items written before this scan started.
    scan_from_s: u64,
}

impl ExpiryPass {
    /// Starts a TTL scan, and resets the partition's earliest expiry time so that this time reflects only items written
    /// from now on.
    pub(crate) fn start(window: Window, no_expiry_before_s: Arc<AtomicU64>) -> ExpiryPass {
        let scan_from_s = no_expiry_before_s.swap(u64::MAX, Ordering::AcqRel);
        ExpiryPass { due: DueItems::default(), window, no_expiry_before_s, scan_from_s }
    }

    /// Returns the range of expiry times that may still contain items. For earlier times, the expiry index holds only
    /// tombstones, which are slow to scan.
    pub(crate) fn scan_window(&self) -> Window {
        Window { first_s: self.window.first_s.max(self.scan_from_s), ..self.window }
    }

    pub(crate) fn set_result(&mut self, due: DueItems) {
        self.scan_from_s = due.soonest_s.unwrap_or(u64::MAX);
        self.due = due;
    }

    /// Ends the TTL scan, given the number of items that were `deleted`. If all expired items were deleted, the next
    /// scan starts after their expiry times, so that it does not read their tombstones.
    pub fn end(mut self, deleted: u64) {
        if deleted == self.due.count {
            self.scan_from_s = self.scan_from_s.max(self.window.last_s + 1);
        }
    }
}

impl Drop for ExpiryPass {
    fn drop(&mut self) {
        self.no_expiry_before_s.fetch_min(self.scan_from_s, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { first_s: 0, last_s: 100 };

    /// Simulates a TTL scan that finds `count` items, with `soonest_s` as the earliest expiry time. Returns the expiry
    /// time (Unix seconds) from which the next scan starts.
    fn next_after(count: u64, soonest_s: u64, end: impl FnOnce(&AtomicU64, ExpiryPass)) -> u64 {
        let known = Arc::new(AtomicU64::new(40));
        let mut pass = ExpiryPass::start(WINDOW, known.clone());
        assert_eq!(pass.scan_window(), Window { first_s: 40, last_s: 100 });
        pass.set_result(DueItems { count, soonest_s: Some(soonest_s), ..DueItems::default() });
        end(&known, pass);
        known.load(Ordering::Acquire)
    }

    #[test]
    fn next_ttl_scan_starts_at_the_earliest_expiry_time_that_may_still_have_an_item() {
        assert_eq!(next_after(3, 50, |_, pass| pass.end(3)), 101, "all expired items were deleted");
        assert_eq!(
            next_after(3, 50, |_, pass| pass.end(2)),
            50,
            "one expired item was locked by a transaction and not deleted"
        );
        assert_eq!(next_after(3, 50, |_, pass| drop(pass)), 50, "the pass was dropped because a command was refused");
        assert_eq!(next_after(0, 500, |_, pass| pass.end(0)), 500, "no item had expired");
        let written = |known: &AtomicU64, pass: ExpiryPass| {
            known.fetch_min(70, Ordering::AcqRel);
            pass.end(3);
        };
        assert_eq!(next_after(3, 50, written), 70, "an already expired item was written during the pass");
    }

    #[test]
    fn aborted_ttl_scan_leaves_the_earliest_known_expiry_time_unchanged() {
        let (known, window) = (Arc::new(AtomicU64::new(40)), Window { first_s: 60, last_s: 100 });
        assert_eq!(ExpiryPass::start(window, known.clone()).scan_window(), window);
        assert_eq!(known.load(Ordering::Acquire), 40);
    }
}
