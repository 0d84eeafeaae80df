//! The intents, commit and abort records, and request tokens of one partition.
//!
//! Bounds: intents are limited by size ([`INTENTS_BYTES_MAX`]), which is checked before more are accepted. Abort
//! records are limited by age and count: the oldest are dropped by advancing the low-water mark, the start time before
//! which transactions are rejected. Commit records are limited by the intents that they belong to. Request tokens are
//! rows, and are limited only by their age.

mod resize;
#[cfg(test)]
mod tests;

use super::{
    IntendedChange, Intent, ReadTransactions, TransactionChange, TransactionsInFlight,
    journal::{Journal, LiveRecords, RecordId, StoredRow},
    requests::Requests,
};
use crate::{
    evaluate::EvalReader,
    keys::tag,
    parts::{ApplyContext, Merge, Part, Split, number, stored},
    state::{PartitionState, REMEMBERED_AGE_MS_MAX, REMEMBERED_COUNT_MAX},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::PartitionDescription;
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber, Refusal,
    transactions::{CommitRecord, Decision, ItemLocation, TransactionId},
};
use stator_format::first_version;
use stator_item::TableId;
use stator_mutants::Mutant;
use stator_rows::ReadError;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

/// The total size in bytes of a partition's intents at which further prepares are rejected.
pub(crate) const INTENTS_BYTES_MAX: usize = 64 << 20;

/// A transaction that has state in this partition and still has to be completed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant, reason = "most are intents")]
pub enum UnfinishedTransaction {
    /// The transaction has intents in this partition. `location` identifies one item with an intent, and `home`
    /// identifies the item whose partition stores the commit or abort decision.
    Intent {
        /// The transaction's id.
        transaction: TransactionId,
        /// The location of the transaction's first item, whose partition stores the decision.
        home: ItemLocation,
        /// The location of one item that has an intent.
        location: ItemLocation,
    },
    /// The transaction committed here, but some participants may not have applied it yet.
    Committed {
        /// The transaction's id.
        transaction: TransactionId,
        /// The commit record.
        committed: CommitRecord,
    },
}

impl UnfinishedTransaction {
    /// Returns the id of the unfinished transaction.
    pub fn transaction(&self) -> TransactionId {
        match self {
            UnfinishedTransaction::Intent { transaction, .. }
            | UnfinishedTransaction::Committed { transaction, .. } => *transaction,
        }
    }

    /// Returns the locations of the items whose partitions must respond before the transaction can be completed.
    pub fn waits_for(&self) -> &[ItemLocation] {
        match self {
            UnfinishedTransaction::Intent { home, .. } => std::slice::from_ref(home),
            UnfinishedTransaction::Committed { committed, .. } => &committed.participants,
        }
    }
}

/// The value of an abort record's row. It is empty, because the row key holds the transaction id.
#[derive(Serialize, Deserialize)]
struct Aborted;

first_version!(1, Aborted => "aborted transaction");

/// A partition's transaction state: intents, commit and abort records, and request tokens.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Transactions {
    open: LiveRecords,
    journal: Journal,
    /// The row keys of each transaction's intents.
    of_transaction: BTreeMap<TransactionId, BTreeSet<Bytes>>,
    intents_bytes: usize,
    aborted: BTreeSet<TransactionId>,
    pub(crate) requests: Requests,
}

impl Transactions {
    /// Returns the intent on the item with this row key, if any.
    pub fn intent(&self, row_key: &[u8]) -> Option<&Arc<Intent>> {
        self.open.intents.get(row_key)
    }

    /// Returns whether any item of the partition has an intent.
    pub fn has_intents(&self) -> bool {
        !self.open.intents.is_empty()
    }

