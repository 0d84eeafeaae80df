//! The commands that a transaction coordinator sends to partitions, and their replies.

use crate::{
    ask::impl_ask,
    capacity::Throttled,
    items::{Delete, Get, GetReply, Put, UpdateItem, WriteOptions, WriteReply},
    reply::Refusal,
    transactions::{CommitRecord, Decision, ItemLocation, RequestToken, TransactionId},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::ChangedBy;
use stator_expression::{Condition, Path, Test, Update};
use stator_item::{
    Key, KeyPosition, Timestamp,
    size::{ITEM_BYTES_MAX, item_size_encoded, key_size},
};
use std::collections::BTreeMap;

/// A `ConditionCheck`. It changes nothing, but the item must satisfy the condition when the transaction commits.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Check {
    /// The primary key of the item to check.
    pub key: Key,
    /// The condition, and whether to return the item if the condition fails.
    pub options: WriteOptions,
}

/// One action of a TransactWriteItems request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum TransactionWrite {
    /// A `Put` action, which creates or replaces an item.
    Put(Put),
    /// An `Update` action, which modifies or creates an item.
    Update(UpdateItem),
    /// A `Delete` action, which removes an item.
    Delete(Delete),
    /// A `ConditionCheck` action, which only tests an item.
    Check(Check),
}

impl TransactionWrite {
    /// Returns the primary key of the item that the action targets.
    pub fn key(&self) -> &Key {
        match self {
            TransactionWrite::Put(put) => &put.key,
            TransactionWrite::Update(update) => &update.key,
            TransactionWrite::Delete(delete) => &delete.key,
            TransactionWrite::Check(check) => &check.key,
        }
    }

    /// Returns the size in bytes of the item data in the request, as DynamoDB counts it: the whole item for a put,
    /// otherwise the key.
    pub fn request_bytes(&self) -> usize {
        match self {
            // If the item is corrupt, assume the maximum size. The error is reported later, when the write is
            // evaluated.
            TransactionWrite::Put(put) => item_size_encoded(&put.item).unwrap_or(ITEM_BYTES_MAX),
            other => key_size(other.key()),
        }
    }

    /// Returns an upper bound on the size in bytes of the item that this write stores in an intent or returns in a
    /// cancellation reason.
    pub fn outcome_bytes_max(&self) -> usize {
        match self {
            TransactionWrite::Update(_) => ITEM_BYTES_MAX,
            TransactionWrite::Put(Put { options, .. })
            | TransactionWrite::Delete(Delete { options, .. })
            | TransactionWrite::Check(Check { options, .. }) => match options.old_item_on_failure {
                true => ITEM_BYTES_MAX,
                false => self.request_bytes(),
            },
        }
    }

    /// Returns the approximate memory use of the write's expressions in bytes, which exceeds their encoded size.
    pub fn expression_bytes(&self) -> usize {
        let (options, update) = match self {
            TransactionWrite::Update(item) => (&item.options, item.update.as_ref()),
            TransactionWrite::Put(Put { options, .. })
            | TransactionWrite::Delete(Delete { options, .. })
            | TransactionWrite::Check(Check { options, .. }) => (options, None),
        };
        options.condition.as_ref().map_or(0, Condition::memory_bytes) + update.map_or(0, Update::memory_bytes)
    }

    /// Sets the origin of the write, which its change record reports.
    pub fn set_writer(&mut self, by: ChangedBy) {
        match self {
            TransactionWrite::Put(put) => put.options.by = by,
            TransactionWrite::Update(update) => update.options.by = by,
            TransactionWrite::Delete(delete) => delete.options.by = by,
            TransactionWrite::Check(_) => {}
        }
    }
}

/// A transaction's write together with the location of its item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LocatedWrite {
    /// The item's table and position, used for routing.
    pub location: ItemLocation,
    /// The action to perform on the item.
    pub write: TransactionWrite,
}

impl LocatedWrite {
    /// Returns a read of the whole item that this write targets.
    pub fn read(&self) -> LocatedGet {
        LocatedGet { location: self.location, get: Get { key: self.write.key().clone(), projection: None } }
    }

    /// Returns a condition check on the same item that always fails. A transaction that contains it never commits.
    pub fn failing_check(&self) -> TransactionWrite {
        let exists = Condition::test(Test::Exists(Path::attribute("a")));
        let never = exists.and(Condition::test(Test::NotExists(Path::attribute("a"))));
        let options = WriteOptions { condition: Some(never), ..WriteOptions::default() };
        TransactionWrite::Check(Check { key: self.write.key().clone(), options })
    }
}

