//! The stream shards in a partition's state. A new table description opens and closes shards. A maintenance command
//! rolls them over and drops them.
//!
//! Guarantees: a stream has at most one open shard per partition. Closing a shard and opening its child is one atomic
//! step. All records of a listed shard are retained, in the change log or in the archive.

use crate::{
    command::Write,
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::tag,
    parts::{ApplyContext, Merge, Part, PartChange, Split, number, stored},
    state::{PartitionState, Progress},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySpan, PartitionDescription, StreamLabel, TableDescription, resize::MERGED_SHARDS_MAX};
use stator_changelog::{Lineage, SequenceNumber, Shard, ShardClose, ShardId};
use stator_commands::{
    resize::Drain,
    streams::{AddSegment, LocalShard, MaintainStreams, StreamsChange, shard_tail},
};
use stator_format::first_version;
use stator_item::{KeyPosition, PartitionId};
use stator_rows::ReadError;
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

/// The streams that have shards in a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Streams(Arc<BTreeMap<StreamLabel, Lineage>>);

#[derive(Serialize, Deserialize)]
struct StoredLineage(Lineage);

first_version!(1, StoredLineage => "shard lineage");

impl Write for MaintainStreams {
    /// Only checks whether any shard is old enough to roll over or drop. The shards themselves are selected when the
    /// Raft entry is applied.
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let is_anything_due = reading.state().are_streams_due(self.roll_before_ms, self.drop_before_ms);
        Ok(ctx.done(Ok(is_anything_due.then_some(PartChange::Streams(StreamsChange::Maintain(*self))))))
    }
}

impl Write for AddSegment {
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let is_next = reading.state().parts.streams.is_next(self, reading.state().last_change());
        Ok(ctx.done(Ok(is_next.then_some(PartChange::Streams(StreamsChange::AddSegment(*self))))))
    }
}

impl PartitionState {
    /// Returns whether any stream has shards in this partition.
    pub fn has_streams(&self) -> bool {
        !self.parts.streams.0.is_empty()
    }

    /// Returns whether an open shard with records was opened before `roll_before_ms`, or any shard was closed before
    /// `drop_before_ms`, or has had too many ranges and no record since then.
    pub fn are_streams_due(&self, roll_before_ms: u64, drop_before_ms: u64) -> bool {
        let is_due = |shard: &Shard| match shard.closed {
            Some(closed) => closed.at_ms < drop_before_ms,
            None => continued_keys(shard, MaintainStreams { roll_before_ms, drop_before_ms }, &self.progress).is_some(),
        };
        self.parts.streams.0.values().flat_map(Lineage::shards).any(is_due)
    }
}

/// Returns the first position of each [range](Shard::ranges) of the open shard.
pub fn shard_boundaries(state: &PartitionState) -> Vec<KeyPosition> {
    let open = state.parts.streams.0.values().flat_map(open_shards);
    open.flat_map(|shard| &shard.ranges).map(|range| *range.span.start()).collect()
}

/// Returns the shards that have records in the change log, oldest first.
pub fn local_shards(state: &PartitionState) -> Vec<LocalShard> {
    let after = |record: u64| state.change_log().estimate_after(SequenceNumber(record), state.last_change());
    let of_stream = |(stream, lineage): (&StreamLabel, &Lineage)| {
        let local = lineage.local_shards(state.last_change()).map(|(shard, first, last)| {
            let bytes = after(first.0.saturating_sub(1)).saturating_sub(after(last.0));
            LocalShard { stream: *stream, shard: shard.clone(), first, last, bytes }
        });
        local.collect::<Vec<_>>()
    };
    state.parts.streams.0.iter().flat_map(of_stream).collect()
}

