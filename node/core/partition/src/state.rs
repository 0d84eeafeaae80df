//! The state that a partition keeps in addition to its items. Only [`apply`](crate::apply::apply) changes it.
//!
//! Guarantees: loading the state rows that `apply` writes gives the same state, and all replicas have the same state at
//! the same applied entry.
//!
//! Bounds: the command ids kept for deduplication are limited by count, size and age
//! ([`low_water_mark_due`](PartitionState::low_water_mark_due)). Everything else is limited by the table description or
//! by the [subsystem](crate::parts) that owns it.

mod deletes;
mod remembered;
#[cfg(test)]
mod tests;

pub use remembered::{REMEMBERED_AGE_MS_MAX, REMEMBERED_BYTES_MAX, REMEMBERED_COUNT_MAX, RememberedIds};

use crate::{
    change_log::{ChangeLog, LastGapEnd, LogSize, contiguous_from},
    keys::{self, tag},
    parts::{Parts, ReadParts, number, stored},
    resize::ResizeState,
};
use bytes::Bytes;
use deletes::LastDeletes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalIndex, KeySpan, LocalIndex, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{Command, CommandId, EntryNumber, Refusal, Reply, items::IndexCount, resize::Phase};
use stator_format::first_version;
use stator_item::{Bounds, IndexNumber, Key, PartitionId, TableId, Timestamp};
use stator_rows::{FamilyKind, ReadError, ReadRows, RowWrites, items::items_bounds, visit_all};
use std::{collections::BTreeMap, sync::Arc};

/// The initial epoch of a partition of a new table.
const FIRST_EPOCH: u64 = 1;

/// The partition's identity and log positions. They are stored together in one row, which every entry updates.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// The id of the table or global index that the partition belongs to.
    pub table: TableId,
    /// The keys that the partition owns.
    pub span: KeySpan,
    /// The version of the partition's routing information. Only a Raft entry changes this value. The catalog's epoch
    /// for the partition may therefore be higher after a membership change.
    pub epoch: u64,
    /// Whether the partition was closed because its table was deleted.
    pub closed: bool,
    /// The number of the last applied Raft entry, not counting entries that were skipped as outdated.
    pub last_entry: EntryNumber,
    /// The highest timestamp of all applied entries.
    pub last_timestamp: Timestamp,
    /// The low-water mark in milliseconds since 1970. Commands with an earlier start timestamp are rejected.
    pub low_water_mark_ms: u64,
    /// The sequence number of the oldest retained change record, or of the next record if none is retained.
    pub first_change: SequenceNumber,
    /// The sequence number of the last change record ever written, or 0 if there was none.
    pub last_change: SequenceNumber,
    /// The total size in bytes of all change records ever written.
    pub change_bytes: u64,
    /// The last Raft entry that deleted an item.
    pub last_delete: EntryNumber,
}

/// The stored form of the partition's item and byte counts.
#[derive(Serialize, Deserialize)]
struct Counters(Vec<IndexCount>);

/// The total number of bytes written to the change log before a given record.
#[derive(Serialize, Deserialize)]
pub(crate) struct WrittenBytes(pub u64);

first_version!(
    1,
    Progress => "partition's progress",
    Counters => "partition's counters",
    WrittenBytes => "change log size checkpoint"
);

/// The in-memory state of one partition, as of the last applied entry.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionState {
    pub(crate) partition: PartitionId,
    pub(crate) progress: Progress,
    pub(crate) description: Option<Arc<TableDescription>>,
    pub(crate) remembered: RememberedIds,
    pub(crate) counts: BTreeMap<IndexNumber, IndexCount>,
    pub(crate) log_size: LogSize,
    /// The sequence number of the last change record that `TrimGaps` dropped, or 0 if none was
    /// dropped.
    pub(crate) last_gap_end: SequenceNumber,
    last_deletes: LastDeletes,
    pub(crate) resize: ResizeState,
    /// The state of each subsystem, such as transactions and streams.
    pub(crate) parts: Parts,
}

