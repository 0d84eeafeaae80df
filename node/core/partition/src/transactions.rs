//! A partition's side of transactions: intents on its items, commit and abort decisions, and request tokens.
//!
//! The partition of a transaction's first item is its *home*. Every other partition first prepares: it evaluates its
//! writes and leaves an intent on each item. When all have prepared, the home writes the decision once, together with
//! its own writes. Then the others finish: they turn their intents into rows, or discard them. Only
//! [`apply`](crate::apply::apply()) changes this state.
//!
//! Source: Amazon DynamoDB Developer Guide, "Amazon DynamoDB Transactions: How it works".

mod claims;
mod evaluate;
mod in_flight;
mod journal;
mod read;
mod reading;
mod requests;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use in_flight::TransactionsInFlight;
#[cfg(test)]
pub(crate) use journal::ROWS_MAX as JOURNAL_ROWS_MAX;
pub use read::ReadTransactions;
pub use state::{Transactions, UnfinishedTransaction};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::ChangedBy;
use stator_commands::transactions::{Claimant, Decision, ItemLocation, RequestToken, TransactionId};
use stator_format::first_version;
use stator_item::{Key, KeyPosition, Timestamp};

/// The change that a transaction applies to an item if it commits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IntendedChange {
    /// Leaves the item unchanged, because the write is a condition check or a no-op. The item stays locked until the
    /// transaction is decided.
    Keep,
    /// Replaces the item with this one, given in the item encoding.
    Put(Bytes),
    /// Deletes the item.
    Delete,
}

/// A prepared write of one item. It locks the item against all other writers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intent {
    /// The transaction that owns the intent.
    pub transaction: TransactionId,
    /// The location of the transaction's first item, whose partition stores the decision.
    pub home: ItemLocation,
    /// The primary key of the item.
    pub key: Key,
    /// The change to apply if the transaction commits.
    pub change: IntendedChange,
    /// The request token of the transaction, if it has one.
    pub request: Option<RequestToken>,
    /// Who made the write. Stored in the change record that the write produces.
    pub by: ChangedBy,
}

impl Intent {
    /// Returns the approximate size of the intent in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let item = if let IntendedChange::Put(item) = &self.change { item.len() } else { 0 };
        let request = self.request.as_ref().map_or(0, |request| request.token.len());
        INTENT_HEADER_BYTES + self.home.position.key().len() + item + request
    }
}

/// Approximate fixed overhead of an intent in bytes: its ids, its key structure and its length fields. It excludes the
/// values of the partition key (at most 2 KB) and the sort key (at most 1 KB), which are counted as part of the row
/// key.
const INTENT_HEADER_BYTES: usize = 128;

/// The current value and version of an item that has an intent. Neither can change until the intent is removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplacedItem {
    /// The version of the item that the intent would replace.
    pub version: Timestamp,
    /// The encoded item, or `None` if it does not exist.
    pub item: Option<Bytes>,
}

impl ReplacedItem {
    /// Returns the approximate size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        INTENT_HEADER_BYTES + self.item.as_ref().map_or(0, Bytes::len)
    }
}

/// The record that a partition keeps for the request token of a committed transaction, or for the claim of a token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The hash of the request's writes.
    pub payload: u128,
    /// The committed transaction. `None` if it ran in a single Raft log entry and so left no intents to resolve.
    pub transaction: Option<TransactionId>,
    /// The commit time in milliseconds since 1970, by the wall clock of the partition's leader. For a claim, the latest
    /// time at which its transaction can commit.
    pub decided_ms: u64,
    /// Set only for a claim.
    pub claimant: Option<Claimant>,
}

/// A replicated change to a partition's transaction state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransactionChange {
    /// Adds an intent to an item.
    AddIntent {
        /// The row key of the item.
        row_key: Bytes,
        /// The intent to add.
        intent: Box<Intent>,
        /// The item's current value, which the leader caches to avoid a second read at commit. Not serialized into log
        /// entries.
        #[serde(skip)]
        replaced: Option<ReplacedItem>,
    },
    /// Removes the intent from an item.
    RemoveIntent {
        /// The row key of the item.
        row_key: Bytes,
    },
    /// Records the decision of a transaction.
    Decide {
        /// The transaction that was decided.
        transaction: TransactionId,
        /// Whether the transaction committed or aborted.
        decision: Decision,
    },
    /// Drops a commit record after every participant has applied its writes.
    Forget {
        /// The transaction whose commit record is dropped.
        transaction: TransactionId,
    },
    /// Records the request token of a committed transaction, or the claim of a token.
    Remember {
        /// The `ClientRequestToken`.
        token: String,
        /// The record to keep for the token.
        request: RememberedRequest,
        /// The position of the transaction's first item, or of the claim.
        home: KeyPosition,
    },
    /// Drops the request tokens of old transactions.
    ForgetRequests {
        /// Tokens of transactions decided before this time (milliseconds since 1970) are dropped.
        before_ms: u64,
    },
}

impl TransactionChange {
    /// Returns the approximate size of the change in bytes, both in memory and in a log entry.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            TransactionChange::AddIntent { row_key, intent, .. } => 2 * row_key.len() + intent.bytes(),
            TransactionChange::RemoveIntent { row_key } => row_key.len(),
            TransactionChange::Decide { decision: Decision::Committed(committed), .. } => {
                // An encoded location has the same fields, and a few bytes of lengths.
                committed.participants.len() * (size_of::<ItemLocation>() + 8)
            }
            TransactionChange::Remember { token, home, .. } => token.len() + home.key().len() + 128,
            TransactionChange::Decide { .. }
            | TransactionChange::Forget { .. }
            | TransactionChange::ForgetRequests { .. } => 64,
        }
    }
}

first_version!(1, TransactionChange => "transaction state change");
