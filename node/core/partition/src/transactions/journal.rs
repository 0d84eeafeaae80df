//! The journal that stores intents and commit records. Each log entry writes one row with all the records that it added
//! and removed.
//!
//! Most records are removed within milliseconds. Writing and deleting one row per record would make up two thirds of a
//! replica's writes for a transaction.
//!
//! Guarantees: rows are deleted oldest first, so a removed record cannot reappear on load. At most [`ROWS_MAX`] rows
//! exist however long a transaction lasts, because the live records of the oldest row are merged into the newest. The
//! leader rejects a prepare that could make the merged row too large for a snapshot message
//! ([`Journal::has_capacity`]).

use super::Intent;
use crate::{
    keys::tag,
    pack::{ENTRY_BYTES_FULL, ENTRY_BYTES_MAX},
    parts::ApplyContext,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_commands::{
    EntryNumber,
    transactions::{CommitRecord, TransactionId},
};
use stator_format::{Record, first_version};
use std::{
    collections::{BTreeMap, VecDeque},
    mem, slice,
    sync::Arc,
};

/// Maximum number of rows in the transaction journal. When a row is added at this limit, it takes over the oldest row's
/// live records, and the oldest row is deleted.
pub(crate) const ROWS_MAX: usize = 1024;
/// An upper bound on the log entries that a leader has in flight. Each may add a row to the transaction journal before
/// the current command is applied.
const ENTRIES_AHEAD_MAX: usize = 16;
/// Maximum size in bytes of the intents in one of the rows with which the successor of a split or merge starts.
const INHERITED_ROW_BYTES_MAX: usize = ENTRY_BYTES_MAX - 2 * ENTRY_BYTES_FULL;

/// The intents and commit records that were added and not yet removed.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct LiveRecords {
    /// The intents, by the row key of their item.
    pub intents: BTreeMap<Bytes, Arc<Intent>>,
    pub committed: BTreeMap<TransactionId, CommitRecord>,
}

/// Identifies an intent or a commit record in the journal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum RecordId {
    /// A transaction's intent on the item with this row key.
    Intent(TransactionId, Bytes),
    Commit(TransactionId),
}

/// The decoded form of a journal row. `encode_row` writes the same fields in the same order from borrowed data.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredRow {
    pub removed: Vec<RecordId>,
    pub intents: Vec<(Bytes, Intent)>,
    pub committed: Vec<(TransactionId, CommitRecord)>,
}

first_version!(1, StoredRow => "transaction journal row");

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Journal {
    /// The stored journal rows, oldest first, each with the intents and commit records that it added. The last record
    /// listed for the oldest row is always live (not yet removed).
    rows: VecDeque<(EntryNumber, Vec<RecordId>)>,
    /// The intents and commit records added by the log entry that is being applied.
    added: Vec<RecordId>,
    removed: Vec<RecordId>,
}

impl LiveRecords {
    /// Returns the ids of all records: first the intents, then the commit records.
    fn ids(&self) -> impl Iterator<Item = RecordId> {
        let intents =
            self.intents.iter().map(|(row_key, intent)| RecordId::Intent(intent.transaction, row_key.clone()));
        intents.chain(self.committed.keys().copied().map(RecordId::Commit))
    }

    fn contains(&self, record: &RecordId) -> bool {
        match record {
            RecordId::Intent(transaction, row_key) => {
                self.intents.get(row_key).is_some_and(|intent| intent.transaction == *transaction)
            }
            RecordId::Commit(transaction) => self.committed.contains_key(transaction),
        }
    }

    /// Returns the encoded size in bytes of the intents in `records` that are still live.
    fn bytes_of(&self, records: &[RecordId]) -> usize {
        let bytes_of = |record: &RecordId| match record {
            // Count the item's key twice, because it is stored both as the row key and inside the intent.
            RecordId::Intent(_, row_key) if self.contains(record) => {
                self.intents.get(row_key).map_or(0, |intent| 2 * row_key.len() + intent.bytes())
            }
            RecordId::Intent(..) | RecordId::Commit(_) => 0,
        };
        records.iter().map(bytes_of).sum()
    }
}

