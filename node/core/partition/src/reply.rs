//! What a partition answers.

use crate::{
    archive::{ArchiveStatus, Changes, CopyPage},
    caches::Loaded,
    expiry::{ExpiriesStatus, Unindexed},
    global_indexes::{Delivered, Feed, FeedStatus},
    items::{Got, IndexCount, PageReply, Written},
    regions::{
        Merged, OldTombstones, RegionFeed, RegionFeedStatus,
        anti_entropy::{Digest, Repaired, StoredVersion},
    },
    streams::ShardRecords,
    throttle::Throttled,
    transactions::{Cancelled, Decision, Finished, Intended, Prepared, Repeated, TransactGot, TransactedOne},
    triggers::Trigger,
    vectors::SearchResult,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::archive::Moment;
use stator_changelog::{SequenceNumber, Shard};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Reply {
    Written(Written),
    Got(Got),
    Page(PageReply),
    SearchResult(SearchResult),
    Counted(Vec<IndexCount>),
    /// The command had its effect, and there is nothing to say about it.
    Done,
    Delivered(Delivered),
    Feed(Box<Feed>),
    Feeds(Vec<FeedStatus>),
    /// A `TransactOne`.
    Transacted(TransactedOne),
    /// A request whose token committed before.
    Repeated(Repeated),
    Prepared(Prepared),
    Decided(Decision),
    /// No decision stands, or none any more.
    Undecided,
    Finished(Finished),
    /// A strong `Get` that met an intent.
    Intended(Box<Intended>),
    /// For each item, in order; `None`: a write's intent stands on it.
    TransactGot(Vec<Option<TransactGot>>),
    /// In the order of their ids.
    Shards(Vec<Shard>),
    /// Where the record stands, or would.
    Place(SequenceNumber),
    ShardRecords(Box<ShardRecords>),
    /// `None`: the partition does not know the mapping.
    Trigger(Option<Box<Trigger>>),
    /// How many items had expired and are deleted.
    Expired(u64),
    Unindexed(Box<Unindexed>),
    Expiries(ExpiriesStatus),
    Merged(Merged),
    RegionFeed(Box<RegionFeed>),
    RegionFeeds(Vec<RegionFeedStatus>),
    OldTombstones(OldTombstones),
    Loaded(Box<Loaded>),
    /// In milliseconds since 1970.
    Birth(u64),
    Moment(Moment),
    CopyPage(CopyPage),
    Changes(Changes),
    Archive(Box<ArchiveStatus>),
    /// In milliseconds since 1970.
    Floor(u64),
    Digest(Box<Digest>),
    /// For each key, in order.
    Versions(Vec<Option<StoredVersion>>),
    Repaired(Repaired),
    TombstonesDropped(u64),
    /// Whether a fenced partition has no intents.
    Drained(bool),
}

/// Why a command has no effect. `api`'s error table turns each into DynamoDB's words.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The condition does not hold. The item as it stands, where asked for.
    #[error("the condition does not hold")]
    ConditionFailed { old_item: Option<Bytes> },
    /// The item that the write would leave is not a legal one; the text is DynamoDB's.
    #[error("{0}")]
    Invalid(String),
    /// An item collection would outgrow its limit (10 GB where there are local indexes).
    #[error("the item collection is full")]
    CollectionFull,
    /// The table is gone, or this partition was closed.
    #[error("the table does not exist")]
    NoSuchTable,
    /// The caller's picture of the partition is old: look again in the catalog, then retry.
    #[error("the partition's epoch is {current}")]
    StaleEpoch { current: u64 },
    /// Another replica leads, maybe the named node's.
    #[error("this replica does not lead")]
    NotLeader { leader: Option<stator_item::NodeId> },
    /// The command's id was born below the mark: whether it had an effect is no longer known.
    #[error("the command is too old to be tried again")]
    TooOld,
    /// Too much waits already; nothing was done.
    #[error("the partition is overloaded")]
    Overloaded,
    /// The deadline passed. A write may still have its effect.
    #[error("the deadline passed")]
    DeadlinePassed,
    /// This replica cannot answer now: starting, without a quorum, or behind.
    #[error("the replica cannot answer now: {0}")]
    Unavailable(String),
    /// The change log is full, as a consumer of it does not keep up: nothing was done.
    #[error("the change log is full")]
    ChangeLogFull,
    /// Another transaction's intent stands on the item.
    #[error("a transaction is under way on the item")]
    TransactionConflict,
    /// Why each write of a transaction, in order, was not prepared.
    #[error("the transaction is cancelled")]
    Cancelled(Cancelled),
    /// The request token came with another payload before.
    #[error("the request token was used for another request")]
    TokenMismatch,
    /// A transaction of the same request token is not decided yet.
    #[error("the request is under way")]
    TransactionInProgress,
    /// The transaction's effects do not fit one entry: it must be prepared.
    #[error("the transaction does not fit one entry")]
    TooLargeForOne,
    /// The items that a transaction writes or reads have more than 4 MB.
    #[error("the transaction is too large")]
    TransactionTooLarge,
    /// The stream's records have reached their quota: nothing was done.
    #[error("the stream's records have reached their quota")]
    StreamFull,
    /// The stream has no such shard here, or no longer.
    #[error("the stream has no such shard")]
    NoSuchShard,
    /// The place lies before the first record that is kept.
    #[error("the records from there on are not all kept")]
    Trimmed,
    /// More of a capacity was consumed than there is: nothing was done.
    #[error("throttled: {}", .0.reason())]
    Throttled(Box<Throttled>),
    /// The command would add data, and the disk of this node has no room for it: nothing was done.
    #[error("the disk of node {0} is nearly full")]
    DiskFull(stator_item::NodeId),
}

/// What a [`Refusal`] of one attempt of a write says about its other attempts, which may still be in the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusalKind {
    /// The write's outcome. A repeated attempt records it, so an earlier attempt that arrives late gets it too.
    Final,
    /// There is no room or capacity now. It is not recorded, so an earlier attempt that arrives late may be applied.
    /// After an attempt whose outcome is unknown, a client must not get this refusal.
    Backpressure,
    /// About routing, time or a read. The router has a rule for each of those that a write can get.
    Other,
}

impl Refusal {
    /// Partitions and the router both decide by this, so no refusal says "not applied" without being recorded.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Refusal::ConditionFailed { .. }
            | Refusal::Invalid(_)
            | Refusal::CollectionFull
            | Refusal::TransactionConflict
            | Refusal::Cancelled(_)
            | Refusal::TokenMismatch
            | Refusal::TransactionInProgress
            | Refusal::TooLargeForOne => RefusalKind::Final,
            Refusal::Overloaded
            | Refusal::Throttled(_)
            | Refusal::ChangeLogFull
            | Refusal::StreamFull
            | Refusal::DiskFull(_) => RefusalKind::Backpressure,
            Refusal::NoSuchTable
            | Refusal::StaleEpoch { .. }
            | Refusal::NotLeader { .. }
            | Refusal::TooOld
            | Refusal::DeadlinePassed
            | Refusal::Unavailable(_)
            | Refusal::TransactionTooLarge
            | Refusal::NoSuchShard
            | Refusal::Trimmed => RefusalKind::Other,
        }
    }
}