/// The subset of the partition state that reads need. It is cheap to copy, so the state need not stay locked while rows
/// are read.
#[derive(Clone, Debug)]
pub struct ReadState {
    pub(crate) partition: PartitionId,
    pub(crate) progress: Progress,
    pub(crate) description: Option<Arc<TableDescription>>,
    pub(crate) counts: Vec<IndexCount>,
    /// The sequence number from which the change log has no gaps.
    pub(crate) contiguous_from: SequenceNumber,
    pub(crate) parts: ReadParts,
    /// The latest start time of any command whose id is kept for deduplication, in milliseconds. Set only for reads
    /// that request it.
    pub(crate) latest_start_ms: Option<u64>,
    pub(crate) phase: Phase,
    /// The reply to a read that is answered from the state alone.
    pub(crate) prepared_reply: Option<Box<Reply>>,
}

impl PartitionState {
    /// Creates the state of a partition that has applied no entries. The epoch is a constant instead of the catalog's
    /// current one, so that all replicas start from the same state regardless of when they are created.
    pub fn new(partition: PartitionId, table: TableId, span: KeySpan) -> PartitionState {
        let progress = Progress {
            table,
            span,
            epoch: FIRST_EPOCH,
            closed: false,
            last_entry: EntryNumber(0),
            last_timestamp: Timestamp::MIN,
            low_water_mark_ms: 0,
            first_change: SequenceNumber(1),
            last_change: SequenceNumber(0),
            change_bytes: 0,
            last_delete: EntryNumber(0),
        };
        PartitionState {
            partition,
            progress,
            description: None,
            remembered: RememberedIds::default(),
            counts: BTreeMap::new(),
            log_size: LogSize::default(),
            last_gap_end: SequenceNumber(0),
            last_deletes: LastDeletes::default(),
            resize: ResizeState::default(),
            parts: Parts::default(),
        }
    }

    /// Returns the row writes that persist a state just created by [`new`](PartitionState::new).
    pub fn first_rows(&self) -> RowWrites {
        let mut writes = RowWrites::default();
        self.write_progress(&mut writes);
        writes
    }

    /// Loads the state from its stored rows. Returns `None` if `rows` has no state for this partition.
    pub fn load(partition: PartitionId, rows: &dyn ReadRows) -> Result<Option<PartitionState>, ReadError> {
        let mut loader = StateLoader::default();
        visit_all(rows, FamilyKind::State, &keys::state_bounds(partition), |key, value| {
            loader.load_row(partition, key, value)
        })?;
        loader.finish(partition)
    }

    /// Returns the partition's id.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the id of the table or global index that the partition belongs to.
    pub fn table(&self) -> TableId {
        self.progress.table
    }

    /// Returns the table description, or `None` if none has been applied yet.
    pub fn description(&self) -> Option<&Arc<TableDescription>> {
        self.description.as_ref()
    }

    /// Returns the keys that the partition owns.
    pub fn span(&self) -> KeySpan {
        self.progress.span
    }

    /// Returns the partition's epoch as of the last applied entry.
    pub fn epoch(&self) -> u64 {
        self.progress.epoch
    }

    /// Returns whether the partition was closed because its table was deleted. A closed partition has no items and
    /// rejects requests for them.
    pub fn is_closed(&self) -> bool {
        self.progress.closed
    }

    /// Returns the number of the last applied Raft entry, not counting entries that were skipped as outdated.
    pub fn last_entry(&self) -> EntryNumber {
        self.progress.last_entry
    }

    /// Returns the highest timestamp of all applied entries.
    pub fn last_timestamp(&self) -> Timestamp {
        self.progress.last_timestamp
    }

    /// Returns the sequence number of the last change record ever written.
    pub fn last_change(&self) -> SequenceNumber {
        self.progress.last_change
    }

    /// Returns the sequence numbers of the first and last retained change records, or `None` if the change log is
    /// empty.
    pub fn changes(&self) -> Option<(SequenceNumber, SequenceNumber)> {
        let (first, last) = (self.progress.first_change, self.progress.last_change);
        (first <= last).then_some((first, last))
    }

    /// Returns the local indexes stored in this partition. A partition of a global index has none.
    fn local_indexes(&self) -> &[LocalIndex] {
        let table = self.description.as_ref().filter(|table| table.id == self.progress.table);
        table.map(|table| table.local_indexes.as_slice()).unwrap_or_default()
    }

