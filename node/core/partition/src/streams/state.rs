//! Shards of streams in a partition's state: opened and closed by the table's description, rolled and dropped by command.
//!
//! Guarantees: a stream has at most one open shard here; a shard is closed and its child opened in one step; the records of a
//! shard that is listed are all kept.

use super::KeepStreams;
use crate::{
    command::Write,
    evaluate::{Outcome, Reading, Turn},
    keys::tag,
    parts::{Applying, Part, PartChange, Split, number, stored},
    rows::ReadError,
    state::{PartitionState, Progress},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{StreamLabel, TableDescription};
use stator_changelog::{Closed, Lineage, SequenceNumber, Shard, ShardId};
use stator_format::first_version;
use stator_item::PartitionId;
use std::{collections::BTreeMap, sync::Arc};

/// The default quota for the records that one partition keeps for its streams. At the quota its writes are throttled.
pub const STREAM_BYTES_MAX: u64 = 16 << 30;

/// The streams that have shards in a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Streams(Arc<BTreeMap<StreamLabel, Lineage>>);

#[derive(Serialize, Deserialize)]
struct StoredLineage(Lineage);

first_version!(1, StoredLineage => "lineage of shards");

impl Write for KeepStreams {
    /// What is due is seen when it is applied.
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let is_anything_due = reading.state().are_streams_due(self.roll_before_ms, self.drop_before_ms);
        Ok(turn.done(Ok(is_anything_due.then_some(PartChange::Streams(*self)))))
    }
}

impl PartitionState {
    /// Whether a stream has shards here.
    pub fn has_streams(&self) -> bool {
        !self.parts.streams.0.is_empty()
    }

    /// Whether a shard with records was opened before the one millisecond, or one closed before the other.
    pub fn are_streams_due(&self, roll_before_ms: u64, drop_before_ms: u64) -> bool {
        let is_due = |shard: &Shard| match shard.closed {
            Some(closed) => closed.at_ms < drop_before_ms,
            None => is_roll_due(shard, roll_before_ms, &self.progress),
        };
        self.parts.streams.0.values().flat_map(Lineage::shards).any(is_due)
    }
}

/// Bytes of the records in a partition's listed shards, up to about 2 MiB too many for each stream.
pub fn stream_bytes(state: &PartitionState) -> u64 {
    let log = state.change_log();
    state.parts.streams.ranges(state.last_change()).map(|(first, last)| log.bytes_between(first, last)).sum()
}

/// The bytes that count against the stream quota: none unless a stream is enabled, as only then writes add to them.
pub fn stream_quota_used(state: &PartitionState) -> u64 {
    let is_open = |lineage: &Lineage| lineage.shards().last().is_some_and(|shard| shard.closed.is_none());
    if state.parts.streams.0.values().any(is_open) { stream_bytes(state) } else { 0 }
}

fn is_roll_due(shard: &Shard, roll_before_ms: u64, progress: &Progress) -> bool {
    let has_records = shard.starting <= progress.last_change;
    shard.closed.is_none() && has_records && shard.id.created_ms < roll_before_ms
}

impl Streams {
    pub(crate) fn get(&self, stream: StreamLabel) -> Option<&Lineage> {
        self.0.get(&stream)
    }

    /// The first and last record of each stream that has any. A shard starts right after its parent.
    pub(crate) fn ranges(&self, last_change: SequenceNumber) -> impl Iterator<Item = (SequenceNumber, SequenceNumber)> {
        self.0.values().filter_map(move |lineage| {
            let first = lineage.shards().first()?.starting;
            let last = lineage.shards().last()?.closed.map_or(last_change, |closed| closed.ending);
            (first <= last).then_some((first, last))
        })
    }

    fn close_stream(&mut self, label: StreamLabel, at: &mut Applying<'_>) {
        let Some(mut lineage) = self.0.get(&label).cloned() else { return };
        if close_open_shards(&mut lineage, at.progress.last_change, at.now_ms) {
            self.put(label, lineage, at);
        }
    }

    fn put(&mut self, label: StreamLabel, lineage: Lineage, at: &mut Applying<'_>) {
        at.put(tag::STREAM, &label.0.to_be_bytes(), &StoredLineage(lineage.clone()));
        Arc::make_mut(&mut self.0).insert(label, lineage);
    }
}

impl Part for Streams {
    const TAGS: &'static [u8] = &[tag::STREAM];
    const HAS_CURSOR: bool = false;
    type Change = KeepStreams;
    type InFlight = ();
    type Read = Streams;

