//! What a transaction's coordinator asks of a partition, and what it is answered.

use super::{Committed, Decision, Place, RequestToken, TransactionId};
use crate::{
    command::answered,
    items::{Delete, Get, Got, Put, UpdateItem, WriteOptions, Written},
    reply::Refusal,
    throttle::Throttled,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::ChangedBy;
use stator_expression::{Condition, Path, Test, Update};
use stator_item::size::{ITEM_BYTES_MAX, item_size_encoded, key_size};
use stator_item::{Key, Timestamp};

/// `ConditionCheck`: changes nothing, but the item must satisfy the condition at the moment of the transaction.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Check {
    pub key: Key,
    pub options: WriteOptions,
}

/// One item of a transaction.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum TransactionWrite {
    Put(Put),
    Update(UpdateItem),
    Delete(Delete),
    Check(Check),
}

impl TransactionWrite {
    pub fn key(&self) -> &Key {
        match self {
            TransactionWrite::Put(put) => &put.key,
            TransactionWrite::Update(update) => &update.key,
            TransactionWrite::Delete(delete) => &delete.key,
            TransactionWrite::Check(check) => &check.key,
        }
    }

    /// Size of what the request holds of the item, as DynamoDB counts it: all of it in a put, else the key.
    pub fn request_bytes(&self) -> usize {
        match self {
            // A damaged item is found where it is evaluated.
            TransactionWrite::Put(put) => item_size_encoded(&put.item).unwrap_or(ITEM_BYTES_MAX),
            other => key_size(other.key()),
        }
    }

    /// At most the size of the item that its evaluation leaves in an intent, or shows in a reason.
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

    /// The approximate bytes of memory that its expressions hold, which is more than their encoding.
    pub fn expression_bytes(&self) -> usize {
        let (options, update) = match self {
            TransactionWrite::Update(item) => (&item.options, item.update.as_ref()),
            TransactionWrite::Put(Put { options, .. })
            | TransactionWrite::Delete(Delete { options, .. })
            | TransactionWrite::Check(Check { options, .. }) => (options, None),
        };
        options.condition.as_ref().map_or(0, Condition::memory_bytes) + update.map_or(0, Update::memory_bytes)
    }

    /// Says who writes.
    pub fn set_writer(&mut self, by: ChangedBy) {
        match self {
            TransactionWrite::Put(put) => put.options.by = by,
            TransactionWrite::Update(update) => update.options.by = by,
            TransactionWrite::Delete(delete) => delete.options.by = by,
            TransactionWrite::Check(_) => {}
        }
    }
}

/// A write with its place.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PlacedWrite {
    pub place: Place,
    pub write: TransactionWrite,
}

impl PlacedWrite {
    /// The read of the same item.
    pub fn read(&self) -> PlacedGet {
        PlacedGet { place: self.place, get: Get { key: self.write.key().clone(), projection: None } }
    }

    /// A check of the same item that no item passes. A transaction with it never commits.
    pub fn failing_check(&self) -> TransactionWrite {
        let exists = Condition::test(Test::Exists(Path::attribute("a")));
        let never = exists.and(Condition::test(Test::NotExists(Path::attribute("a"))));
        let options = WriteOptions { condition: Some(never), ..WriteOptions::default() };
        TransactionWrite::Check(Check { key: self.write.key().clone(), options })
    }
}

/// A read with its place.
#[derive(Clone, PartialEq, Debug)]
pub struct PlacedGet {
    pub place: Place,
    pub get: Get,
}

/// The writes of a transaction that lie in one partition, with their effects in one entry. It is all of the transaction, or all
/// that no other partition has prepared: then the entry is its decision, too. `Reply::Transacted`, or `Reply::Decided` if it was
/// decided before.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactOne {
    pub writes: Vec<TransactionWrite>,
    pub request: Option<RequestToken>,
    pub elsewhere: Option<Elsewhere>,
}

/// What of a transaction its other partitions have prepared.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Elsewhere {
    pub transaction: TransactionId,
    /// The highest timestamp of their prepares.
    pub prepared: Timestamp,
    /// The places of their items, each once.
    pub participants: Vec<Place>,
}

/// What a `TransactOne` has written.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactedOne {
    /// The version of everything that the transaction writes.
    pub timestamp: Timestamp,
    /// For each write, in order.
    pub written: Vec<Written>,
}

/// Evaluates the writes that lie in this partition and leaves an intent on each item, or on none. `Reply::Prepared`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Prepare {
    pub transaction: TransactionId,
    pub home: Place,
    pub writes: Vec<TransactionWrite>,
    /// So that the same request, sent again, is told from another one that is in the way.
    pub request: Option<RequestToken>,
}

