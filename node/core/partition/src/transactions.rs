//! A partition's side of transactions: intents on its items, commit and abort decisions, and request tokens.
//!
//! The partition of a transaction's first item is its *home*. Every other partition first prepares: it evaluates its
//! writes and leaves an intent on each item. When all have prepared, the home writes the decision once, together with
//! its own writes. Then the others finish: they turn their intents into rows, or discard them. Only
//! [`apply`](crate::apply::apply()) changes this state.
//!
//! Source: Amazon DynamoDB Developer Guide, "Amazon DynamoDB Transactions: How it works".

mod claim;
mod commands;
mod evaluate;
mod in_flight;
mod journal;
mod read;
mod reading;
mod state;
#[cfg(test)]
mod tests;

pub use claim::ClaimedTables;
pub use commands::{
    CancellationReason, CancellationReasons, Check, Decide, DuplicateRequest, Finish, FinishResult, Forget,
    ForgetRequests, IntentRead, ItemVersion, LocatedGet, LocatedWrite, Prepare, PrepareResult, PreparedParticipants,
    ShowDecision, TransactGet, TransactGetResult, TransactOne, TransactOneResult, TransactionWrite, Verdict,
};
pub(crate) use in_flight::TransactionsInFlight;
#[cfg(test)]
pub(crate) use journal::ROWS_MAX as JOURNAL_ROWS_MAX;
pub use read::ReadTransactions;
pub use state::{Transactions, UnfinishedTransaction};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::ChangedBy;
use stator_format::first_version;
use stator_item::{Key, TableId, Timestamp, Token};
use xxhash_rust::xxh3::xxh3_128;

/// Minimum time in milliseconds that a request token is remembered (AWS: ten minutes after the request that used it).
pub const REQUEST_AGE_MS_MAX: u64 = 600_000;
/// Maximum total size in bytes of the items in a transaction's request or response, as DynamoDB counts it (AWS: 4 MB).
/// Also limits the items that one command stores in intents or returns in cancellation reasons.
pub const TRANSACTION_BYTES_MAX: u64 = 4 << 20;

/// The version of the encoding from which a request's hash is computed. Change it only if that encoding changes,
/// because retries of earlier requests are then no longer recognized.
const PAYLOAD_VERSION: u8 = 1;

/// Maximum number of commit records that one command may drop.
pub const FORGET_AT_ONCE_MAX: usize = 256;

/// Identifies a transaction. Ids sort by start timestamp, so all ids below the low-water mark form one range.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct TransactionId {
    /// The time at which the coordinator started the transaction. All of the transaction's commands carry this
    /// timestamp.
    pub start_ts: Timestamp,
    /// Distinguishes transactions with the same start timestamp.
    pub number: u128,
}

impl TransactionId {
    /// The length of an encoded id in bytes.
    pub(crate) const BYTES: usize = Timestamp::BYTES + 16;

    /// Encodes the id so that the bytes sort in the same order as the ids.
    pub(crate) fn to_bytes(self) -> [u8; TransactionId::BYTES] {
        let mut bytes = [0; TransactionId::BYTES];
        bytes[..Timestamp::BYTES].copy_from_slice(&self.start_ts.to_bytes());
        bytes[Timestamp::BYTES..].copy_from_slice(&self.number.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<TransactionId> {
        let (start_ts, number) = bytes.split_first_chunk::<{ Timestamp::BYTES }>()?;
        let number = u128::from_be_bytes(number.try_into().ok()?);
        Some(TransactionId { start_ts: Timestamp::from_bytes(*start_ts), number })
    }

    /// Returns the smallest id with a start time of `start_ms` or later.
    pub(crate) fn first_of(start_ms: u64) -> TransactionId {
        TransactionId { start_ts: Timestamp { wall_ms: start_ms, counter: 0, node: 0 }, number: 0 }
    }
}

/// Locates an item or a transaction's decision by table and token, so it stays valid when partitions split or merge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ItemLocation {
    /// The table that contains the item.
    pub table: TableId,
    /// The hash of the item's partition key.
    pub token: Token,
}

/// A `ClientRequestToken` with a hash of the request that it was sent with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestToken {
    /// The `ClientRequestToken` as the client sent it.
    pub token: String,
    /// A hash of the request's writes. Detects reuse of the token for a different request.
    pub payload: u128,
}

impl RequestToken {
    /// Combines `token` with a hash of the writes, in order, and their table names. Table ids are not hashed, so a
    /// retry still counts as the same request after a table was recreated.
    pub fn of<'w>(token: &str, writes: impl IntoIterator<Item = (&'w str, &'w LocatedWrite)>) -> RequestToken {
        let named_writes: Vec<_> = writes.into_iter().map(|(table, located)| (table, &located.write)).collect();
        RequestToken {
            token: token.to_owned(),
            payload: xxh3_128(&stator_format::encode_as(PAYLOAD_VERSION, &named_writes, 1024)),
        }
    }
}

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
    /// The origin of the write, for its change record.
    pub by: ChangedBy,
}

impl Intent {
    /// Returns the approximate size of the intent in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let item = if let IntendedChange::Put(item) = &self.change { item.len() } else { 0 };
        let request = self.request.as_ref().map_or(0, |request| request.token.len());
        INTENT_HEADER_BYTES + item + request
    }
}

/// Approximate size in bytes of an intent's ids, key and length fields. The key's values (at most 2 KB and 1 KB) are
/// counted separately, with the row key.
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

/// The record of a committed transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommitRecord {
    /// The commit timestamp. It is later than all prepare timestamps and is the version of every item that the
    /// transaction writes.
    pub timestamp: Timestamp,
    /// The locations of all items on which the transaction has intents, without duplicates.
    pub participants: Vec<ItemLocation>,
}

/// The outcome of a transaction. It is written once, and a later attempt to decide gets the existing decision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Decision {
    /// The transaction committed, so its intents must be applied.
    Committed(CommitRecord),
    /// The transaction aborted, so its intents must be discarded.
    Aborted,
}

/// The record that a partition keeps for the request token of a committed transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The hash of the request's writes.
    pub payload: u128,
    /// The committed transaction. `None` if it ran in a single Raft log entry and so left no intents to resolve.
    pub transaction: Option<TransactionId>,
    /// The commit time in milliseconds since 1970, by the wall clock of the partition's leader.
    pub decided_ms: u64,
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
        /// The item's current value, which the evaluating leader caches. Not serialized into log entries.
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
    /// Records the request token of a committed transaction.
    Remember {
        /// The `ClientRequestToken`.
        token: String,
        /// The record to keep for the token.
        request: RememberedRequest,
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
                committed.participants.len() * size_of::<ItemLocation>()
            }
            TransactionChange::Remember { token, .. } => token.len() + 64,
            TransactionChange::Decide { .. }
            | TransactionChange::Forget { .. }
            | TransactionChange::ForgetRequests { .. } => 64,
        }
    }
}

first_version!(1, TransactionChange => "transaction state change", RememberedRequest => "request token");