/// Returns the keys whose listed shards get a child, or `None` unless the open shard is due to roll over.
///
/// Ranges keep the order of unexpired records. Without any, the child needs only one parent. That leaves the other
/// listed shards without a child, which delays some readers, so it is done only if the ranges could prevent a merge.
fn continued_keys(shard: &Shard, due: MaintainStreams, progress: &Progress) -> Option<RangeInclusive<KeyPosition>> {
    if shard.starting <= progress.last_change {
        return (shard.id.created_ms < due.roll_before_ms).then_some(KeyPosition::MIN..=KeyPosition::MAX);
    }
    let is_due = shard.ranges.len() > MERGED_SHARDS_MAX / 2 && shard.id.created_ms < due.drop_before_ms;
    shard.ranges.first().filter(|_| is_due).map(|range| range.span.clone())
}

impl Streams {
    pub(crate) fn get(&self, stream: StreamLabel) -> Option<&Lineage> {
        self.0.get(&stream)
    }

    /// Returns whether a stream is enabled, so that writes add stream records.
    pub(crate) fn is_enabled(&self) -> bool {
        self.0.values().any(|lineage| open_shards(lineage).next().is_some())
    }

    /// Returns the first and last sequence number of each stream's records in the change log. Each range is contiguous,
    /// because a shard starts right after its parent.
    pub(crate) fn ranges(&self, last_change: SequenceNumber) -> impl Iterator<Item = (SequenceNumber, SequenceNumber)> {
        self.0.values().filter_map(move |lineage| {
            let first = lineage.first_local();
            let last = lineage.shards().last()?.closed.map_or(last_change, |closed| closed.ending);
            (first <= last).then_some((first, last))
        })
    }

    /// Returns whether the segment starts with the oldest stream record in the log, and ends within its shard. So
    /// archived records always leave the start of the log, and never a range before one of its gaps.
    fn is_next(&self, AddSegment { stream, segment }: &AddSegment, last_change: SequenceNumber) -> bool {
        let oldest =
            self.0.iter().find_map(|(label, lineage)| Some((label, lineage.local_shards(last_change).next()?)));
        oldest.is_some_and(|(label, (shard, first, last))| {
            (label, shard.id, first) == (stream, segment.shard, segment.first) && (first..=last).contains(&segment.last)
        })
    }

    /// Rolls over the shards that are due, and drops the expired ones.
    fn maintain(&mut self, due: MaintainStreams, at: &mut ApplyContext<'_>) {
        let streams = self.0.clone();
        for (label, before) in streams.iter() {
            let mut lineage = before.clone();
            for shard in open_shards(before) {
                if let Some(keys) = continued_keys(shard, due, at.progress) {
                    roll((shard, keys), at, &mut lineage);
                }
            }
            lineage.drop_closed_before(due.drop_before_ms);
            if lineage.shards().is_empty() {
                Arc::make_mut(&mut self.0).remove(label);
                at.delete(tag::STREAM, &label.0.to_be_bytes());
            } else if lineage != *before {
                self.put(*label, lineage, at);
            }
        }
    }

    fn close_stream(&mut self, label: StreamLabel, at: &mut ApplyContext<'_>) {
        let Some(mut lineage) = self.0.get(&label).cloned() else { return };
        if close_open_shards(&mut lineage, at.progress.last_change, at.now_ms) {
            self.put(label, lineage, at);
        }
    }

    fn put(&mut self, label: StreamLabel, lineage: Lineage, at: &mut ApplyContext<'_>) {
        at.put(tag::STREAM, &label.0.to_be_bytes(), &StoredLineage(lineage.clone()));
        Arc::make_mut(&mut self.0).insert(label, lineage);
    }

    /// Returns the first shards of the successor `partition`, which continue these tokens of each source's open shards.
    /// A closed stream has none.
    fn children(
        sources: &[(&Streams, RangeInclusive<KeyPosition>)],
        partition: PartitionId,
        starting: SequenceNumber,
        now_ms: u64,
    ) -> Streams {
        let child = |label: &StreamLabel| {
            let mut parents = Vec::new();
            for (source, span) in sources {
                parents.push((open_shards(source.get(*label)?).next()?, span.clone()));
            }
            let mut children = Lineage::default();
            children.open_child(Shard::child(&parents, (now_ms, shard_tail(partition)), starting)?).ok()?;
            Some((*label, children))
        };
        Streams(Arc::new(sources.iter().take(1).flat_map(|(source, _)| source.0.keys()).filter_map(child).collect()))
    }
}

