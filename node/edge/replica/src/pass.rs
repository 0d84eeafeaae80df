//! One pass over the expired items of a partition. Remembers the second from which the next pass has to look.

use stator_partition::expiry::{Due, Window};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Until it is dropped, [`Replica::may_be_due`](crate::Replica::may_be_due) considers only items written since the pass began.
pub struct Pass {
    pub due: Due,
    window: Window,
    /// No item of the partition expires before this second since 1970.
    no_expiry_before_s: Arc<AtomicU64>,
    /// The same, without the items written since the pass began.
    nothing_before_s: u64,
}

impl Pass {
    /// Resets the partition's second, so that it shows only items written from here on.
    pub(crate) fn begin(window: Window, no_expiry_before_s: Arc<AtomicU64>) -> Pass {
        let nothing_before_s = no_expiry_before_s.swap(u64::MAX, Ordering::AcqRel);
        Pass { due: Due::default(), window, no_expiry_before_s, nothing_before_s }
    }

    /// The part of the window that may have items. Its beginning has only tombstones of deleted ones, which are slow to read.
    pub(crate) fn to_look_at(&self) -> Window {
        Window { first_s: self.window.first_s.max(self.nothing_before_s), ..self.window }
    }

    pub(crate) fn found(&mut self, due: Due) {
        self.nothing_before_s = due.soonest_s.unwrap_or(u64::MAX);
        self.due = due;
    }

    /// Ends the pass after `deleted` items were deleted. If these were all, the next pass skips their tombstones.
    pub fn end(mut self, deleted: u64) {
        if deleted == self.due.count {
            self.nothing_before_s = self.nothing_before_s.max(self.window.last_s + 1);
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.no_expiry_before_s.fetch_min(self.nothing_before_s, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { first_s: 0, last_s: 100 };

    /// The second at which the next pass begins, after one that found `count` items, the first of them at `soonest_s`.
    fn next_after(count: u64, soonest_s: u64, end: impl FnOnce(&AtomicU64, Pass)) -> u64 {
        let known = Arc::new(AtomicU64::new(40));
        let mut pass = Pass::begin(WINDOW, known.clone());
        assert_eq!(pass.to_look_at(), Window { first_s: 40, last_s: 100 });
        pass.found(Due { count, soonest_s: Some(soonest_s), ..Due::default() });
        end(&known, pass);
        known.load(Ordering::Acquire)
    }

    #[test]
    fn the_next_pass_passes_over_what_is_gone_and_over_nothing_else() {
        assert_eq!(next_after(3, 50, |_, pass| pass.end(3)), 101, "all are gone");
        assert_eq!(next_after(3, 50, |_, pass| pass.end(2)), 50, "one is under an intent");
        assert_eq!(next_after(3, 50, |_, pass| drop(pass)), 50, "a command was refused");
        assert_eq!(next_after(0, 500, |_, pass| pass.end(0)), 500, "nothing was due");
        let written = |known: &AtomicU64, pass: Pass| {
            known.fetch_min(70, Ordering::AcqRel);
            pass.end(3);
        };
        assert_eq!(next_after(3, 50, written), 70, "an item was written that has expired already");
    }

    #[test]
    fn a_pass_stays_within_its_window_and_changes_nothing_if_it_fails() {
        let (known, window) = (Arc::new(AtomicU64::new(40)), Window { first_s: 60, last_s: 100 });
        assert_eq!(Pass::begin(window, known.clone()).to_look_at(), window);
        assert_eq!(known.load(Ordering::Acquire), 40);
    }
}
