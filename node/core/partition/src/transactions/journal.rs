//! The rows in which intents and commits are kept: one for each entry, with all that the entry began and ended.
//!
//! Most are over within milliseconds. With a row for each, written and deleted again, they would be two thirds of what a replica writes
//! for a transaction.
//!
//! Guarantees: a row goes only after all rows before it, so that what it ended cannot come back; at most [`ROWS_MAX`] stand, however
//! long a transaction lasts: what is still open in the oldest is written once more. The leader refuses a prepare
//! that could make this row too large for a snapshot's message ([`Journal::has_room`]).

use super::{Committed, Intent, TransactionId};
use crate::{
    effects::EntryNumber,
    keys::tag,
    pack::{ENTRY_BYTES_FULL, ENTRY_BYTES_MAX},
    parts::Applying,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::{Record, first_version};
use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
};

/// Above this number of rows the oldest is written anew.
pub(crate) const ROWS_MAX: usize = 1024;
/// More entries than a leader has in flight. Each may add a row before the command that is evaluated now is applied.
const ENTRIES_AHEAD_MAX: usize = 16;

/// What has begun and not ended.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Open {
    /// By the row keys of their items.
    pub intents: BTreeMap<Bytes, Arc<Intent>>,
    pub committed: BTreeMap<TransactionId, Committed>,
}

/// Names something that begins and ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Name {
    /// A transaction's intent on the item with this row key.
    Intent(TransactionId, Bytes),
    Commit(TransactionId),
}

/// A row as it is read. It is written from borrowed parts, in this order.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredRow {
    pub ended: Vec<Name>,
    pub intents: Vec<(Bytes, Intent)>,
    pub committed: Vec<(TransactionId, Committed)>,
}

first_version!(1, StoredRow => "journal row of transactions");

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Journal {
    /// The rows that stand, each with what it began. In the first one, the last of that is still open.
    rows: VecDeque<(EntryNumber, Vec<Name>)>,
    /// By the entry that is being applied.
    begun: Vec<Name>,
    ended: Vec<Name>,
}

impl Open {
    fn holds(&self, name: &Name) -> bool {
        match name {
            Name::Intent(transaction, row_key) => {
                self.intents.get(row_key).is_some_and(|intent| intent.transaction == *transaction)
            }
            Name::Commit(transaction) => self.committed.contains_key(transaction),
        }
    }

    /// The encoded size of those of the intents that are still open.
    fn bytes_of(&self, names: &[Name]) -> usize {
        let bytes_of = |name: &Name| match name {
            // The key is stored twice: as the row key and in the intent.
            Name::Intent(_, row_key) if self.holds(name) => {
                self.intents.get(row_key).map_or(0, |intent| 2 * row_key.len() + intent.bytes())
            }
            Name::Intent(..) | Name::Commit(_) => 0,
        };
        names.iter().map(bytes_of).sum()
    }
}

impl Journal {
    pub fn begin(&mut self, name: Name) {
        self.begun.push(name);
    }

    pub fn end(&mut self, name: Name) {
        self.ended.push(name);
    }

    /// Whether new intents of `bytes` fit one row with each old row that may be merged into their entry. A snapshot
    /// sends each row in one message, so a row must not be larger than an entry.
    ///
    /// The leader checks this, not `close_row`, because replicas of all releases must merge the same rows.
    pub fn has_room(&self, open: &Open, bytes: usize) -> bool {
        let mergeable = (self.rows.len() + ENTRIES_AHEAD_MAX).saturating_sub(ROWS_MAX);
        // Earlier commands of the same entry take less than `ENTRY_BYTES_FULL`.
        let fits = |names: &[Name]| open.bytes_of(names) + ENTRY_BYTES_FULL + bytes <= ENTRY_BYTES_MAX;
        self.rows.iter().take(mergeable).all(|(_, names)| fits(names))
    }

    /// Writes the row of an entry that is applied, and deletes those that are needed no more.
    pub fn close_row(&mut self, entry: EntryNumber, open: &Open, at: &mut Applying<'_>) {
        let (mut begun, ended) = (mem::take(&mut self.begun), mem::take(&mut self.ended));
        if begun.is_empty() && ended.is_empty() {
            return;
        }
        let mut delete = |gone: EntryNumber| at.delete(tag::JOURNAL, &gone.0.to_be_bytes());
        self.trim(open, &mut delete);
        if self.rows.len() >= ROWS_MAX
            && let Some((oldest, of_oldest)) = self.rows.pop_front()
        {
            begun.extend(of_oldest);
            delete(oldest);
            self.trim(open, &mut delete);
        }
        begun.retain(|name| open.holds(name));
        // As they stand in the row.
        begun.sort_by_key(|name| matches!(name, Name::Commit(_)));
        // What ended began in rows that are gone.
        if begun.is_empty() && self.rows.is_empty() {
            return;
        }
        at.put_encoded(tag::JOURNAL, &entry.0.to_be_bytes(), encode_row(&ended, &begun, open));
        self.rows.push_back((entry, begun));
    }