    /// Returns the global index that this partition belongs to. Returns `None` for a table's partition, or if no
    /// description has been applied yet.
    pub fn global_index(&self) -> Option<&GlobalIndex> {
        self.description.as_ref()?.global_index_by_id(self.progress.table)
    }

    /// Returns the item and byte counts of the table and of each local index. A partition of a global index counts its
    /// index entries, and a partition of durable messages also counts their bytes.
    pub fn counts(&self) -> Vec<IndexCount> {
        let local = self.local_indexes().iter().map(|index| index.number).chain(crate::messages::index(self));
        // An estimate may have wrapped below zero.
        let clamp = |count: u64| count.cast_signed().max(0).cast_unsigned();
        let count = |index| {
            let IndexCount { items, bytes, .. } = self.counts.get(&index).copied().unwrap_or_default();
            IndexCount { index, items: clamp(items), bytes: clamp(bytes) }
        };
        [IndexNumber::ITEMS].into_iter().chain(local).map(count).collect()
    }

    /// If too many or too old deduplication or abort records are stored, returns a new low-water mark in milliseconds.
    /// Commands that started before it are then rejected, so their records can be dropped.
    pub fn low_water_mark_due(&self, now_ms: u64) -> Option<u64> {
        let due = self.remembered.low_water_mark_due(now_ms).max(self.parts.low_water_mark_due(now_ms));
        due.filter(|low_water_mark_ms| *low_water_mark_ms > self.progress.low_water_mark_ms)
    }

    /// Returns whether a consumer still has change records to process. The Raft group does not quiesce while this is
    /// true.
    pub fn has_unconsumed_changes(&self) -> bool {
        self.parts.has_pending_work(self.progress.last_change)
    }

    pub(crate) fn change_log(&self) -> ChangeLog<'_> {
        ChangeLog { size: &self.log_size, written_bytes: self.progress.change_bytes }
    }

    /// Returns the key ranges in the `Items` column family that hold the partition's rows. A retired partition has
    /// none, because its rows belong to its successors.
    pub fn items_bounds(&self) -> Vec<Bounds> {
        if self.resize.phase.is_retired() {
            return Vec::new();
        }
        if crate::archive::is_being_built(self) {
            return stator_rows::items::every_items_bounds(self.progress.table, self.progress.span);
        }
        let local = self.local_indexes().iter().map(|index| index.number);
        let of_requests = self.parts.transactions.requests.indexes();
        let of_features = self.parts.item_indexes().chain(of_requests).chain(crate::messages::index(self));
        items_bounds(self.progress.table, self.progress.span, local, of_features)
    }

    /// Returns a copy of the state that reads need. Take it together with the snapshot of the rows, with no entry
    /// applied in between.
    pub fn for_reads(&self) -> ReadState {
        ReadState {
            partition: self.partition,
            progress: self.progress.clone(),
            description: self.description.clone(),
            counts: self.counts(),
            contiguous_from: contiguous_from(self),
            parts: self.parts.for_reads(),
            latest_start_ms: None,
            phase: self.resize.phase.clone(),
            prepared_reply: None,
        }
    }

    /// Like `for_reads`, but for a strongly consistent read. Also copies state that the command needs and the item rows
    /// do not show yet, such as intents.
    pub fn for_strong_read(&self, command: &Command) -> ReadState {
        let mut state = self.for_reads();
        state.prepare(command, self);
        state
    }

    /// Returns the encoded outcome of the command with this id, if it is still stored for deduplication.
    pub(crate) fn outcome(&self, start_ts: Timestamp, id: CommandId) -> Option<&Bytes> {
        self.remembered.get(start_ts, id)
    }

    pub(crate) fn write_progress(&self, writes: &mut RowWrites) {
        let row = stator_format::encode(&self.progress, 128);
        writes.put(FamilyKind::State, keys::state_key(self.partition, tag::PROGRESS, &[]), row);
    }

    pub(crate) fn write_counts(&self, writes: &mut RowWrites) {
        let row = stator_format::encode(&Counters(self.counts.values().copied().collect()), 64);
        writes.put(FamilyKind::State, keys::state_key(self.partition, tag::COUNTS, &[]), row);
    }
}

