//! Changes to transaction state that the leader has evaluated but not yet applied.

use super::{Intent, RememberedRequest, ReplacedItem, TransactionChange};
use crate::parts;
use bytes::Bytes;
use stator_commands::{
    EntryNumber,
    transactions::{CommitRecord, Decision, TransactionId},
};
use stator_item::KeyPosition;
use std::{collections::BTreeMap, sync::Arc};

/// An unapplied value, with the number of the log entry that carries it.
type InFlight<T> = (T, EntryNumber);

/// Maximum total size in bytes of the cached current values of items with intents. Items beyond it are read from
/// storage again.
const REPLACED_BYTES_MAX: usize = 16 << 20;

/// Changes to transaction state that the leader has evaluated but not yet applied. Stays small, because each change is
/// dropped once it is applied.
#[derive(Debug, Default)]
pub struct TransactionsInFlight {
    /// Intents by row key. `None` means that the intent is being removed.
    intents: BTreeMap<Bytes, InFlight<Option<Arc<Intent>>>>,
    /// Commit records by transaction. `None` means that the record is being dropped.
    committed: BTreeMap<TransactionId, InFlight<Option<CommitRecord>>>,
    aborted: BTreeMap<TransactionId, EntryNumber>,
    /// Request tokens, by the position of their transaction's first item and their text.
    requests: BTreeMap<(KeyPosition, String), InFlight<RememberedRequest>>,
    /// The current values of the items on which this leader prepared intents. Kept even after the prepare is applied,
    /// so that committing the intent needs no second read.
    replaced: BTreeMap<Bytes, ReplacedItem>,
    replaced_bytes: usize,
}

impl parts::InFlight<TransactionChange> for TransactionsInFlight {
    fn add(&mut self, entry: EntryNumber, change: &TransactionChange) {
        match change {
            TransactionChange::AddIntent { row_key, intent, replaced } => {
                self.intents.insert(row_key.clone(), (Some(Arc::new((**intent).clone())), entry));
                if let Some(replaced) = replaced
                    && self.replaced_bytes + replaced.bytes() <= REPLACED_BYTES_MAX
                {
                    self.replaced_bytes += replaced.bytes();
                    self.replaced.insert(row_key.clone(), replaced.clone());
                }
            }
            TransactionChange::RemoveIntent { row_key } => {
                self.intents.insert(row_key.clone(), (None, entry));
                self.replaced_bytes -= self.replaced.remove(row_key).map_or(0, |replaced| replaced.bytes());
            }
            TransactionChange::Decide { transaction, decision: Decision::Committed(committed) } => {
                self.committed.insert(*transaction, (Some(committed.clone()), entry));
            }
            TransactionChange::Decide { transaction, decision: Decision::Aborted } => {
                self.aborted.insert(*transaction, entry);
            }
            TransactionChange::Forget { transaction } => {
                self.committed.insert(*transaction, (None, entry));
            }
            TransactionChange::Remember { token, request, home } => {
                self.requests.insert((*home, token.clone()), (request.clone(), entry));
            }
            // Ignore the removal of request tokens here, because the tokens stay valid until the log entry that removes
            // them is applied.
            TransactionChange::ForgetRequests { .. } => {}
        }
    }

    /// Drops the in-flight changes of all log entries up to and including `applied`.
    fn release(&mut self, applied: EntryNumber) {
        self.intents.retain(|_, (_, entry)| *entry > applied);
        self.committed.retain(|_, (_, entry)| *entry > applied);
        self.aborted.retain(|_, entry| *entry > applied);
        self.requests.retain(|_, (_, entry)| *entry > applied);
    }
}

impl TransactionsInFlight {
    /// Returns the unapplied addition or removal of an intent on the item, if any.
    pub fn intent(&self, row_key: &[u8]) -> Option<&InFlight<Option<Arc<Intent>>>> {
        self.intents.get(row_key)
    }

    /// Returns the current value of an item with an intent, if it is cached.
    pub fn replaced(&self, row_key: &[u8]) -> Option<&ReplacedItem> {
        self.replaced.get(row_key)
    }

    /// Returns the unapplied additions and removals of intents of all transactions, by row key.
    pub fn intents(&self) -> impl Iterator<Item = (&Bytes, &InFlight<Option<Arc<Intent>>>)> {
        self.intents.iter()
    }

    /// Returns the unapplied addition or removal of the transaction's commit record, if any.
    pub fn committed(&self, transaction: TransactionId) -> Option<&InFlight<Option<CommitRecord>>> {
        self.committed.get(&transaction)
    }

    /// Returns all unapplied additions and removals of commit records, by transaction.
    pub fn committed_all(&self) -> impl Iterator<Item = (TransactionId, &InFlight<Option<CommitRecord>>)> {
        self.committed.iter().map(|(transaction, committed)| (*transaction, committed))
    }

    /// Returns the number of the unapplied entry that aborts the transaction, if any.
    pub fn aborted(&self, transaction: TransactionId) -> Option<EntryNumber> {
        self.aborted.get(&transaction).copied()
    }

    /// Returns the unapplied record of a request token, if any.
    pub fn request(&self, home: KeyPosition, token: &str) -> Option<&InFlight<RememberedRequest>> {
        self.requests.get(&(home, token.to_owned()))
    }

    /// Returns the commit time of each request token whose log entry is not yet applied, in milliseconds since 1970.
    pub fn requests_decided_ms(&self) -> impl Iterator<Item = u64> {
        self.requests.values().map(|(request, _)| request.decided_ms)
    }
}
