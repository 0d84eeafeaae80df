//! Follows a backup chain through partition splits and merges.
//!
//! Only the partitions that existed at the chain's earliest time have a base snapshot. A split or merge retires its
//! sources, and their successors continue the change log. Each source leaves a [`LogEnd`] marker that names them. So
//! the changes of an item are in the logs of all partitions whose range contains it, in ascending order of partition
//! id.

use crate::archive::{Manifest, PartitionFiles, Segment, manifest::select_segments};
use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// A partition and its inclusive range of partition key hashes (tokens). Partitions that were split by sort key
/// share a token. Each then has the changes of some of its items, and readers need not know which.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PartitionRange {
    /// The partition's ID.
    pub partition: u64,
    /// The lowest token in the range.
    pub first_token: u64,
    /// The highest token in the range.
    pub last_token: u64,
}

impl PartitionRange {
    /// Returns the partition's tokens.
    pub fn tokens(&self) -> RangeInclusive<u64> {
        self.first_token..=self.last_token
    }
}

/// The log segments of a partition that a split or merge created after the backup chain had started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SuccessorFiles {
    /// The partition and its tokens.
    pub range: PartitionRange,
    /// The log segments, in log order.
    pub segments: Vec<Segment>,
}

/// The marker that a retired partition writes once all its changes are archived. It is an empty file whose name holds
/// these fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// The ID of the retired partition.
    pub partition: u64,
    /// The partition's last change record.
    pub up_to: SequenceNumber,
    /// The partition's last barrier, in milliseconds since the Unix epoch.
    pub barrier_ms: u64,
    /// The partitions that continue the log, in key order.
    pub successors: Vec<PartitionRange>,
}

impl LogEnd {
    /// Returns the part of the marker's object key that follows the prefix.
    pub fn name(&self) -> String {
        let own = [self.partition, self.up_to.0, self.barrier_ms];
        let successors = self.successors.iter().flat_map(|one| [one.partition, one.first_token, one.last_token]);
        own.into_iter().chain(successors).map(|number| number.to_string()).collect::<Vec<_>>().join("-")
    }

    /// Parses a [name](LogEnd::name). Returns `None` if it is malformed.
    pub fn parse(name: &str) -> Option<LogEnd> {
        let numbers: Vec<u64> = name.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let ([[partition, up_to, barrier_ms], successors @ ..], []) = numbers.as_chunks::<3>() else { return None };
        let successors: Vec<PartitionRange> = successors
            .iter()
            .map(|&[partition, first_token, last_token]| PartitionRange { partition, first_token, last_token })
            .collect();
        let is_valid = !successors.is_empty() && successors.iter().all(|one| one.partition > *partition);
        is_valid.then_some(LogEnd {
            partition: *partition,
            up_to: SequenceNumber(*up_to),
            barrier_ms: *barrier_ms,
            successors,
        })
    }

    /// Returns whether the retired partition can have written the segment. If not, the marker and the segment come from
    /// different copies of the cluster.
    pub fn admits(&self, segment: &Segment) -> bool {
        segment.up_to <= self.up_to && segment.resolved_ms <= self.barrier_ms
    }
}

/// The result of [`Manifest::select_segments`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Coverage {
    /// The requested time, or the latest earlier time that the selected segments can restore.
    pub reached_ms: u64,
    /// A partition that does not reach the requested time because one of its files is missing or contradicts another.
    pub gap: Option<u64>,
}

/// The log of one partition during the selection of segments.
struct Log {
    range: PartitionRange,
    after: SequenceNumber,
    listed: Vec<Segment>,
    selected: Vec<Segment>,
    /// The time up to which `selected` and the logs of the predecessors hold all changes of the range.
    resolved_ms: u64,
    /// Whether the partition has an end marker that its other files do not match.
    has_wrong_end: bool,
}