impl ReadState {
    /// Returns whether `state` still has the same epoch, table description and closed flag as when this copy was taken,
    /// and has not retired since.
    pub fn is_current(&self, state: &PartitionState) -> bool {
        let same_table = match (&self.description, &state.description) {
            (Some(taken), Some(now)) => Arc::ptr_eq(taken, now),
            (taken, now) => taken.is_none() && now.is_none(),
        };
        same_table
            && self.progress.epoch == state.progress.epoch
            && self.progress.closed == state.progress.closed
            && self.is_retired() == state.resize.phase.is_retired()
    }

    /// Returns whether the partition was split or merged, so that it has only its change log left.
    pub fn is_retired(&self) -> bool {
        self.phase.is_retired()
    }

    /// Returns the table description. Fails if the table is deleted or is still being created.
    pub(crate) fn table(&self) -> Result<&TableDescription, Refusal> {
        self.table_with([])
    }

    /// Returns the table description. Fails if the table is deleted or is still being created, or if a key belongs to
    /// another partition.
    pub(crate) fn table_with<'k>(&self, keys: impl IntoIterator<Item = &'k Key>) -> Result<&TableDescription, Refusal> {
        if self.progress.closed {
            return Err(Refusal::NoSuchTable);
        }
        if !keys.into_iter().all(|key| self.progress.span.contains(key.position())) {
            return Err(Refusal::StaleEpoch { current: self.progress.epoch });
        }
        self.description.as_deref().ok_or_else(|| Refusal::Unavailable("the table is being created".to_owned()))
    }
}

/// Builds a `PartitionState` from its stored rows.
#[derive(Default)]
pub(crate) struct StateLoader {
    progress: Option<Progress>,
    description: Option<Arc<TableDescription>>,
    id_rows: Vec<(EntryNumber, remembered::IdsOfEntry)>,
    counts: BTreeMap<IndexNumber, IndexCount>,
    log_size: LogSize,
    last_gap_end: SequenceNumber,
    resize: ResizeState,
    parts: Parts,
    has_rows: bool,
}

impl StateLoader {
    pub fn load_row(&mut self, partition: PartitionId, key: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let unknown = || ReadError::damaged("state row", "its key has an unknown tag");
        let (tag, rest) = keys::parse_state_key(partition, key).ok_or_else(unknown)?;
        self.has_rows = true;
        match tag {
            tag::PROGRESS => self.progress = Some(stored(value)?),
            tag::DESCRIPTION => self.description = Some(Arc::new(stored(value)?)),
            tag::COUNTS => {
                let Counters(counts) = stored(value)?;
                self.counts = counts.into_iter().map(|count| (count.index, count)).collect();
            }
            tag::DEDUP => self.id_rows.push((EntryNumber(number(rest)?), stored(value)?)),
            tag::LOG_MARK => {
                let WrittenBytes(written_bytes) = stored(value)?;
                self.log_size.load(SequenceNumber(number(rest)?), written_bytes);
            }
            tag::LAST_GAP_END => self.last_gap_end = stored::<LastGapEnd>(value)?.0,
            tag::RESIZE => self.resize = stored(value)?,
            _ if self.parts.load_row(tag, rest, value)? => {}
            _ => return Err(unknown()),
        }
        Ok(())
    }

    pub fn finish(mut self, partition: PartitionId) -> Result<Option<PartitionState>, ReadError> {
        self.parts.loaded();
        match self.progress {
            None if self.has_rows => Err(ReadError::damaged("partition state", "the progress row is missing")),
            None => Ok(None),
            Some(progress) => Ok(Some(PartitionState {
                partition,
                remembered: RememberedIds::load(self.id_rows, progress.low_water_mark_ms),
                progress,
                description: self.description,
                counts: self.counts,
                log_size: self.log_size,
                last_gap_end: self.last_gap_end,
                last_deletes: LastDeletes::default(),
                resize: self.resize,
                parts: self.parts,
            })),
        }
    }
}
