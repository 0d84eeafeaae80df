//! What a partition remembers beside its rows. Changes only by [`apply`](crate::apply::apply).
//!
//! Guarantees: the rows that apply writes of it, loaded again, are the same state; every replica at one applied entry has
//! the same. Bounds: remembered ids by count, bytes and age ([`mark_due`](PartitionState::mark_due)), all else by the table's
//! description or as its [part](crate::parts) says.

mod deletes;
mod remembered;
#[cfg(test)]
mod tests;

pub use remembered::{REMEMBERED_AGE_MS_MAX, REMEMBERED_BYTES_MAX, REMEMBERED_COUNT_MAX, RememberedIds};

use crate::{
    change_log::{ChangeLog, LastGapEnd, LogSize, contiguous_from},
    command::{Command, CommandId},
    effects::EntryNumber,
    items::IndexCount,
    keys::{self, tag},
    parts::{Parts, ReadParts, number, stored},
    reply::Refusal,
    rows::{FamilyKind, ReadError, ReadRows, RowWrites, items_bounds, visit_all},
};
use bytes::Bytes;
use deletes::LastDeletes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalIndex, LocalIndex, TableDescription, TokenRange};
use stator_changelog::SequenceNumber;
use stator_format::first_version;
use stator_item::{Bounds, IndexNumber, Key, PartitionId, TableId, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

/// The epoch of a partition that was made for a new table.
const FIRST_EPOCH: u64 = 1;

/// How far a partition has come: what changes with every entry, in one row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub table: TableId,
    pub tokens: TokenRange,
    /// Changes only by an entry. A change of replicas is none: the catalog's epoch may be above this one.
    pub epoch: u64,
    pub closed: bool,
    pub last_entry: EntryNumber,
    pub last_timestamp: Timestamp,
    /// Commands born before this millisecond are refused.
    pub mark_ms: u64,
    /// The first change record that is kept, or where the next one goes if none is.
    pub first_change: SequenceNumber,
    pub last_change: SequenceNumber,
    /// Bytes of all change records ever written.
    pub change_bytes: u64,
    /// The last entry that deleted an item.
    pub last_delete: EntryNumber,
}

/// The counters of a partition, as they are stored.
#[derive(Serialize, Deserialize)]
struct Counters(Vec<IndexCount>);

/// Bytes that were written to the change log before a record.
#[derive(Serialize, Deserialize)]
pub(crate) struct WrittenBytes(pub u64);

first_version!(1, Progress => "partition's progress", Counters => "partition's counters", WrittenBytes => "mark of a change log");

/// The state of one partition.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionState {
    pub(crate) partition: PartitionId,
    pub(crate) progress: Progress,
    pub(crate) description: Option<Arc<TableDescription>>,
    pub(crate) remembered: RememberedIds,
    pub(crate) counts: BTreeMap<IndexNumber, IndexCount>,
    pub(crate) log_size: LogSize,
    /// The last change record that [`TrimGaps`](crate::TrimGaps) dropped; 0 if none.
    pub(crate) last_gap_end: SequenceNumber,
    last_deletes: LastDeletes,
    /// What features remember.
    pub(crate) parts: Parts,
}

/// What answering reads needs of a state; cheap to take, so that the state is not held while rows are read.
#[derive(Clone, Debug)]
pub struct ReadState {
    pub(crate) partition: PartitionId,
    pub(crate) progress: Progress,
    pub(crate) description: Option<Arc<TableDescription>>,
    pub(crate) counts: Vec<IndexCount>,
    /// The record from which the change log is complete.
    pub(crate) contiguous_from: SequenceNumber,
    pub(crate) parts: ReadParts,
    /// Of the remembered ids; only for who asks for it.
    pub(crate) latest_birth_ms: Option<u64>,
}

impl PartitionState {
    /// A partition that has applied nothing. Every replica begins with the same, whenever it is made: what the catalog says of
    /// the partition by then, its epoch above all, has changed since.
    pub fn new(partition: PartitionId, table: TableId, tokens: TokenRange) -> PartitionState {
        let progress = Progress {
            table,
            tokens,
            epoch: FIRST_EPOCH,
            closed: false,
            last_entry: EntryNumber(0),
            last_timestamp: Timestamp::MIN,
            mark_ms: 0,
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
            parts: Parts::default(),
        }
    }

