//! The size of the item that a batch last read from each table, as an estimate for the next batch.

use stator_item::TableId;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Tables may share a slot. A wrong estimate only makes a batch reserve too early or too late.
const SLOTS: usize = 32;
/// Sizes are rounded to this, so that reads of small items never write to the shared slots.
const STEP_BYTES: usize = 32 << 10;

#[derive(Default)]
pub(super) struct ItemSizes([AtomicUsize; SLOTS]);

impl ItemSizes {
    /// In bytes; 0 if the last item was small or none was read.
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
