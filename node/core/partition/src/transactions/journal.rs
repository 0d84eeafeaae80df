//! The rows in which intents and commits are kept: one for each entry, with all that the entry began and ended.
//!
//! Most are over within milliseconds. With a row for each, written and deleted again, they would be two thirds of what a replica writes
//! for a transaction.
//!
//! Guarantees: a row goes only after all rows before it, so that what it ended cannot come back; at most [`ROWS_MAX`] stand, however
//! long a transaction lasts: what is still open in the oldest is written once more. That is put off while the row
//! would be too large for a snapshot's message.

use super::{Committed, Intent, TransactionId};
use crate::{effects::EntryNumber, keys::tag, pack::ENTRY_BYTES_MAX, parts::Applying};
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

    /// Whether the open intents of an old row may join those of a new entry. A snapshot sends each row in one message,
    /// so a row must not be much larger than an entry.
    fn fit_one_row(&self, old: &[Name], new: &[Name]) -> bool {
        let bytes_of = |name: &Name| match name {
            // The key is stored twice: as the row key and in the intent.
            Name::Intent(_, row_key) if self.holds(name) => {
                self.intents.get(row_key).map_or(0, |intent| 2 * row_key.len() + intent.bytes())
            }
            Name::Intent(..) | Name::Commit(_) => 0,
        };
        let [old_bytes, new_bytes] = [old, new].map(|names| names.iter().map(bytes_of).sum::<usize>());
        new_bytes == 0 || old_bytes + new_bytes <= ENTRY_BYTES_MAX
    }
}

impl Journal {
    pub fn begin(&mut self, name: Name) {
        self.begun.push(name);
    }

    pub fn end(&mut self, name: Name) {
        self.ended.push(name);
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
            && self.rows.front().is_some_and(|(_, of_oldest)| open.fit_one_row(of_oldest, &begun))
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

    #[test]
    fn oldest_row_is_not_merged_into_an_entry_if_both_are_large() {
        let progress = Leader::of(table(false, false)).replica.state.progress;
        let mut writes = RowWrites::default();
        let mut at = Applying { partition: PARTITION, progress: &progress, now_ms: 0, writes: &mut writes };
        let (mut journal, mut open) = (Journal::default(), Open::default());
        let (last, large) = (ROWS_MAX as u64, ENTRY_BYTES_MAX * 2 / 3);
        for number in 0..=last + 1 {
            let bytes = if number == 0 || number == last { large } else { 1 };
            let (change, key) = (IntendedChange::Put(vec![0; bytes].into()), key_of("a=1"));
            let intent = Intent { transaction: id(1), home: HOME, key, change, request: None, by: ChangedBy::Client };
            let row_key = Bytes::copy_from_slice(&number.to_be_bytes());
            open.intents.insert(row_key.clone(), Arc::new(intent));
            journal.begin(Name::Intent(id(1), row_key));
            journal.close_row(EntryNumber(number), &open, &mut at);
            // The oldest row moves with the small entry after the large one.
            assert_eq!(journal.rows[0].0, EntryNumber(u64::from(number > last)));
        }
    }
}