    /// Lets the first rows go of which nothing is open.
    fn trim(&mut self, open: &Open, mut gone: impl FnMut(EntryNumber)) {
        while let Some((entry, begun)) = self.rows.front_mut() {
            while begun.pop_if(|name| !open.holds(name)).is_some() {}
            if !begun.is_empty() {
                return;
            }
            gone(*entry);
            self.rows.pop_front();
        }
    }

    /// Takes a stored row. Rows come in the order of their entries.
    pub fn load_row(&mut self, entry: EntryNumber, begun: Vec<Name>) {
        self.rows.push_back((entry, begun));
    }

    /// All rows are taken.
    pub fn loaded(&mut self, open: &Open) {
        self.trim(open, |_| {});
    }

    /// All rows are deleted. What is still open is written with this entry's row.
    pub fn begin_anew(&mut self, open: &Open) {
        let intents = open.intents.iter().map(|(row_key, intent)| Name::Intent(intent.transaction, row_key.clone()));
        let begun = intents.chain(open.committed.keys().copied().map(Name::Commit)).collect();
        *self = Journal { begun, ..Journal::default() };
    }
}

fn encode_row(ended: &[Name], begun: &[Name], open: &Open) -> Vec<u8> {
    let (mut intents, mut committed, mut bytes) = (Vec::new(), Vec::new(), 64 * (ended.len() + begun.len()));
    for name in begun {
        match name {
            Name::Intent(_, row_key) => {
                let intent = open.intents.get_key_value(row_key);
                bytes += intent.map_or(0, |(row_key, intent)| row_key.len() + intent.bytes());
                intents.extend(intent.map(|(row_key, intent)| (row_key, &**intent)));
            }
            Name::Commit(transaction) => committed.extend(open.committed.get_key_value(transaction)),
        }
    }
    stator_format::encode_as(StoredRow::VERSION, &(ended, intents, committed), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        rows::RowWrites,
        testing::{Leader, PARTITION, features::key_of, table},
        transactions::{
            IntendedChange,
            tests::{HOME, id},
        },
    };
    use stator_changelog::ChangedBy;

    const LARGE: usize = ENTRY_BYTES_MAX * 2 / 3;

    /// Applies an entry with one intent of `bytes`, which stays open.
    fn add_row(journal: &mut Journal, open: &mut Open, at: &mut Applying<'_>, bytes: usize) {
        let number = open.intents.len() as u64;
        let (change, key) = (IntendedChange::Put(vec![0; bytes].into()), key_of("a=1"));
        let intent = Intent { transaction: id(1), home: HOME, key, change, request: None, by: ChangedBy::Client };
        let row_key = Bytes::copy_from_slice(&number.to_be_bytes());
        open.intents.insert(row_key.clone(), Arc::new(intent));
        journal.begin(Name::Intent(id(1), row_key));
        journal.close_row(EntryNumber(number), open, at);
    }

    #[test]
    fn large_prepare_has_no_room_only_while_a_large_row_is_about_to_be_merged() {
        let progress = Leader::of(table(false, false)).replica.state.progress;
        let mut writes = RowWrites::default();
        let mut at = Applying { partition: PARTITION, progress: &progress, now_ms: 0, writes: &mut writes };
        let (mut journal, mut open) = (Journal::default(), Open::default());
        add_row(&mut journal, &mut open, &mut at, LARGE);
        for entries in 1..ROWS_MAX + 2 {
            let is_near = (ROWS_MAX - ENTRIES_AHEAD_MAX + 1..=ROWS_MAX).contains(&entries);
            assert_eq!(journal.has_room(&open, LARGE), !is_near, "after {entries} entries");
            assert!(journal.has_room(&open, 1));
            add_row(&mut journal, &mut open, &mut at, 1);
        }
    }

    /// As in cluster format 5. Otherwise replicas would differ during an upgrade.
    #[test]
    fn oldest_row_is_merged_whatever_its_size() {
        let progress = Leader::of(table(false, false)).replica.state.progress;
        let mut writes = RowWrites::default();
        let mut at = Applying { partition: PARTITION, progress: &progress, now_ms: 0, writes: &mut writes };
        let (mut journal, mut open) = (Journal::default(), Open::default());
        for number in 0..=ROWS_MAX {
            let bytes = if number == 0 || number == ROWS_MAX { LARGE } else { 1 };
            add_row(&mut journal, &mut open, &mut at, bytes);
        }
        assert_eq!((journal.rows.len(), journal.rows[0].0), (ROWS_MAX, EntryNumber(1)));
    }
}