impl Journal {
    /// Returns the journal of a partition that starts with the records `open`, after a split or merge. The records are
    /// divided into rows that each fit in a snapshot message. Rows are numbered up to `last_entry` at most, so that
    /// they sort before those of the partition's own entries.
    pub fn of(open: &LiveRecords, last_entry: EntryNumber) -> Journal {
        let (mut journal, mut row_bytes) = (Journal::default(), 0);
        for record in open.ids() {
            let (bytes, next) = (open.bytes_of(slice::from_ref(&record)), EntryNumber(journal.rows.len() as u64));
            match journal.rows.back_mut() {
                Some((_, row)) if row_bytes + bytes <= INHERITED_ROW_BYTES_MAX || next > last_entry => row.push(record),
                _ => {
                    journal.rows.push_back((next, vec![record]));
                    row_bytes = 0;
                }
            }
            row_bytes += bytes;
        }
        journal
    }

    /// Writes all rows of a journal that [`Journal::of`] returned.
    pub fn write_rows(&self, open: &LiveRecords, at: &mut ApplyContext<'_>) {
        for (entry, added) in &self.rows {
            at.put_encoded(tag::JOURNAL, &entry.0.to_be_bytes(), encode_row(&[], added, open));
        }
    }

    pub fn add(&mut self, record: RecordId) {
        self.added.push(record);
    }

    pub fn remove(&mut self, record: RecordId) {
        self.removed.push(record);
    }

    /// Returns whether new intents of size `bytes` fit in a journal row, even if the live records of an old row are
    /// moved into the same row. A Raft snapshot sends each row in one message, so a row must not be larger than a log
    /// entry.
    ///
    /// The limit is checked on the leader and not in `close_row`, because replicas of all releases must write identical
    /// rows.
    pub fn has_capacity(&self, open: &LiveRecords, bytes: usize) -> bool {
        let mergeable = (self.rows.len() + ENTRIES_AHEAD_MAX).saturating_sub(ROWS_MAX);
        // Leave room for earlier commands in the same log entry, which together take less than `ENTRY_BYTES_FULL`
        // bytes.
        let fits = |records: &[RecordId]| open.bytes_of(records) + ENTRY_BYTES_FULL + bytes <= ENTRY_BYTES_MAX;
        self.rows.iter().take(mergeable).all(|(_, records)| fits(records))
    }

    /// Writes the journal row of the entry just applied, and deletes the rows that are no longer needed.
    pub fn close_row(&mut self, entry: EntryNumber, open: &LiveRecords, at: &mut ApplyContext<'_>) {
        let (mut added, removed) = (mem::take(&mut self.added), mem::take(&mut self.removed));
        if added.is_empty() && removed.is_empty() {
            return;
        }
        let mut delete = |obsolete: EntryNumber| at.delete(tag::JOURNAL, &obsolete.0.to_be_bytes());
        self.trim(open, &mut delete);
        if self.rows.len() >= ROWS_MAX
            && let Some((oldest, of_oldest)) = self.rows.pop_front()
        {
            added.extend(of_oldest);
            delete(oldest);
            self.trim(open, &mut delete);
        }
        added.retain(|record| open.contains(record));
        // Sort intents before commit records, to match their order in the stored row.
        added.sort_by_key(|record| matches!(record, RecordId::Commit(_)));
        // Write no journal row: nothing was added, and the rows that held the removed records are already deleted.
        if added.is_empty() && self.rows.is_empty() {
            return;
        }
        at.put_encoded(tag::JOURNAL, &entry.0.to_be_bytes(), encode_row(&removed, &added, open));
        self.rows.push_back((entry, added));
    }

    /// Removes the oldest journal rows as long as all their records have been removed. Calls the callback with each
    /// row's log entry number.
    fn trim(&mut self, open: &LiveRecords, mut on_removed: impl FnMut(EntryNumber)) {
        while let Some((entry, added)) = self.rows.front_mut() {
            while added.pop_if(|record| !open.contains(record)).is_some() {}
            if !added.is_empty() {
                return;
            }
            on_removed(*entry);
            self.rows.pop_front();
        }
    }

    /// Loads one stored journal row. Rows must be loaded in the order of their log entries.
    pub fn load_row(&mut self, entry: EntryNumber, added: Vec<RecordId>) {
        self.rows.push_back((entry, added));
    }

