//! Tracks the size of the last item that a batch read from each table, as an estimate for the next batch.

use stator_item::TableId;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Number of slots for item size estimates. Tables may share a slot, because a wrong estimate only makes a batch read
/// reserve memory too early or too late.
const SLOTS: usize = 32;
/// Granularity of item size estimates, in bytes. Smaller items count as 0, so that reading them does not keep updating
/// the estimates, which all threads share.
const STEP_BYTES: usize = 32 << 10;

#[derive(Default)]
pub(super) struct ItemSizes([AtomicUsize; SLOTS]);

impl ItemSizes {
    /// Returns the rounded size in bytes of the last item read from the table, or 0 if it was small or none was read.
    pub fn last(&self, table: TableId) -> usize {
        self.slot(table).load(Relaxed)
    }

    pub fn record(&self, table: TableId, bytes: usize) {
        let rounded = if bytes < STEP_BYTES { 0 } else { bytes.next_multiple_of(STEP_BYTES) };
        if self.last(table) != rounded {
            self.slot(table).store(rounded, Relaxed);
        }
    }

    fn slot(&self, table: TableId) -> &AtomicUsize {
        &self.0[table.0 as usize % SLOTS]
    }
}
