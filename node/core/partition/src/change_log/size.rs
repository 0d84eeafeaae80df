//! Tracks the size of the retained change records without reading them, for the change log's quota.

use stator_changelog::SequenceNumber;
use std::collections::BTreeMap;

/// Minimum bytes of change records between two samples of the log's cumulative size (size marks). Reported log sizes
/// may be too large by about this much.
const MARK_INTERVAL_BYTES: u64 = 1024 * 1024;

/// Tracks the size of a change log with sparse size marks. A mark maps a record to the total bytes written before it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogSize {
    marks: BTreeMap<SequenceNumber, u64>,
}

impl LogSize {
    /// Registers a new change record, given the total bytes written before it. Returns a sample of the log's cumulative
    /// size to store, if one is due.
    pub(crate) fn write(&mut self, record: SequenceNumber, written_bytes: u64) -> Option<(SequenceNumber, u64)> {
        let due = self.marks.last_key_value().is_none_or(|(_, marked)| written_bytes - marked >= MARK_INTERVAL_BYTES);
        due.then(|| {
            self.marks.insert(record, written_bytes);
            (record, written_bytes)
        })
    }

    /// Removes and returns the samples of the log's cumulative size that are obsolete once the records before
    /// `first_kept` are deleted. If no record is retained, `first_kept` is greater than `last`, the log's last record.
    pub(crate) fn trim(&mut self, first_kept: SequenceNumber, last: SequenceNumber) -> Vec<SequenceNumber> {
        if first_kept > last {
            return std::mem::take(&mut self.marks).into_keys().collect();
        }
        let Some((&last_needed, _)) = self.marks.range(..=first_kept).next_back() else { return Vec::new() };
        let kept = self.marks.split_off(&last_needed);
        std::mem::replace(&mut self.marks, kept).into_keys().collect()
    }

    /// Removes and returns the size samples that become obsolete when the records from `first` to `last` are deleted. A
    /// sample holds the log's cumulative size at one record. The first and last samples in the range are kept, because
    /// they are needed to estimate the sizes of the records before and after the range.
    pub(crate) fn trim_gap(&mut self, first: SequenceNumber, last: SequenceNumber) -> Vec<SequenceNumber> {
        let mut inner: Vec<SequenceNumber> =
            self.marks.range(first..=last).skip(1).map(|(record, _)| *record).collect();
        inner.pop();
        for record in &inner {
            self.marks.remove(record);
        }
        inner
    }

    /// Returns the size in bytes of the retained records, given the total bytes ever written.
    pub(crate) fn kept_bytes(&self, written_bytes: u64) -> u64 {
        self.marks.first_key_value().map_or(0, |(_, before)| written_bytes - before)
    }

    /// Returns the size in bytes of the records after `record`. May overestimate by about `MARK_INTERVAL_BYTES`.
    pub(crate) fn bytes_after(&self, record: SequenceNumber, written_bytes: u64) -> u64 {
        let before = self.marks.range(..=record.next()).next_back().or(self.marks.first_key_value());
        before.map_or(0, |(_, before)| written_bytes - before)
    }

    /// Estimates the size in bytes of the records after `record`, up to `last`, by linear interpolation between samples
    /// of the log's cumulative size.
    pub(crate) fn estimate_after(&self, record: SequenceNumber, (last, written_bytes): (SequenceNumber, u64)) -> u64 {
        let (first, end) = (record.next(), last.next());
        let Some((from, before)) = self.marks.range(..=first).next_back().filter(|_| first < end) else {
            return if first < end { self.kept_bytes(written_bytes) } else { 0 };
        };
        let (to, after) = self.marks.range(first.next()..).next().unwrap_or((&end, &written_bytes));
        written_bytes - before - (after - before) * (first.0 - from.0) / (to.0 - from.0)
    }

    pub(crate) fn load(&mut self, record: SequenceNumber, written_bytes: u64) {
        self.marks.insert(record, written_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_log_size_is_interpolated_between_sampled_records() {
        let (mut size, each) = (LogSize::default(), MARK_INTERVAL_BYTES / 4);
        for record in 1..=10 {
            size.write(SequenceNumber(record), (record - 1) * each);
        }
        for record in 0..=10 {
            let behind = size.estimate_after(SequenceNumber(record), (SequenceNumber(10), 10 * each));
            assert_eq!(behind, (10 - record) * each);
        }
    }

    #[test]
    fn change_log_size_is_overestimated_by_at_most_one_sampling_interval() {
        let mut size = LogSize::default();
        let record_bytes = 400 * 1024;
        let mut written = 0;
        for record in 1..=100 {
            size.write(SequenceNumber(record), written);
            written += record_bytes;
        }
        assert_eq!(size.kept_bytes(written), written);
        for first_kept in [2, 3, 4, 50, 99] {
            size.trim(SequenceNumber(first_kept), SequenceNumber(100));
            let exact = (101 - first_kept) * record_bytes;
            let reported = size.kept_bytes(written);
            assert!(
                reported >= exact && reported < exact + MARK_INTERVAL_BYTES + record_bytes,
                "reported {reported} bytes, exact size is {exact}"
            );
        }
        for behind in [99, 100] {
            let exact = (100 - behind) * record_bytes;
            let reported = size.bytes_after(SequenceNumber(behind), written);
            assert!(
                reported >= exact && reported < exact + MARK_INTERVAL_BYTES + record_bytes,
                "reported {reported} bytes, exact size is {exact}"
            );
        }
        size.trim(SequenceNumber(101), SequenceNumber(100));
        assert_eq!(size.kept_bytes(written), 0);
    }

    #[test]
    fn change_log_size_estimate_is_exact_if_no_record_is_smaller_than_the_sampling_interval() {
        let sizes = [1, 3, 1, 2, 5].map(|marks| marks * MARK_INTERVAL_BYTES);
        let (mut size, written, last) = (LogSize::default(), sizes.iter().sum(), SequenceNumber(5));
        for record in 0..5 {
            size.write(SequenceNumber(record as u64 + 1), sizes[..record].iter().sum());
        }
        for trimmed in 0..5 {
            size.trim(SequenceNumber(trimmed as u64 + 1), last);
            assert_eq!(size.kept_bytes(written), sizes[trimmed..].iter().sum::<u64>());
            for record in 0..5 {
                let (exact, record) = (sizes[record.max(trimmed)..].iter().sum(), SequenceNumber(record as u64));
                let reported = (size.bytes_after(record, written), size.estimate_after(record, (last, written)));
                assert_eq!(reported, (exact, exact), "size after {record:?}, with {trimmed} records trimmed");
            }
        }
    }
}
