//! The partition's change log: how much of it is kept, and its records in order. Who reads it has a folder of its own (`global_indexes`,
//! `streams`); what all of them have passed is dropped as entries are applied.

mod gaps;
mod images;
mod read;
mod size;

pub(crate) use gaps::{LastGapEnd, contiguous_from, kept_ranges, trim_gaps};
pub use gaps::{TRIM_GAPS_FORMAT, TrimGaps};
pub(crate) use images::Consumers;
pub(crate) use read::{changes_after, record};
pub use size::LogSize;

use stator_changelog::SequenceNumber;

/// How many bytes a change log holds.
pub struct ChangeLog<'a> {
    pub(crate) size: &'a LogSize,
    /// Of all records ever written.
    pub(crate) written_bytes: u64,
}

impl ChangeLog<'_> {
    /// Bytes of the records from the first one that is kept, those of gaps included; at most a mark too many.
    pub fn kept_bytes(&self) -> u64 {
        self.size.kept_bytes(self.written_bytes)
    }

    /// Bytes of the records behind that one, at most a mark too many.
    pub fn bytes_behind(&self, record: SequenceNumber) -> u64 {
        self.size.bytes_behind(record, self.written_bytes)
    }

    /// Bytes of the records from `first` to `last`, at most a mark too many at each end.
    pub fn bytes_between(&self, first: SequenceNumber, last: SequenceNumber) -> u64 {
        self.size.bytes_between(first, last, self.written_bytes)
    }

    /// About the bytes of the records behind that one: no bound, but 0 behind the `last`, and near the truth also below a megabyte.
    pub fn estimate_behind(&self, record: SequenceNumber, last: SequenceNumber) -> u64 {
        self.size.estimate_behind(record, (last, self.written_bytes))
    }
}