    /// The rows of a state that [`new`](PartitionState::new) has just made.
    pub fn first_rows(&self) -> RowWrites {
        let mut writes = RowWrites::default();
        self.write_progress(&mut writes);
        writes
    }

    /// The state from its rows; `None`: this partition has none here.
    pub fn load(partition: PartitionId, rows: &dyn ReadRows) -> Result<Option<PartitionState>, ReadError> {
        let mut loading = Loading::default();
        visit_all(rows, FamilyKind::State, &keys::state_bounds(partition), |key, value| {
            loading.take(partition, key, value)
        })?;
        loading.finish(partition)
    }

    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    pub fn table(&self) -> TableId {
        self.progress.table
    }

    /// `None` before the first description is applied.
    pub fn description(&self) -> Option<&Arc<TableDescription>> {
        self.description.as_ref()
    }

    pub fn tokens(&self) -> TokenRange {
        self.progress.tokens
    }

    pub fn epoch(&self) -> u64 {
        self.progress.epoch
    }

    /// The table was deleted: no rows are left, and nothing is answered.
    pub fn is_closed(&self) -> bool {
        self.progress.closed
    }

    /// The last entry that had effect.
    pub fn last_entry(&self) -> EntryNumber {
        self.progress.last_entry
    }

    pub fn last_timestamp(&self) -> Timestamp {
        self.progress.last_timestamp
    }

    /// The last change record ever written.
    pub fn last_change(&self) -> SequenceNumber {
        self.progress.last_change
    }

    /// First and last change record that is kept; `None`: none is.
    pub fn changes(&self) -> Option<(SequenceNumber, SequenceNumber)> {
        let (first, last) = (self.progress.first_change, self.progress.last_change);
        (first <= last).then_some((first, last))
    }

    /// The local indexes whose entries lie here. A global index has none.
    fn local_indexes(&self) -> &[LocalIndex] {
        let table = self.description.as_ref().filter(|table| table.id == self.progress.table);
        table.map(|table| table.local_indexes.as_slice()).unwrap_or_default()
    }

    /// Whose partition this is, if it is a global index's and described.
    pub fn global_index(&self) -> Option<&GlobalIndex> {
        self.description.as_ref()?.global_index_by_id(self.progress.table)
    }

    /// Items and bytes, of the table and of each local index; in a partition of a global index, of its entries.
    pub fn counts(&self) -> Vec<IndexCount> {
        let local = self.local_indexes().iter().map(|index| index.number);
        let count = |index| self.counts.get(&index).copied().unwrap_or(IndexCount { index, ..IndexCount::default() });
        [IndexNumber::ITEMS].into_iter().chain(local).map(count).collect()
    }

    /// The birth (milliseconds) below which ids should be forgotten now, because too many or too old ones are kept.
    pub fn mark_due(&self, now_ms: u64) -> Option<u64> {
        let due = self.remembered.mark_due(now_ms).max(self.parts.mark_due(now_ms));
        due.filter(|mark_ms| *mark_ms > self.progress.mark_ms)
    }

    /// Whether somebody has still to work on what was changed here: until then the group does not fall asleep.
    pub fn owes_consumers(&self) -> bool {
        self.parts.is_waiting(self.progress.last_change)
    }