    /// Returns the row keys of all items that have an intent.
    pub(crate) fn intent_row_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.open.intents.keys()
    }

    /// Returns the row keys of the items on which the transaction has an intent.
    pub fn intents_of(&self, transaction: TransactionId) -> impl Iterator<Item = &Bytes> {
        self.of_transaction.get(&transaction).into_iter().flatten()
    }

    /// Returns whether the intents have reached their size limit, so that prepares must be rejected.
    pub fn is_full(&self) -> bool {
        self.intents_bytes >= INTENTS_BYTES_MAX
    }

    /// Returns whether intents of size `bytes` can be added without making the row that stores them too large for a
    /// Raft snapshot message.
    pub(crate) fn has_journal_capacity(&self, bytes: usize) -> bool {
        self.journal.has_capacity(&self.open, bytes)
    }

    /// Returns the transaction's commit record, if the partition has one.
    pub fn committed(&self, transaction: TransactionId) -> Option<&CommitRecord> {
        self.open.committed.get(&transaction)
    }

    /// Returns whether the partition has an abort record for the transaction.
    pub fn is_aborted(&self, transaction: TransactionId) -> bool {
        self.aborted.contains(&transaction)
    }

    /// Returns the ids of all transactions that have a commit record.
    pub fn committed_all(&self) -> impl Iterator<Item = TransactionId> {
        self.open.committed.keys().copied()
    }

    /// Returns whether the partition has neither intents nor commit records.
    pub fn has_no_unfinished_transactions(&self) -> bool {
        self.open.intents.is_empty() && self.open.committed.is_empty()
    }

    /// Returns the unfinished transactions: first those with a commit record, then those with intents, each group
    /// oldest first.
    pub fn unfinished(&self, table: TableId) -> impl Iterator<Item = UnfinishedTransaction> {
        let committed = self.open.committed.iter().map(|(transaction, committed)| UnfinishedTransaction::Committed {
            transaction: *transaction,
            committed: committed.clone(),
        });
        let intents = self.of_transaction.iter().filter_map(move |(transaction, row_keys)| {
            let intent = self.open.intents.get(row_keys.first()?)?;
            let location = ItemLocation { table, position: intent.key.position() };
            Some(UnfinishedTransaction::Intent { transaction: *transaction, home: intent.home, location })
        });
        committed.chain(intents)
    }

    fn load_journal(&mut self, entry: EntryNumber, row: StoredRow) -> Result<(), ReadError> {
        let StoredRow { removed, intents, committed } = row;
        // The intent or commit record to remove may be unknown, because the journal row that added it may already be
        // deleted.
        for name in removed {
            match name {
                RecordId::Intent(_, row_key) => drop(self.remove_intent(&row_key)),
                RecordId::Commit(transaction) => drop(self.open.committed.remove(&transaction)),
            }
        }
        let added_intents =
            intents.iter().map(|(row_key, intent)| RecordId::Intent(intent.transaction, row_key.clone()));
        let added_commits = committed.iter().map(|(transaction, _)| RecordId::Commit(*transaction));
        self.journal.load_row(entry, added_intents.chain(added_commits).collect());
        self.open.committed.extend(committed);
        for (row_key, intent) in intents {
            if stator_mutants::is(Mutant::DropIntentsAtRestart) {
                break;
            }
            if self.open.intents.contains_key(&row_key) {
                return Err(ReadError::damaged("state row", "an item has two intents"));
            }
            self.add_intent(row_key, Arc::new(intent));
        }
        Ok(())
    }

    fn add_intent(&mut self, row_key: Bytes, intent: Arc<Intent>) {
        self.intents_bytes += intent.bytes() + row_key.len();
        self.of_transaction.entry(intent.transaction).or_default().insert(row_key.clone());
        let replaced = self.open.intents.insert(row_key, intent);
        assert!(replaced.is_none(), "an item must not have two intents");
    }

    fn remove_intent(&mut self, row_key: &Bytes) -> Option<Arc<Intent>> {
        let intent = self.open.intents.remove(row_key)?;
        self.intents_bytes -= intent.bytes() + row_key.len();
        if let Some(row_keys) = self.of_transaction.get_mut(&intent.transaction) {
            row_keys.remove(row_key);
            if row_keys.is_empty() {
                self.of_transaction.remove(&intent.transaction);
            }
        }
        Some(intent)
    }
}

impl Part for Transactions {
    const TAGS: &'static [u8] = &[tag::JOURNAL, tag::ABORTED, tag::REQUEST];
    type Change = TransactionChange;
    type InFlight = TransactionsInFlight;
    type Read = ReadTransactions;

    fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let damaged = || ReadError::damaged("state row", "its key is malformed");
        match tag {
            tag::JOURNAL => self.load_journal(EntryNumber(number(rest)?), stored(value)?),
            tag::ABORTED => {
                stored::<Aborted>(value)?;
                self.aborted.insert(TransactionId::from_bytes(rest).ok_or_else(damaged)?);
                Ok(())
            }
            _ => Requests::load(value).map(|requests| self.requests = requests),
        }
    }

    fn loaded(&mut self) {
        self.journal.loaded(&self.open);
    }

    /// Returns an empty value, because each read copies the transaction state that it needs in `Read::prepare`.
    fn for_reads(&self) -> ReadTransactions {
        ReadTransactions::default()
    }

    fn apply(&mut self, change: TransactionChange, at: &mut ApplyContext<'_>) {
        match change {
            TransactionChange::AddIntent { row_key, intent, .. } => {
                self.journal.add(RecordId::Intent(intent.transaction, row_key.clone()));
                self.add_intent(row_key, intent.into());
            }
            TransactionChange::RemoveIntent { row_key } => {
                let intent = self.remove_intent(&row_key).expect("the intent to remove exists");
                self.journal.remove(RecordId::Intent(intent.transaction, row_key));
            }
            TransactionChange::Decide { transaction, decision: Decision::Committed(committed) } => {
                self.journal.add(RecordId::Commit(transaction));
                self.open.committed.insert(transaction, committed);
            }
            TransactionChange::Decide { transaction, decision: Decision::Aborted } => {
                at.put(tag::ABORTED, &transaction.to_bytes(), &Aborted);
                self.aborted.insert(transaction);
            }
            TransactionChange::Forget { transaction } => {
                self.open.committed.remove(&transaction);
                self.journal.remove(RecordId::Commit(transaction));
            }
            TransactionChange::Remember { token, request, home } => {
                self.requests.remember((home, &token), &request, at);
            }
            TransactionChange::ForgetRequests { before_ms } => self.requests.forget(before_ms, at),
        }
    }

    /// Drops intents and request tokens when the table is deleted. Keeps commit and abort records, because other
    /// partitions may still need them.
    fn close(&mut self, at: &mut ApplyContext<'_>) {
        at.delete_below(tag::JOURNAL, None);
        at.delete_below(tag::REQUEST, None);
        let open = LiveRecords { committed: mem::take(&mut self.open.committed), ..LiveRecords::default() };
        *self = Transactions { open, aborted: mem::take(&mut self.aborted), ..Transactions::default() };
        self.journal.reset(&self.open);
    }

    /// Drops abort records older than the low-water mark. This is safe because transactions that old can no longer
    /// commit.
    fn advance_low_water_mark(&mut self, start_ms: u64, at: &mut ApplyContext<'_>) {
        let mark = TransactionId::first_of(start_ms);
        let kept = self.aborted.split_off(&mark);
        let forgotten = mem::replace(&mut self.aborted, kept);
        if !forgotten.is_empty() {
            at.delete_below(tag::ABORTED, Some(&mark.to_bytes()));
        }
    }

    /// Writes the journal row with the intents and commit records that the entry added and removed.
    fn end_entry(&mut self, entry: EntryNumber, at: &mut ApplyContext<'_>) {
        self.journal.close_row(entry, &self.open, at);
    }

    /// Returns `None`, because transactions do not read the partition's change log and so need none of it retained.
    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        None
    }

    /// If abort records are too many or too old, returns a new low-water mark: the start time before which transactions
    /// are rejected and their abort records dropped.
    fn low_water_mark_due(&self, now_ms: u64) -> Option<u64> {
        if self.aborted.len() > REMEMBERED_COUNT_MAX {
            let middle = self.aborted.iter().nth(self.aborted.len() / 4);
            return middle.and_then(|transaction| transaction.start_ts.wall_ms.checked_add(1));
        }
        let oldest = self.aborted.first()?.start_ts.wall_ms;
        let too_old = oldest.saturating_add(2 * REMEMBERED_AGE_MS_MAX) <= now_ms;
        too_old.then(|| now_ms - REMEMBERED_AGE_MS_MAX)
    }

    fn prepared_item(&self, row_key: &[u8]) -> Option<&Bytes> {
        match &self.open.intents.get(row_key)?.change {
            IntendedChange::Put(item) => Some(item),
            IntendedChange::Keep | IntendedChange::Delete => None,
        }
    }

    /// Refuses to close the partition while it has commit records, because participants must still learn of those
    /// commits. No transaction can commit here after the close.
    ///
    /// If the table has a stream, also waits for intents, because the stream outlives the table and must have all
    /// records of a transaction.
    fn check_close(reading: &mut EvalReader<'_>) -> Result<(), Refusal> {
        if reading.has_commits() {
            return Err(Refusal::Unavailable(
                "a transaction that committed in this partition is not finished yet".to_owned(),
            ));
        }
        if reading.description().is_some_and(|table| table.stream().is_some()) && reading.has_intents() {
            return Err(Refusal::Unavailable(
                "a transaction that was prepared in this partition is not finished yet".to_owned(),
            ));
        }
        Ok(())
    }

    fn split(&self, at: &Split) -> (Transactions, Transactions) {
        (resize::half(self, at, |key| key < at.position), resize::half(self, at, |key| key >= at.position))
    }

    fn merge(left: &Transactions, right: &Transactions, at: &Merge) -> Transactions {
        resize::union([left, right], at)
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        resize::write_rows(self, at);
    }

    /// Keeps nothing, because the successors answer for all transactions.
    fn retire(&mut self, at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {
        Self::TAGS.iter().for_each(|tag| at.delete_below(*tag, None));
        *self = Transactions::default();
    }
}

impl PartitionState {
    /// Returns the transactions that still have a commit record or intents in this partition.
    pub fn unfinished_transactions(&self) -> impl Iterator<Item = UnfinishedTransaction> {
        self.parts.transactions.unfinished(self.progress.table)
    }

    /// Returns whether the partition has no unfinished transaction.
    pub fn has_no_unfinished_transactions(&self) -> bool {
        self.parts.transactions.has_no_unfinished_transactions()
    }

    /// Returns whether the partition has request tokens that must expire.
    pub fn has_requests(&self) -> bool {
        self.parts.transactions.requests.indexes().next().is_some()
    }

    /// Returns the cutoff time in milliseconds before which request tokens should be dropped, or `None` if no cleanup
    /// is due.
    pub fn requests_due(&self, now_ms: u64) -> Option<u64> {
        self.parts.transactions.requests.due(now_ms)
    }
}
