//! Decides where a backup chain starts after a compaction, and which of its files are no longer used
//! (`docs/design/archive.md`, "Compaction").

use super::lineage::covered;
use crate::archive::{
    LogEnd, Manifest, PartitionRange, Segment,
    lineage::{has_all_sources, resizes},
};
use stator_changelog::SequenceNumber;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

impl Manifest {
    /// Divides the tokens into the most ranges that no listed partition crosses. Each can get a new base on its own.
    pub fn independent_ranges(&self) -> Vec<RangeInclusive<u64>> {
        let mut firsts: BTreeSet<u64> =
            self.parts.iter().filter(|part| !part.shares_token).map(|part| part.token).collect();
        for successor in self.successors.iter().map(|successor| successor.range) {
            firsts.retain(|token| *token == successor.first_token || !successor.tokens().contains(token));
        }
        let lasts = firsts.iter().skip(1).map(|next| next - 1).chain([u64::MAX]);
        firsts.iter().zip(lasts).map(|(first, last)| *first..=last).collect()
    }

    /// Returns the partitions at which the chain starts without its expired changes, in key order, each with its last
    /// expired record. `expired` has that record for the listed partitions that have one.
    pub fn starts_after(
        &self,
        expired: &BTreeMap<u64, SequenceNumber>,
        ends: &[LogEnd],
    ) -> Vec<(PartitionRange, SequenceNumber)> {
        let start = |range: PartitionRange, after: SequenceNumber| {
            (range, expired.get(&range.partition).map_or(after, |last| after.max(*last)))
        };
        let parts = self.parts.iter().zip(self.logs());
        let mut starts: Vec<_> = parts.map(|(part, (range, _))| start(range, part.after)).collect();
        let listed: BTreeSet<PartitionRange> = self.successors.iter().map(|successor| successor.range).collect();
        for (successors, sources) in resizes(ends) {
            let expired_at = |end: &&LogEnd| {
                starts.iter().position(|(range, last)| range.partition == end.partition && *last >= end.up_to)
            };
            let places: Option<Vec<usize>> = sources.iter().map(expired_at).collect();
            if let Some(at) = places.and_then(|places| places.into_iter().min())
                && has_all_sources(successors, &sources)
                && successors.iter().all(|range| listed.contains(range))
            {
                // The successors take their sources' place, because tokens do not order the partitions within one.
                starts.retain(|(range, _)| sources.iter().all(|end| end.partition != range.partition));
                let after = sources.iter().map(|end| end.up_to).max().unwrap_or_default();
                starts.splice(at..at, successors.iter().map(|range| start(*range, after)));
            }
        }
        starts
    }

    /// Adds the predecessors of the partitions that have a base snapshot to [`Manifest::expired`].
    pub fn record_expired(&mut self, ends: &[LogEnd]) {
        let parts = BTreeSet::from_iter(self.parts.iter().map(|part| part.partition));
        for (successors, sources) in resizes(ends).into_iter().rev() {
            if successors.iter().any(|next| parts.contains(&next.partition) || self.expired.contains(&next.partition)) {
                self.expired.extend(sources.iter().map(|end| end.partition));
            }
        }
    }

    /// Returns those of the chain's data files `keys` that no time since `from_ms` needs and that are not `pinned` by a
    /// backup.
    pub fn unused_files(&self, keys: &[String], pinned: &BTreeSet<String>) -> Vec<String> {
        let (folder, mut unused) = (self.folder(), Vec::new());
        let (data, end_prefix) = (folder.data(), folder.log_end_prefix());
        let used = BTreeSet::from_iter(self.files().map(|(key, _)| key));
        let mut logs = BTreeMap::<u64, Vec<Segment>>::new();
        for key in keys {
            let end = key.strip_prefix(&end_prefix).and_then(LogEnd::parse);
            unused.extend(end.filter(|end| self.expired.contains(&end.partition)).map(|_| key.clone()));
            let path = key.strip_prefix(&data).and_then(|path| path.split_once('/'));
            let Some((Ok(partition), name)) = path.map(|(id, name)| (id.parse::<u64>(), name)) else { continue };
            if self.expired.contains(&partition) || name.starts_with("copy-") && !used.contains(key) {
                unused.push(key.clone());
            } else if let Some(segment) = name.strip_prefix("log-").and_then(|name| Segment::parse(name, 0)) {
                logs.entry(partition).or_default().push(segment);
            }
        }
        let starts: BTreeMap<_, _> = self.parts.iter().map(|part| (part.partition, part.after)).collect();
        for (partition, segments) in logs {
            let covered = covered(&segments, starts.get(&partition).copied().unwrap_or_default());
            unused
                .extend(covered.iter().map(|segment| folder.segment(partition, segment.span()) + &segment.file.sha256));
        }
        unused.retain(|key| !pinned.contains(key));
        unused
    }
}