/// A transaction's read together with the location of its item.
#[derive(Clone, PartialEq, Debug)]
pub struct LocatedGet {
    /// The item's table and position, used for routing.
    pub location: ItemLocation,
    /// The key and projection of the read.
    pub get: Get,
}

/// Applies a transaction's writes to one partition in a single Raft entry. Either the transaction writes to no other
/// partition, or the other partitions have already prepared and this entry also records the commit. If the transaction
/// was already committed or aborted, the reply is that decision.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactOne {
    /// The writes to items of this partition.
    pub writes: Vec<TransactionWrite>,
    /// The `ClientRequestToken` and request hash, if the request has a token.
    pub request: Option<RequestToken>,
    /// The result of preparing the other partitions, or `None` if the transaction uses only this one.
    pub others: Option<PreparedParticipants>,
}

/// The combined result of preparing a transaction in all partitions except the one that decides it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PreparedParticipants {
    /// The transaction that was prepared.
    pub transaction: TransactionId,
    /// The highest timestamp at which any of the participating partitions prepared the transaction.
    pub prepared: Timestamp,
    /// The distinct locations of the prepared items.
    pub participants: Vec<ItemLocation>,
}

/// The result of a successful `TransactOne`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactOneResult {
    /// The commit timestamp, which is the version of every item that the transaction writes.
    pub timestamp: Timestamp,
    /// The result of each write, in request order.
    pub written: Vec<WriteReply>,
}

/// Evaluates a transaction's writes to this partition and adds an intent to every item, or to none if any write fails.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Prepare {
    /// The transaction to prepare.
    pub transaction: TransactionId,
    /// The location of the transaction's first item, whose partition stores the decision.
    pub home: ItemLocation,
    /// The writes to items of this partition.
    pub writes: Vec<TransactionWrite>,
    /// The `ClientRequestToken`, if any. It distinguishes a retry of the same request from a conflicting transaction.
    pub request: Option<RequestToken>,
}

/// The outcome, commit or abort, that a node proposes for a transaction.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly all verdicts are commits")]
pub enum Verdict {
    /// Commits the transaction. Only the coordinator proposes this, after all participants have prepared.
    Commit {
        /// The highest prepare timestamp of all participants.
        prepared: Timestamp,
        /// The distinct locations of the prepared items.
        participants: Vec<ItemLocation>,
        /// The request token to record with the commit, if any.
        request: Option<RequestToken>,
        /// The position of the transaction's first item, under which the request token is recorded.
        home: KeyPosition,
    },
    /// Aborts the transaction. Any node may propose this.
    Abort,
}

/// Records a transaction's decision unless one exists already. The reply is the decision that is in effect.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Decide {
    /// The transaction to decide.
    pub transaction: TransactionId,
    /// The proposed decision.
    pub verdict: Verdict,
}

/// Resolves the intents of transactions in this partition: applies them after a commit, or discards them after an
/// abort. Idempotent.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Finish {
    /// Each transaction with its commit timestamp, or with `None` if it was aborted.
    pub transactions: BTreeMap<TransactionId, Option<Timestamp>>,
}

impl Finish {
    /// Returns the command that finishes one transaction.
    pub fn of(transaction: TransactionId, committed: Option<Timestamp>) -> Finish {
        Finish { transactions: BTreeMap::from([(transaction, committed)]) }
    }
}

/// Drops the commit records of transactions that every participant has finished.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Forget {
    /// The finished transactions, at most [`FORGET_AT_ONCE_MAX`](super::FORGET_AT_ONCE_MAX).
    pub transactions: Vec<TransactionId>,
}

/// Drops the stored `ClientRequestToken`s of old transactions.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct ForgetRequests {
    /// The `ClientRequestToken`s of transactions decided before this wall clock time (milliseconds since 1970) may be
    /// dropped.
    pub before_ms: u64,
}

/// Reads a transaction's current decision. The reply is `Reply::Decided` or `Reply::Undecided`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct GetDecision {
    /// The transaction to look up.
    pub transaction: TransactionId,
}

/// Reads several items of one partition, with their versions, at a single point in time.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactGet {
    /// The key and projection of each item to read.
    pub gets: Vec<Get>,
    /// Whether to return only item versions. Set in the second round of a transactional read, which checks that the
    /// items have not changed.
    pub versions_only: bool,
}

/// The result of a successful `Prepare` in one partition.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct PrepareResult {
    /// The prepare timestamp, which is later than the current version of every prepared item.
    pub timestamp: Timestamp,
    /// The result that each write will have if the transaction commits, in request order.
    pub written: Vec<WriteReply>,
}