    fn load_row(&mut self, _tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let StoredLineage(lineage) = stored(value)?;
        Arc::make_mut(&mut self.0).insert(StreamLabel(number(rest)?), lineage);
        Ok(())
    }

    fn for_reads(&self) -> Streams {
        self.clone()
    }

    /// Rolls what was opened before the one millisecond and has records, drops what was closed before the other.
    fn apply(&mut self, KeepStreams { roll_before_ms, drop_before_ms }: KeepStreams, at: &mut Applying<'_>) {
        let streams = self.0.clone();
        for (label, before) in streams.iter() {
            let mut lineage = before.clone();
            let due = open_shards(before).filter(|shard| is_roll_due(shard, roll_before_ms, at.progress));
            for shard in due {
                roll(shard, at, &mut lineage);
            }
            lineage.drop_closed_before(drop_before_ms);
            if lineage.shards().is_empty() {
                Arc::make_mut(&mut self.0).remove(label);
                at.delete(tag::STREAM, &label.0.to_be_bytes());
            } else if lineage != *before {
                self.put(*label, lineage, at);
            }
        }
    }

    fn follow(&mut self, table: &TableDescription, _is_first: bool, at: &mut Applying<'_>) {
        if table.id != at.progress.table {
            return;
        }
        let enabled = table.stream().map(|stream| stream.label);
        let ended: Vec<StreamLabel> = self.0.keys().copied().filter(|label| Some(*label) != enabled).collect();
        ended.into_iter().for_each(|label| self.close_stream(label, at));
        if let Some(label) = enabled.filter(|label| !self.0.contains_key(label)) {
            let mut lineage = Lineage::default();
            let first = at.progress.last_change.next();
            lineage.open(shard_id(at.partition, at.now_ms), first).expect("a new stream has no shards");
            self.put(label, lineage, at);
        }
    }

    /// Nothing more comes into the streams. What is in them is still read.
    fn close(&mut self, at: &mut Applying<'_>) {
        let labels: Vec<StreamLabel> = self.0.keys().copied().collect();
        labels.into_iter().for_each(|label| self.close_stream(label, at));
    }

    /// The last record that no listed shard needs.
    fn passed(&self) -> Option<SequenceNumber> {
        let starting = self.0.values().filter_map(|lineage| lineage.shards().first()).map(|shard| shard.starting);
        starting.min().map(|starting| SequenceNumber(starting.0.saturating_sub(1)))
    }

    /// Each open shard is the parent of one in either half. It is closed with the partition that is split, which keeps its records.
    fn split(&self, at: &Split) -> (Streams, Streams) {
        let half = |partition: PartitionId| {
            let begun = |lineage: &Lineage| {
                let mut begun = Lineage::default();
                for parent in open_shards(lineage).take(1) {
                    let (id, starting) = (shard_id(partition, at.now_ms), at.progress.last_change.next());
                    begun.open_child(id, parent.id, starting).expect("a new partition has no shards");
                }
                begun
            };
            Streams(Arc::new(self.0.iter().map(|(label, lineage)| (*label, begun(lineage))).collect()))
        };
        (half(at.partitions.0), half(at.partitions.1))
    }
}

/// Whether there were any.
fn close_open_shards(lineage: &mut Lineage, ending: SequenceNumber, now_ms: u64) -> bool {
    let open: Vec<ShardId> = open_shards(lineage).map(|shard| shard.id).collect();
    for shard in &open {
        let closed = Closed { ending, at_ms: now_ms };
        lineage.split(*shard, closed, &[]).expect("an open shard ends behind its last record");
    }
    !open.is_empty()
}

fn roll(shard: &Shard, at: &Applying<'_>, lineage: &mut Lineage) {
    let ending = at.progress.last_change;
    // Behind its parent, though the parent be of this millisecond.
    let child = (shard_id(at.partition, at.now_ms.max(shard.id.created_ms + 1)), ending.next());
    let closed = Closed { ending, at_ms: at.now_ms };
    lineage.split(shard.id, closed, &[child]).expect("a child begins behind its parent's last record");
}

fn open_shards(lineage: &Lineage) -> impl Iterator<Item = &Shard> {
    lineage.shards().iter().filter(|shard| shard.closed.is_none())
}

/// Shards of one partition differ by time, those of one millisecond by their partition.
pub(crate) fn shard_id(partition: PartitionId, created_ms: u64) -> ShardId {
    ShardId { created_ms, tail: shard_tail(partition) }
}

/// What the ids of a partition's shards end with: a shard is looked for where it says it is.
pub fn shard_tail(partition: PartitionId) -> u32 {
    // A cluster would have to make a million partitions a day for ten years to use a tail again.
    partition.0 as u32
}