impl Log {
    fn new(range: PartitionRange, after: SequenceNumber, mut listed: Vec<Segment>, ends: &[&LogEnd]) -> Log {
        let count = listed.len();
        listed.retain(|segment| ends.iter().all(|end| end.admits(segment)));
        let has_foreign_segment = listed.len() < count;
        // Never select a segment that a compaction may delete. Empty ones are not read, and only give their time.
        let covered = covered(&listed, after);
        listed.retain(|segment| segment.after == segment.up_to || !covered.contains(segment));
        listed.sort();
        let is_complete = |end: &&LogEnd| select_segments(&listed, (after, end.up_to), 0).1.is_some();
        let has_wrong_end = has_foreign_segment || ends.len() > 1 || !ends.iter().all(is_complete);
        Log { range, after, listed, selected: Vec::new(), resolved_ms: 0, has_wrong_end }
    }

    /// Selects the segments up to the record `needed` and the time `at_ms`. Returns whether they reach `needed`.
    fn select(&mut self, needed: SequenceNumber, at_ms: u64) -> bool {
        let (selected, resolved_ms) = select_segments(&self.listed, (self.after, needed), at_ms);
        (self.selected, self.resolved_ms) = (selected, self.resolved_ms.max(resolved_ms.unwrap_or(0)));
        resolved_ms.is_some()
    }

    fn has_gap(&self) -> bool {
        self.has_wrong_end || self.listed.iter().any(|segment| segment.resolved_ms > self.resolved_ms)
    }
}

/// Returns the successors and the sources of each split or merge. Partition ids only increase, so each comes after
/// those that created its sources.
pub(crate) fn resizes(ends: &[LogEnd]) -> BTreeMap<&[PartitionRange], Vec<&LogEnd>> {
    let mut resizes: BTreeMap<&[PartitionRange], Vec<&LogEnd>> = BTreeMap::new();
    for end in ends {
        resizes.entry(&end.successors).or_default().push(end);
    }
    resizes
}

/// Returns whether a merge has the markers of both sources. Their tokens do not show that, because one source alone may
/// have a part of each.
pub(crate) fn has_all_sources(successors: &[PartitionRange], sources: &[&LogEnd]) -> bool {
    successors.len() > 1 || sources.len() > 1
}

/// Returns the tokens of the ranges if they are adjacent, or share only the token at which they meet.
fn union(mut ranges: Vec<PartitionRange>) -> Option<RangeInclusive<u64>> {
    ranges.sort_by_key(|range| (range.first_token, range.last_token));
    let are_adjacent =
        ranges.windows(2).all(|pair| matches!(pair[1].first_token.checked_sub(pair[0].last_token), Some(0 | 1)));
    are_adjacent.then_some(ranges.first()?.first_token..=ranges.last()?.last_token)
}

impl Manifest {
    /// Returns the partition of `parts[number]` with its tokens, or `None` if there is no such part.
    pub fn range_of(&self, number: usize) -> Option<PartitionRange> {
        let part = self.parts.get(number)?;
        let before = |next: &PartitionFiles| next.token.saturating_sub(u64::from(!next.shares_token));
        let last_token = self.parts.get(number + 1).map_or(u64::MAX, before);
        Some(PartitionRange { partition: part.partition, first_token: part.token, last_token })
    }

    /// Returns the log segments of each partition. A partition comes after its predecessors.
    pub fn logs(&self) -> impl Iterator<Item = (PartitionRange, &[Segment])> {
        let parts = self.parts.iter().enumerate();
        let parts = parts.filter_map(move |(number, part)| Some((self.range_of(number)?, &part.segments[..])));
        parts.chain(self.successors.iter().map(|successor| (successor.range, &successor.segments[..])))
    }