/// The reason why one write causes its transaction to be cancelled.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum CancellationReason {
    /// The write's condition is false.
    ConditionFailed {
        /// The current encoded item, if it exists and the request asked for it.
        old_item: Option<Bytes>,
    },
    /// A PartiQL INSERT found an existing item. The API layer derives this from a failed condition, and partitions
    /// never return it.
    Duplicate {
        /// The current encoded item, if the request asked for it.
        old_item: Option<Bytes>,
    },
    /// Another transaction has an intent on the item.
    Conflict,
    /// The write would exceed the size limit of the item collection.
    CollectionFull,
    /// The write would produce an invalid item. Holds DynamoDB's error message.
    Invalid(String),
    /// The partition is overloaded, or a throughput limit of an on-demand table was exceeded.
    Throttled,
    /// A throughput limit of a provisioned table was exceeded.
    ProvisionedThroughputExceeded,
}

impl CancellationReason {
    /// Returns the cancellation reason for a throttled write, which depends on the table's billing mode.
    pub fn of_throttled(throttled: &Throttled) -> CancellationReason {
        match throttled.is_on_demand {
            true => CancellationReason::Throttled,
            false => CancellationReason::ProvisionedThroughputExceeded,
        }
    }

    /// Converts a refusal that concerns one item into a cancellation reason. A refusal that concerns the whole request
    /// is returned as the error.
    pub fn of(refusal: Refusal) -> Result<CancellationReason, Refusal> {
        match refusal {
            Refusal::ConditionFailed { old_item } => Ok(CancellationReason::ConditionFailed { old_item }),
            Refusal::TransactionConflict => Ok(CancellationReason::Conflict),
            Refusal::CollectionFull => Ok(CancellationReason::CollectionFull),
            Refusal::ChangeLogFull | Refusal::StreamFull => Ok(CancellationReason::Throttled),
            Refusal::Throttled(throttled) => Ok(CancellationReason::of_throttled(&throttled)),
            Refusal::Invalid(text) => Ok(CancellationReason::Invalid(text)),
            other => Err(other),
        }
    }

    /// Returns the size in bytes of the item in this reason. Uses DynamoDB's size rules, to match
    /// [`TransactionWrite::outcome_bytes_max`].
    pub fn bytes(&self) -> usize {
        match self {
            CancellationReason::ConditionFailed { old_item: Some(item) } => {
                item_size_encoded(item).unwrap_or(item.len())
            }
            _ => 0,
        }
    }
}

/// The cancellation reason of each write of a transaction, in request order. `None` for a write that did not fail.
pub type CancellationReasons = Vec<Option<CancellationReason>>;

/// The reply to a transaction request whose `ClientRequestToken` shows that the same request has already committed.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DuplicateRequest {
    /// The original transaction and its commit record, if some participants may not have applied it yet.
    pub unfinished: Option<(TransactionId, CommitRecord)>,
}

/// The result of a `Finish` command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FinishResult {
    /// Whether intents remain because they did not fit in one log entry. If so, send the command again.
    pub has_more: bool,
}

/// The reply to a strongly consistent read that found a transaction's write intent. It holds the old and the new item,
/// and the transaction's outcome determines which is current.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct IntentRead {
    /// The transaction that owns the intent.
    pub transaction: TransactionId,
    /// The location at which the transaction's decision is stored.
    pub home: ItemLocation,
    /// The result of the read if the transaction has not committed.
    pub old: GetReply,
    /// The result of the read if the transaction has committed.
    pub new: GetReply,
}

/// The version of an item, which changes whenever the item changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ItemVersion {
    /// The item exists and was last written at this timestamp.
    Item(Timestamp),
    /// The item does not exist. `last_delete` is the number of a log entry at or after the item's last delete. If all
    /// missing items had one constant version, a put and a delete between two reads would go unnoticed.
    Missing {
        /// The number of a log entry at or after the item's last delete.
        last_delete: u64,
    },
}

/// The result of a transactional read of one item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactGetResult {
    /// The item's version. TransactGetItems reads it a second time to check that the item has not changed.
    pub version: ItemVersion,
    /// The item that was read. Empty if only versions were requested.
    pub reply: GetReply,
}

// Some transaction commands can get replies of several kinds, because the request may already have been executed, or
// the transaction already committed or aborted. So they accept any `Reply`.
impl_ask!(TransactOne, any);
impl_ask!(Prepare, any);
impl_ask!(Decide, Decided(Decision));
impl_ask!(Finish, Finished(FinishResult));
impl_ask!(Forget, Done);
impl_ask!(ForgetRequests, Done);
impl_ask!(GetDecision, any);
impl_ask!(TransactGet, TransactGet(Vec<Option<TransactGetResult>>));
