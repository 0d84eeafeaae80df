//! Gives the concurrent receivers of an entity different candidates.

use stator_messages::Candidate;
use std::collections::{BTreeSet, VecDeque};

/// The most entries that a receiver scans. If other receivers are claiming all of them, it tries again later.
const SCAN_ENTRIES_MAX: usize = 4_096;
/// The number of entries that a scan prefetches for each reserved one.
const PREFETCH_FACTOR: usize = 4;

/// The candidates of one entity, while it has claims that are not applied yet.
#[derive(Default)]
pub(super) struct Reservations {
    reserved: BTreeSet<Candidate>,
    /// The free candidates of the last scan, earliest first. A scan must skip all reserved entries, so one for each
    /// receiver would take quadratic time. They may be outdated, which the claim detects.
    prefetched: VecDeque<Candidate>,
}

impl Reservations {
    /// Returns how many entries to scan before reserving `count` candidates, or `None` if enough are prefetched.
    pub fn scan_count(&self, count: usize) -> Option<usize> {
        let entries = count + (1 + PREFETCH_FACTOR) * self.reserved.len();
        (self.prefetched.len() < count).then_some(entries.min(SCAN_ENTRIES_MAX))
    }

    /// Replaces the prefetched candidates with the free ones of a scan.
    pub fn refill(&mut self, due: impl Iterator<Item = Candidate>) {
        self.prefetched = due.filter(|candidate| !self.reserved.contains(candidate)).collect();
    }

    /// Reserves up to `count` of the prefetched candidates.
    pub fn reserve(&mut self, count: usize) -> Vec<Candidate> {
        let candidates: Vec<_> = self.prefetched.drain(..count.min(self.prefetched.len())).collect();
        self.reserved.extend(candidates.iter().cloned());
        candidates
    }

    /// Frees candidates. The next scan finds those that were not claimed.
    pub fn release(&mut self, candidates: &[Candidate]) {
        candidates.iter().for_each(|candidate| _ = self.reserved.remove(candidate));
    }

    /// Returns whether no candidate is reserved.
    pub fn is_empty(&self) -> bool {
        self.reserved.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundred_concurrent_receivers_get_different_candidates_from_four_scans() {
        let (mut reservations, mut scans, mut all) = (Reservations::default(), 0, Vec::new());
        for _ in 0..100 {
            if let Some(count) = reservations.scan_count(10) {
                reservations.refill((0..).map(Candidate::Delivery).take(count));
                scans += 1;
            }
            all.extend(reservations.reserve(10));
        }
        assert_eq!((all, scans), (Vec::from_iter((0..1_000).map(Candidate::Delivery)), 4));
    }
}