    pub(crate) fn change_log(&self) -> ChangeLog<'_> {
        ChangeLog { size: &self.log_size, written_bytes: self.progress.change_bytes }
    }

    /// Bytes of the change records from the first one that is kept, those of gaps included.
    pub fn change_log_bytes(&self) -> u64 {
        self.change_log().kept_bytes()
    }

    /// The ranges of the family `Items` that hold the partition's rows.
    pub fn items_bounds(&self) -> Vec<Bounds> {
        let local = self.local_indexes().iter().map(|index| index.number);
        items_bounds(self.progress.table, self.progress.tokens, local, self.parts.item_indexes())
    }

    /// What reads need, as of now. Take it together with the view of the rows, between two applies.
    pub fn for_reads(&self) -> ReadState {
        ReadState {
            partition: self.partition,
            progress: self.progress.clone(),
            description: self.description.clone(),
            counts: self.counts(),
            contiguous_from: contiguous_from(self),
            parts: self.parts.for_reads(),
            latest_birth_ms: None,
        }
    }

    /// The same for a strong read, which must not miss what is decided and in no row yet.
    pub fn for_strong_read(&self, command: &Command) -> ReadState {
        let mut state = self.for_reads();
        command.prepare_read(self, &mut state);
        state
    }

    /// What the command of that id was answered, encoded, if it is remembered.
    pub(crate) fn outcome(&self, birth: Timestamp, id: CommandId) -> Option<&Bytes> {
        self.remembered.get(birth, id)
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
    /// Whether the partition still owns the rows that it owned when this was taken, under the same description.
    pub fn is_current(&self, state: &PartitionState) -> bool {
        let same_table = match (&self.description, &state.description) {
            (Some(taken), Some(now)) => Arc::ptr_eq(taken, now),
            (taken, now) => taken.is_none() && now.is_none(),
        };
        same_table && self.progress.epoch == state.progress.epoch && self.progress.closed == state.progress.closed
    }

    /// The table, if it is there.
    pub(crate) fn table(&self) -> Result<&TableDescription, Refusal> {
        self.table_with([])
    }

    /// The table, if it is there and these items lie in this partition.
    pub(crate) fn table_with<'k>(&self, keys: impl IntoIterator<Item = &'k Key>) -> Result<&TableDescription, Refusal> {
        if self.progress.closed {
            return Err(Refusal::NoSuchTable);
        }
        if !keys.into_iter().all(|key| self.progress.tokens.contains(key.token())) {
            return Err(Refusal::StaleEpoch { current: self.progress.epoch });
        }
        self.description.as_deref().ok_or_else(|| Refusal::Unavailable("the table is being made".to_owned()))
    }
}

/// A state whose rows are being read.
#[derive(Default)]
struct Loading {
    progress: Option<Progress>,
    description: Option<Arc<TableDescription>>,
    remembered: RememberedIds,
    counts: BTreeMap<IndexNumber, IndexCount>,
    log_size: LogSize,
    last_gap_end: SequenceNumber,
    parts: Parts,
    has_rows: bool,
}

impl Loading {
    fn take(&mut self, partition: PartitionId, key: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let unknown = || ReadError::damaged("state row", "its key is of no known kind");
        let (tag, rest) = keys::parse_state_key(partition, key).ok_or_else(unknown)?;
        self.has_rows = true;
        match tag {
            tag::PROGRESS => self.progress = Some(stored(value)?),
            tag::DESCRIPTION => self.description = Some(Arc::new(stored(value)?)),
            tag::COUNTS => {
                let Counters(counts) = stored(value)?;
                self.counts = counts.into_iter().map(|count| (count.index, count)).collect();
            }
            tag::REMEMBERED => {
                let mark_ms = self.progress.as_ref().map_or(0, |progress| progress.mark_ms);
                self.remembered.load_row(EntryNumber(number(rest)?), stored(value)?, mark_ms);
            }
            tag::LOG_MARK => {
                let WrittenBytes(written_bytes) = stored(value)?;
                self.log_size.load(SequenceNumber(number(rest)?), written_bytes);
            }
            tag::LAST_GAP_END => self.last_gap_end = stored::<LastGapEnd>(value)?.0,
            _ if self.parts.load_row(tag, rest, value)? => {}
            _ => return Err(unknown()),
        }
        Ok(())
    }

    fn finish(mut self, partition: PartitionId) -> Result<Option<PartitionState>, ReadError> {
        self.parts.loaded();
        match self.progress {
            None if self.has_rows => Err(ReadError::damaged("partition state", "the row of its progress is missing")),
            None => Ok(None),
            Some(progress) => Ok(Some(PartitionState {
                partition,
                progress,
                description: self.description,
                remembered: self.remembered,
                counts: self.counts,
                log_size: self.log_size,
                last_gap_end: self.last_gap_end,
                last_deletes: LastDeletes::default(),
                parts: self.parts,
            })),
        }
    }
}