/// What somebody wants a transaction's decision to be.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// The coordinator's alone, when all have prepared.
    Commit {
        /// The highest timestamp of all prepares.
        prepared: Timestamp,
        participants: Vec<Place>,
        request: Option<RequestToken>,
    },
    Abort,
}

/// Writes the decision, unless there is one. `Reply::Decided`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Decide {
    pub transaction: TransactionId,
    pub verdict: Verdict,
}

/// Makes rows of the transaction's intents in this partition, or takes them away. `Reply::Finished`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Finish {
    pub transaction: TransactionId,
    /// The commit's timestamp; `None`: it was aborted.
    pub committed: Option<Timestamp>,
}

/// Every participant of these commits has applied its part. At most [`FORGET_AT_ONCE_MAX`](super::FORGET_AT_ONCE_MAX).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Forget {
    pub transactions: Vec<TransactionId>,
}

/// Request tokens that were decided before this (wall milliseconds) may be forgotten.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct ForgetRequests {
    pub before_ms: u64,
}

/// A transaction's decision, as it stands. `Reply::Decided` or `Reply::Undecided`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct ShowDecision {
    pub transaction: TransactionId,
}

/// Reads items of one partition at one moment. `Reply::TransactGot`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactGet {
    pub gets: Vec<Get>,
    /// The items themselves were read before.
    pub versions_only: bool,
}

/// What a partition has prepared.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Prepared {
    /// Above the version of every item.
    pub timestamp: Timestamp,
    /// For each write, in order.
    pub written: Vec<Written>,
}

/// Why a write cannot be part of its transaction.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum CancellationReason {
    /// The item as it stands, where asked for.
    ConditionFailed {
        old_item: Option<Bytes>,
    },
    /// The same of a PartiQL INSERT: how its failed condition is told. Partitions do not know it.
    Duplicate {
        old_item: Option<Bytes>,
    },
    /// Another transaction's intent stands on the item.
    Conflict,
    CollectionFull,
    /// The item that the write would leave is not a legal one; the text is DynamoDB's.
    Invalid(String),
    /// Its partition has too much to do, or an on-demand table's limit is reached.
    Throttled,
    /// More was consumed than is provisioned.
    ProvisionedThroughputExceeded,
}

impl CancellationReason {
    /// How an item is told that its part of the transaction was throttled.
    pub fn of_throttled(throttled: &Throttled) -> CancellationReason {
        match throttled.is_on_demand {
            true => CancellationReason::Throttled,
            false => CancellationReason::ProvisionedThroughputExceeded,
        }
    }

    /// A refusal that is about one item. An error: it is about all of the request.
    pub(crate) fn of(refusal: Refusal) -> Result<CancellationReason, Refusal> {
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

    /// Size of the item that it shows, as DynamoDB counts it, because [`TransactionWrite::outcome_bytes_max`] does.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            CancellationReason::ConditionFailed { old_item: Some(item) } => {
                item_size_encoded(item).unwrap_or(item.len())
            }
            _ => 0,
        }
    }
}

/// Why each write, in order, cannot be part of the transaction; `None`: it could.
pub type Cancelled = Vec<Option<CancellationReason>>;

/// The request was carried out before.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Repeated {
    /// Its transaction, if not all participants are known to have applied it.
    pub unfinished: Option<(TransactionId, Committed)>,
}

/// How far a partition has finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finished {
    /// More intents are left than fit an entry: ask again.
    pub is_more: bool,
}

/// A strong read met an intent: which of the two items is there depends on the decision.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Intended {
    pub transaction: TransactionId,
    pub home: Place,
    pub old: Got,
    pub new: Got,
}

/// Changes whenever the item does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ItemVersion {
    /// The timestamp of the item's last write.
    Item(Timestamp),
    /// There is none, and the last entry that deleted any item of the partition has this number: were it the same for ever, a
    /// put and a delete in between would go unseen.
    Missing { last_delete: u64 },
}

/// An item, read by a transaction.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TransactGot {
    pub version: ItemVersion,
    /// Without its item if only versions were asked for.
    pub got: Got,
}

/// What a decision says to somebody who looks for an outcome.
impl Decision {
    /// As [`Finish`] wants it.
    pub fn committed(&self) -> Option<Timestamp> {
        match self {
            Decision::Committed(committed) => Some(committed.timestamp),
            Decision::Aborted => None,
        }
    }
}

// What was asked for may have been carried out or decided before.
answered!(TransactOne, any);
answered!(Prepare, any);
answered!(Decide, Decided(Decision));
answered!(Finish, Finished(Finished));
answered!(Forget, Done);
answered!(ForgetRequests, Done);
answered!(ShowDecision, any);
answered!(TransactGet, TransactGot(Vec<Option<TransactGot>>));
