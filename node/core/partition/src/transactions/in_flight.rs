//! The overlay's part of transactions: what is evaluated and not yet applied.

use super::{Committed, Decision, Intent, RememberedRequest, Replaced, TransactionChange, TransactionId};
use crate::{effects::EntryNumber, parts};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};

/// Something in flight, and the entry that carries it.
type InFlight<T> = (T, EntryNumber);

/// Items of this size, all together, are kept below intents. Others are read again.
const REPLACED_BYTES_MAX: usize = 16 << 20;

/// Changes of transactions in flight. Small: what is applied is let go of.
#[derive(Debug, Default)]
pub struct TransactionsInFlight {
    /// `None`: the intent is taken away.
    intents: BTreeMap<Bytes, InFlight<Option<Arc<Intent>>>>,
    /// `None`: the commit is forgotten.
    committed: BTreeMap<TransactionId, InFlight<Option<Committed>>>,
    aborted: BTreeMap<TransactionId, EntryNumber>,
    requests: BTreeMap<String, InFlight<RememberedRequest>>,
    /// Items below the intents of this evaluation, applied or not, so that their transactions are finished without reading them again.
    replaced: BTreeMap<Bytes, Replaced>,
    replaced_bytes: usize,
}

impl parts::InFlight<TransactionChange> for TransactionsInFlight {
    fn add(&mut self, entry: EntryNumber, change: &TransactionChange) {
        match change {
            TransactionChange::Intend { row_key, intent, replaced } => {
                self.intents.insert(row_key.clone(), (Some(Arc::new((**intent).clone())), entry));
                if let Some(replaced) = replaced
                    && self.replaced_bytes + replaced.bytes() <= REPLACED_BYTES_MAX
                {
                    self.replaced_bytes += replaced.bytes();
                    self.replaced.insert(row_key.clone(), replaced.clone());
                }
            }
            TransactionChange::Settle { row_key } => {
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
            TransactionChange::Remember { token, request } => {
                self.requests.insert(token.clone(), (request.clone(), entry));
            }
            // Tokens count until their removal is applied.
            TransactionChange::ForgetRequests { .. } => {}
        }
    }

    /// Lets go of what the entries up to `applied` carried.
    fn release(&mut self, applied: EntryNumber) {
        self.intents.retain(|_, (_, entry)| *entry > applied);
        self.committed.retain(|_, (_, entry)| *entry > applied);
        self.aborted.retain(|_, entry| *entry > applied);
        self.requests.retain(|_, (_, entry)| *entry > applied);
    }
}

impl TransactionsInFlight {
    pub fn intent(&self, row_key: &[u8]) -> Option<&InFlight<Option<Arc<Intent>>>> {
        self.intents.get(row_key)
    }

    /// The item below an intent, if it is known without reading it.
    pub fn replaced(&self, row_key: &[u8]) -> Option<&Replaced> {
        self.replaced.get(row_key)
    }

    /// Intents of the transaction in flight: left, or taken away.
    pub fn intents(&self) -> impl Iterator<Item = (&Bytes, &InFlight<Option<Arc<Intent>>>)> {
        self.intents.iter()
    }

    pub fn committed(&self, transaction: TransactionId) -> Option<&InFlight<Option<Committed>>> {
        self.committed.get(&transaction)
    }

    /// A commit in flight that is not forgotten, and the newest entry that touches any.
    pub fn committed_all(&self) -> impl Iterator<Item = (TransactionId, &InFlight<Option<Committed>>)> {
        self.committed.iter().map(|(transaction, committed)| (*transaction, committed))
    }

    pub fn aborted(&self, transaction: TransactionId) -> Option<EntryNumber> {
        self.aborted.get(&transaction).copied()
    }

    pub fn request(&self, token: &str) -> Option<&InFlight<RememberedRequest>> {
        self.requests.get(token)
    }

    /// When each request token in flight was decided, in milliseconds since 1970.
    pub fn requests_decided_ms(&self) -> impl Iterator<Item = u64> {
        self.requests.values().map(|(request, _)| request.decided_ms)
    }
}