impl Part for Streams {
    const TAGS: &'static [u8] = &[tag::STREAM];
    const HAS_CURSOR: bool = false;
    type Change = StreamsChange;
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

    fn apply(&mut self, change: StreamsChange, at: &mut ApplyContext<'_>) {
        match change {
            StreamsChange::Maintain(command) => self.maintain(command, at),
            StreamsChange::AddSegment(command) => {
                let lineage = self.get(command.stream).filter(|_| self.is_next(&command, at.progress.last_change));
                let Some(mut lineage) = lineage.cloned() else { return };
                lineage.add_segment(command.segment);
                self.put(command.stream, lineage, at);
            }
        }
    }

    fn apply_description(&mut self, table: &TableDescription, _is_first: bool, at: &mut ApplyContext<'_>) {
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

    /// Closes all open shards when the table is deleted. Their records stay readable.
    fn close(&mut self, at: &mut ApplyContext<'_>) {
        let labels: Vec<StreamLabel> = self.0.keys().copied().collect();
        labels.into_iter().for_each(|label| self.close_stream(label, at));
    }

    /// Returns the sequence number up to which the change log may be trimmed, because no shard needs those records
    /// there.
    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        self.ranges(SequenceNumber(u64::MAX)).map(|(first, _)| SequenceNumber(first.0.saturating_sub(1))).min()
    }

    fn split(&self, at: &Split) -> (Streams, Streams) {
        let (starting, KeySpan { first, last }) = (at.progress.last_change.next(), at.progress.span);
        let half = |partition, span| Streams::children(&[(self, span)], partition, starting, at.now_ms);
        (
            half(at.partitions.0, first..=at.position.previous().unwrap_or(first)),
            half(at.partitions.1, at.position..=last),
        )
    }

    /// Both sources have the same stream enabled, because the table's description does not change during a merge.
    fn merge(left: &Streams, right: &Streams, at: &Merge) -> Streams {
        let span = |source: &Progress| source.span.first..=source.span.last;
        let starting = at.left.last_change.max(at.right.last_change).next();
        Streams::children(&[(left, span(&at.left)), (right, span(&at.right))], at.partition, starting, at.now_ms)
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        for (label, lineage) in self.0.iter() {
            at.put(tag::STREAM, &label.0.to_be_bytes(), &StoredLineage(lineage.clone()));
        }
    }

    /// Closes the open shards. The retired partition serves their records until they are dropped.
    fn retire(&mut self, at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {
        self.close(at);
    }

    fn is_drained(&self, consumer: Drain, _progress: &Progress) -> bool {
        !matches!(consumer, Drain::All) || self.0.is_empty()
    }
}

/// Closes all open shards in `lineage`, the shards of one stream. Returns whether any were open.
fn close_open_shards(lineage: &mut Lineage, ending: SequenceNumber, now_ms: u64) -> bool {
    let open: Vec<ShardId> = open_shards(lineage).map(|shard| shard.id).collect();
    for shard in &open {
        let closed = ShardClose { ending, at_ms: now_ms };
        lineage.split(*shard, closed, &[]).expect("the last change record is a valid end for an open shard");
    }
    !open.is_empty()
}

fn roll(parent: (&Shard, RangeInclusive<KeyPosition>), at: &ApplyContext<'_>, lineage: &mut Lineage) {
    let ending = at.progress.last_change;
    let child = Shard::child(&[parent], (at.now_ms, shard_tail(at.partition)), ending.next()).expect("it has a parent");
    close_open_shards(lineage, ending, at.now_ms);
    lineage.open_child(child).expect("a child's id is greater than all others");
}

fn open_shards(lineage: &Lineage) -> impl Iterator<Item = &Shard> {
    lineage.shards().iter().filter(|shard| shard.closed.is_none())
}

/// Builds a shard id. It is unique because shards of one partition differ in creation time, and shards created in the
/// same millisecond differ in partition.
fn shard_id(partition: PartitionId, created_ms: u64) -> ShardId {
    ShardId { created_ms, tail: shard_tail(partition) }
}
