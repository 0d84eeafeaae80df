//! Commands for transactions, with the ids, decisions and request tokens that they carry.
//!
//! The partition of a transaction's first item is its *home*. The other partitions [`Prepare`], the home records the
//! [`Decision`], and the others then [`Finish`].
//!
//! Source: Amazon DynamoDB Developer Guide, "Amazon DynamoDB Transactions: How it works".

mod claim;
mod commands;

pub use claim::{CLAIM_MARGIN_MS, Claim, ClaimTokens, Claimant, ClaimedTables};
pub use commands::{
    CancellationReason, CancellationReasons, Check, Decide, DuplicateRequest, Finish, FinishResult, Forget,
    ForgetRequests, GetDecision, IntentRead, ItemVersion, LocatedGet, LocatedWrite, Prepare, PrepareResult,
    PreparedParticipants, TransactGet, TransactGetResult, TransactOne, TransactOneResult, TransactionWrite, Verdict,
};

use serde::{Deserialize, Serialize};
use stator_item::{KeyPosition, TableId, Timestamp};
use xxhash_rust::xxh3::xxh3_128;

/// Minimum time in milliseconds that a `ClientRequestToken` is remembered (AWS: ten minutes after the request that used
/// it).
pub const REQUEST_AGE_MS_MAX: u64 = 600_000;
/// Maximum total size in bytes of the items in a transaction's request or response, as DynamoDB counts it (AWS: 4 MB).
/// Also limits the items that one command stores in intents or returns in cancellation reasons.
pub const TRANSACTION_BYTES_MAX: u64 = 4 << 20;

/// The version of the encoding from which a request's hash is computed. Change it only if that encoding changes,
/// because retries of earlier requests are then no longer recognized.
const PAYLOAD_VERSION: u8 = 1;

/// Maximum number of commit records that one command may drop.
pub const FORGET_AT_ONCE_MAX: usize = 256;

impl Decision {
    /// Returns the commit timestamp, or `None` for an abort, which is the form that [`Finish`] takes.
    pub fn committed(&self) -> Option<Timestamp> {
        match self {
            Decision::Committed(committed) => Some(committed.timestamp),
            Decision::Aborted => None,
        }
    }
}

/// Identifies a transaction. Ids sort by start timestamp, so all transactions that started before a given time form one
/// range.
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
    pub const BYTES: usize = Timestamp::BYTES + 16;

    /// Encodes the id so that the bytes sort in the same order as the ids.
    pub fn to_bytes(self) -> [u8; TransactionId::BYTES] {
        let mut bytes = [0; TransactionId::BYTES];
        bytes[..Timestamp::BYTES].copy_from_slice(&self.start_ts.to_bytes());
        bytes[Timestamp::BYTES..].copy_from_slice(&self.number.to_be_bytes());
        bytes
    }

    /// Decodes the result of [`to_bytes`](TransactionId::to_bytes). Returns `None` if the length is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Option<TransactionId> {
        let (start_ts, number) = bytes.split_first_chunk::<{ Timestamp::BYTES }>()?;
        let number = u128::from_be_bytes(number.try_into().ok()?);
        Some(TransactionId { start_ts: Timestamp::from_bytes(*start_ts), number })
    }

    /// Returns the smallest id with a start time of `start_ms` or later.
    pub fn first_of(start_ms: u64) -> TransactionId {
        TransactionId { start_ts: Timestamp { wall_ms: start_ms, counter: 0, node: 0 }, number: 0 }
    }
}

/// Locates an item or a transaction's decision by table and key position, so the location stays valid
/// when partitions split or merge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ItemLocation {
    /// The table that contains the item.
    pub table: TableId,
    /// The item's position.
    pub position: KeyPosition,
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
