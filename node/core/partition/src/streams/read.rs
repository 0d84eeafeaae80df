//! Stream reads: listing shards, resolving positions in a shard, and reading records.

use crate::{
    change_log,
    command::{self, Read},
    keys::change_key,
    state::ReadState,
};
use stator_catalog::StreamLabel;
use stator_changelog::{ChangeRecord, Lineage, SequenceNumber, Shard, ShardId, StreamSegment};
use stator_commands::{
    Refusal, Reply,
    streams::{
        ArchivedQuery, ArchivedRead, DescribeShards, DescribeShardsUnlessRetired, FindRecord, PageBuilder, ReadShard,
        ShardPosition,
    },
};
use stator_mutants::{Mutant, is};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until};
use std::ops::ControlFlow;

/// Maximum number of shards in one reply.
const SHARDS_MAX: u64 = 1_000;

type Answer<T> = Result<Result<T, Refusal>, ReadError>;

// These reads do not check whether the table exists, because the change log and its shards stay readable after the
// table is deleted.

impl Read for DescribeShards {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> command::Answer {
        Ok(Ok(Reply::Shards(list_shards(state, self.stream, self.after, self.shards_max))))
    }
}

impl Read for DescribeShardsUnlessRetired {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> command::Answer {
        self.0.read(state, rows)
    }
}

impl Read for FindRecord {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> command::Answer {
        let Some((lineage, shard)) = state.shard(self.stream, self.shard) else { return Ok(Err(Refusal::NoSuchShard)) };
        if let ShardPosition::Since { created_ms } = self.position
            && let Some(segment) = first_segment(lineage, shard, |segment| segment.last_created_ms >= created_ms)
        {
            let query = ArchivedQuery::Since { created_ms };
            return Ok(Ok(Reply::InArchive(Box::new(ArchivedRead { stream: self.stream, segment, query }))));
        }
        Ok(find((lineage, shard), self.position, state, rows)?.map(Reply::RecordPosition))
    }
}

impl Read for ReadShard {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> command::Answer {
        records(self, state, rows)
    }
}

impl ReadState {
    /// Returns the shard that has this id, or a range with it.
    fn shard(&self, stream: StreamLabel, id: ShardId) -> Option<(&Lineage, &Shard)> {
        let lineage = self.parts.streams.get(stream)?;
        let shard = lineage.shards().iter().find(|shard| shard.id >= id)?;
        shard.span_of(id).map(|_| (lineage, shard))
    }

    /// Returns the sequence number of the shard's last record. For an empty shard, this is one less than its starting
    /// number.
    fn last_of(&self, shard: &Shard) -> SequenceNumber {
        shard.closed.map_or(self.progress.last_change, |closed| closed.ending)
    }
}

fn list_shards(state: &ReadState, stream: StreamLabel, after: Option<ShardId>, shards_max: u64) -> Vec<Shard> {
    let shards = state.parts.streams.get(stream).map(|lineage| lineage.shards()).unwrap_or_default();
    let following = shards.iter().filter(|shard| after.is_none_or(|after| shard.id > after));
    let mut listed: Vec<Shard> = following.take(shards_max.min(SHARDS_MAX) as usize).cloned().collect();
    if is(Mutant::ChildBeforeParentClosed) {
        let parents: Vec<ShardId> = shards.iter().filter_map(|shard| shard.parent).collect();
        listed.iter_mut().filter(|shard| parents.contains(&shard.id)).for_each(|shard| shard.closed = None);
    }
    listed
}