    /// Completes loading the journal. Call it after the last stored row is loaded.
    pub fn loaded(&mut self, open: &LiveRecords) {
        self.trim(open, |_| {});
    }

    /// Resets a journal that has no stored rows. All remaining intents and commit records are written again in the row
    /// of the current log entry.
    pub fn reset(&mut self, open: &LiveRecords) {
        *self = Journal { added: open.ids().collect(), ..Journal::default() };
    }
}

fn encode_row(removed: &[RecordId], added: &[RecordId], open: &LiveRecords) -> Vec<u8> {
    let (mut intents, mut committed, mut bytes) = (Vec::new(), Vec::new(), 64 * (removed.len() + added.len()));
    for record in added {
        match record {
            RecordId::Intent(_, row_key) => {
                let intent = open.intents.get_key_value(row_key);
                bytes += intent.map_or(0, |(row_key, intent)| row_key.len() + intent.bytes());
                intents.extend(intent.map(|(row_key, intent)| (row_key, &**intent)));
            }
            RecordId::Commit(transaction) => committed.extend(open.committed.get_key_value(transaction)),
        }
    }
    stator_format::encode_as(StoredRow::VERSION, &(removed, intents, committed), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        testing::{Leader, PARTITION, features::key_of, table},
        transactions::{
            IntendedChange,
            tests::{HOME, id},
        },
    };
    use stator_changelog::ChangedBy;
    use stator_rows::RowWrites;

    const LARGE: usize = ENTRY_BYTES_MAX * 2 / 3;

    /// Applies a log entry that adds one intent of size `bytes`. The intent is never removed.
    fn add_row(journal: &mut Journal, open: &mut LiveRecords, at: &mut ApplyContext<'_>, bytes: usize) {
        let number = open.intents.len() as u64;
        let (change, key) = (IntendedChange::Put(vec![0; bytes].into()), key_of("a=1"));
        let intent = Intent { transaction: id(1), home: HOME, key, change, request: None, by: ChangedBy::Client };
        let row_key = Bytes::copy_from_slice(&number.to_be_bytes());
        open.intents.insert(row_key.clone(), Arc::new(intent));
        journal.add(RecordId::Intent(id(1), row_key));
        journal.close_row(EntryNumber(number), open, at);
    }

    #[test]
    fn large_prepare_is_rejected_while_the_journal_is_about_to_merge_an_older_large_row() {
        let progress = Leader::of(table(false, false)).replica.state.progress;
        let mut writes = RowWrites::default();
        let mut at = ApplyContext {
            partition: PARTITION,
            progress: &progress,
            now_ms: 0,
            is_retired: false,
            writes: &mut writes,
        };
        let (mut journal, mut open) = (Journal::default(), LiveRecords::default());
        add_row(&mut journal, &mut open, &mut at, LARGE);
        for entries in 1..ROWS_MAX + 2 {
            let is_near = (ROWS_MAX - ENTRIES_AHEAD_MAX + 1..=ROWS_MAX).contains(&entries);
            assert_eq!(journal.has_capacity(&open, LARGE), !is_near, "after {entries} entries");
            assert!(journal.has_capacity(&open, 1));
            add_row(&mut journal, &mut open, &mut at, 1);
        }
    }

    /// All releases must merge journal rows identically, or replicas would diverge during an upgrade.
    #[test]
    fn full_transaction_journal_merges_its_oldest_row_into_a_new_row_even_if_both_are_large() {
        let progress = Leader::of(table(false, false)).replica.state.progress;
        let mut writes = RowWrites::default();
        let mut at = ApplyContext {
            partition: PARTITION,
            progress: &progress,
            now_ms: 0,
            is_retired: false,
            writes: &mut writes,
        };
        let (mut journal, mut open) = (Journal::default(), LiveRecords::default());
        for number in 0..=ROWS_MAX {
            let bytes = if number == 0 || number == ROWS_MAX { LARGE } else { 1 };
            add_row(&mut journal, &mut open, &mut at, bytes);
        }
        assert_eq!((journal.rows.len(), journal.rows[0].0), (ROWS_MAX, EntryNumber(1)));
    }
}
