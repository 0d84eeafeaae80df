//! The samples of the last hour, in order of time.

use super::RETENTION_MS;
use std::collections::VecDeque;

/// Samples with the ends of their intervals. The ends increase strictly and span less than an hour, so there is at most
/// one sample for each interval of an hour.
pub(super) struct Ring<T> {
    samples: VecDeque<(u64, T)>,
}

impl<T> Default for Ring<T> {
    fn default() -> Ring<T> {
        Ring { samples: VecDeque::new() }
    }
}

impl<T> Ring<T> {
    /// Adds the newest sample and drops those that have expired. If the clock has jumped back, also drops the samples
    /// that now lie in the future.
    pub fn push(&mut self, end_ms: u64, sample: T) {
        while self.samples.back().is_some_and(|(newest_ms, _)| *newest_ms >= end_ms) {
            self.samples.pop_back();
        }
        while self.samples.front().is_some_and(|(oldest_ms, _)| end_ms - *oldest_ms >= RETENTION_MS) {
            self.samples.pop_front();
        }
        self.samples.push_back((end_ms, sample));
    }

    /// Returns the samples that end after `after_ms` and no later than `until_ms`, oldest first.
    pub fn range(&self, after_ms: u64, until_ms: u64) -> impl Iterator<Item = (u64, &T)> {
        let first = self.samples.partition_point(|(end_ms, _)| *end_ms <= after_ms);
        let newer = self.samples.range(first..).map(|(end_ms, sample)| (*end_ms, sample));
        newer.take_while(move |(end_ms, _)| *end_ms <= until_ms)
    }
}