    /// Replaces the manifest's segments with those needed to restore `at_ms`. `listed` has the stored segments of each
    /// partition, and must have been listed after `ends`.
    ///
    /// # Errors
    /// The ID of a partition whose segments do not reach the end of its base snapshot or the chain's start.
    pub fn select_segments(
        &mut self,
        mut listed: BTreeMap<u64, Vec<Segment>>,
        ends: &[LogEnd],
        at_ms: u64,
    ) -> Result<Coverage, u64> {
        let mut ends_of: BTreeMap<u64, Vec<&LogEnd>> = BTreeMap::new();
        for end in ends {
            ends_of.entry(end.partition).or_default().push(end);
        }
        let mut new_log = |range: PartitionRange, after| {
            let ends = ends_of.remove(&range.partition).unwrap_or_default();
            Log::new(range, after, listed.remove(&range.partition).unwrap_or_default(), &ends)
        };
        // The ranges of the `open` logs always cover each key once.
        let (mut open, mut ended) = (BTreeMap::new(), BTreeMap::new());
        for (part, (range, _)) in self.parts.iter().zip(self.logs()) {
            let mut log = new_log(range, part.after);
            // After a compaction, only the successors of a retired partition may reach the chain's start.
            let is_continued = self.generation > 0 && ends.iter().any(|end| end.partition == part.partition);
            if !log.select(part.replay_up_to(), at_ms) || log.resolved_ms < self.from_ms && !is_continued {
                return Err(part.partition);
            }
            open.insert(part.partition, log);
        }
        for (successors, sources) in resizes(ends) {
            if open.values().all(|log| log.resolved_ms >= at_ms) {
                break;
            }
            let range = |end: &&LogEnd| open.get(&end.partition).filter(|log| !log.has_wrong_end).map(|log| log.range);
            let tokens = sources.iter().map(range).collect::<Option<_>>().and_then(union);
            if tokens.is_none() || tokens != union(successors.to_vec()) || !has_all_sources(successors, &sources) {
                continue;
            }
            // Read all of each source's log, even if the source has reached `at_ms`. Otherwise a successor's change
            // could be taken for an item's first change after `at_ms`.
            let (mut after, mut resolved_ms) = (SequenceNumber(0), u64::MAX);
            for end in sources {
                let Some(mut log) = open.remove(&end.partition) else { continue };
                log.select(end.up_to, at_ms);
                (after, resolved_ms) = (after.max(end.up_to), resolved_ms.min(log.resolved_ms));
                ended.insert(end.partition, log);
            }
            for range in successors {
                let mut log = Log { resolved_ms, ..new_log(*range, after) };
                log.select(after, at_ms);
                open.insert(range.partition, log);
            }
        }
        let reached_ms = open.values().map(|log| log.resolved_ms).fold(at_ms, u64::min);
        let gap = open.values().find(|log| log.resolved_ms < at_ms && log.has_gap()).map(|log| log.range.partition);
        ended.append(&mut open);
        for part in &mut self.parts {
            part.segments = ended.remove(&part.partition).map(|log| log.selected).unwrap_or_default();
        }
        self.successors =
            ended.into_values().map(|log| SuccessorFiles { range: log.range, segments: log.selected }).collect();
        Ok(Coverage { reached_ms, gap })
    }
}

#[cfg(test)]
mod tests;

/// Returns the segments of one log for which a single other segment has all changes after the record `start`, and a
/// resolved timestamp that is no earlier.
pub(crate) fn covered(segments: &[Segment], start: SequenceNumber) -> BTreeSet<Segment> {
    let mut sorted: Vec<&Segment> = segments.iter().collect();
    // Of two equal ranges, the one with fewer expired changes wins.
    sorted.sort_by_key(|one| (one.after.max(start), Reverse((one.up_to, one.resolved_ms, one.after)), *one));
    let (mut covered, mut furthest) = (BTreeSet::new(), None);
    for segment in sorted {
        let reach = (segment.up_to, segment.resolved_ms);
        match furthest {
            Some((up_to, resolved_ms)) if reach.0 <= up_to && reach.1 <= resolved_ms => {
                covered.insert(segment.clone());
            }
            _ => furthest = furthest.max(Some(reach)),
        }
    }
    covered
}
