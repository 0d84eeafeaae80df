//! The partition's change log: size accounting, and reading records in order. The consumers have their own modules
//! (`global_indexes`, `streams`). Records that all consumers have processed are deleted as entries are applied.

mod gaps;
mod images;
mod read;
mod size;

pub(crate) use gaps::{LastGapEnd, contiguous_from, kept_ranges, trim_gaps};
pub(crate) use images::Consumers;
pub(crate) use read::{changes_after, record};
pub use size::LogSize;

use stator_changelog::SequenceNumber;

/// A view of a change log that reports its size in bytes.
pub struct ChangeLog<'a> {
    pub(crate) size: &'a LogSize,
    /// Total size in bytes of all records ever written to the log.
    pub(crate) written_bytes: u64,
}

impl ChangeLog<'_> {
    /// Returns the total size in bytes of all change records since the oldest retained one. Records that were deleted
    /// from the middle of the log still count. May overestimate by about 1 MiB.
    pub fn kept_bytes(&self) -> u64 {
        self.size.kept_bytes(self.written_bytes)
    }

    /// Returns the size in bytes of the records after `record`. May overestimate by about 1 MiB.
    pub fn bytes_after(&self, record: SequenceNumber) -> u64 {
        self.size.bytes_after(record, self.written_bytes)
    }

    /// Estimates the size in bytes of the records after `record`, up to the log's `last` record. The estimate may be
    /// too low. It is 0 at the end of the log, and close to the true size if that is below 1 MiB.
    pub fn estimate_after(&self, record: SequenceNumber, last: SequenceNumber) -> u64 {
        self.size.estimate_after(record, (last, self.written_bytes))
    }
}