fn find(
    (lineage, shard): (&Lineage, &Shard),
    position: ShardPosition,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Answer<SequenceNumber> {
    let last = state.last_of(shard);
    // Accept the starting sequence number even if the shard is empty, because DescribeStream returns that number.
    let check_in_shard = |sequence: SequenceNumber| {
        if sequence < shard.starting {
            Err(Refusal::Trimmed)
        } else if sequence > last.max(shard.starting) {
            Err(Refusal::Invalid("Invalid SequenceNumber: it is not in the shard".to_owned()))
        } else {
            Ok(sequence)
        }
    };
    Ok(match position {
        ShardPosition::First => Ok(shard.starting),
        ShardPosition::End => Ok(last.next()),
        ShardPosition::At(sequence) => check_in_shard(sequence),
        ShardPosition::After(sequence) => check_in_shard(sequence).map(SequenceNumber::next),
        ShardPosition::Since { created_ms } => {
            let first_local = lineage.first_local().min(last.next()).max(shard.starting);
            Ok(first_record_since(created_ms, first_local, last, state, rows)?)
        }
    })
}

/// Returns the first record in `first..=last` that was created at or after `created_ms`, or the position after `last`
/// if there is none. Uses binary search, because creation times never decrease along the log.
fn first_record_since(
    created_ms: u64,
    first: SequenceNumber,
    last: SequenceNumber,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<SequenceNumber, ReadError> {
    let (mut low, mut high) = (first.0, last.next().0.max(first.0));
    while low < high {
        let middle = low + (high - low) / 2;
        if record_at(SequenceNumber(middle), state, rows)?.created_ms < created_ms {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(SequenceNumber(low))
}

fn record_at(sequence: SequenceNumber, state: &ReadState, rows: &dyn ReadRows) -> Result<ChangeRecord, ReadError> {
    let mut found = None;
    for_each_record(sequence, sequence, state, rows, &mut |record| {
        found = Some(record);
        Ok(ControlFlow::Break(()))
    })?;
    found.ok_or_else(|| ReadError::damaged("change log", "a record is missing"))
}

/// Calls `visit` with each record in `first..=last`, in order. Fails if the sequence numbers have a gap.
fn for_each_record(
    first: SequenceNumber,
    last: SequenceNumber,
    state: &ReadState,
    rows: &dyn ReadRows,
    visit: &mut dyn FnMut(ChangeRecord) -> Result<ControlFlow<()>, ReadError>,
) -> Result<(), ReadError> {
    let start = change_key(state.partition, first).to_vec();
    let bounds = (start, Some(change_key(state.partition, last.next()).to_vec()));
    let mut expected = first;
    visit_until(rows, FamilyKind::Changes, &bounds, Direction::Forward, |key, stored| {
        let record = change_log::record(key, stored)?;
        if record.sequence != expected {
            return Err(ReadError::damaged("change log", "a record is missing"));
        }
        expected = expected.next();
        visit(record)
    })
}

fn records(read: &ReadShard, state: &ReadState, rows: &dyn ReadRows) -> command::Answer {
    let Some((lineage, shard)) = state.shard(read.stream, read.shard) else { return Ok(Err(Refusal::NoSuchShard)) };
    if read.from < shard.starting {
        return Ok(Err(Refusal::Trimmed));
    }
    // Use the table description even if the table is deleted, because its stream stays readable.
    let table = state.description.as_deref();
    let Some((table, view)) = table.and_then(|table| Some((table, table.stream_labelled(read.stream)?.view))) else {
        return Ok(Err(Refusal::NoSuchShard));
    };
    let (last, ending) = (state.last_of(shard), shard.closed.map(|closed| closed.ending));
    let span = shard.span_of(read.shard).filter(|_| read.shard != shard.id);
    if let Some(segment) = first_segment(lineage, shard, |segment| segment.last >= read.from) {
        let query = ArchivedQuery::Records { read: read.clone(), key: table.key.clone(), view, ending, span };
        return Ok(Ok(Reply::InArchive(Box::new(ArchivedRead { stream: read.stream, segment, query }))));
    }
    let mut page = PageBuilder::new(read, &table.key, view, span);
    if read.from <= last {
        for_each_record(read.from, last, state, rows, &mut |record| page.push(record))?;
    }
    let page = page.finish(ending);
    if read.from <= last && page.next == Some(read.from) {
        return Err(ReadError::damaged("change log", "a record is missing"));
    }
    Ok(Ok(Reply::ShardRecords(Box::new(page))))
}

fn first_segment(lineage: &Lineage, shard: &Shard, matches: impl Fn(&StreamSegment) -> bool) -> Option<StreamSegment> {
    lineage.segments().iter().find(|segment| segment.shard == shard.id && matches(segment)).copied()
}
