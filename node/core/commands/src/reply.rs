//! The replies and refusals that a partition returns for commands.

use crate::{
    archive::{ArchiveStatus, BaseSnapshotPage, Changes},
    caches::LoadReply,
    capacity::Throttled,
    expiry::{ExpiriesStatus, ExpiryBackfillPage},
    global_indexes::{DeliveryReply, Feed, FeedStatus},
    items::{GetReply, IndexCount, PageReply, WriteReply},
    regions::{
        MergeReply, OldTombstones, RegionFeed, RegionFeedStatus,
        anti_entropy::{Digest, RepairReply, StoredVersion},
    },
    streams::ShardRecords,
    transactions::{
        CancellationReasons, Decision, DuplicateRequest, FinishResult, IntentRead, PrepareResult, TransactGetResult,
        TransactOneResult,
    },
    triggers::Trigger,
    vectors::SearchResult,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::archive::PointInTime;
use stator_changelog::{SequenceNumber, Shard};

/// The result of a successful command.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The reply to a put, update or delete.
    Written(WriteReply),
    /// The reply to a `Get`.
    Get(GetReply),
    /// One page of a Query or Scan.
    Page(PageReply),
    /// The nearest items that a vector search found.
    SearchResult(SearchResult),
    /// The item counts and sizes of the table and its local indexes.
    Counts(Vec<IndexCount>),
    /// The command succeeded and has no result.
    Done,
    /// An index partition's acknowledgement of a batch of changes.
    Delivered(DeliveryReply),
    /// The next batch of changes for a global index.
    Feed(Box<Feed>),
    /// The delivery progress of each global index.
    Feeds(Vec<FeedStatus>),
    /// The reply to a `TransactOne` that committed.
    Transacted(TransactOneResult),
    /// The request's idempotency token belongs to a transaction that has already committed.
    Repeated(DuplicateRequest),
    /// The partition has prepared its part of a transaction.
    Prepared(PrepareResult),
    /// The recorded decision of a transaction.
    Decided(Decision),
    /// The transaction has no decision yet, or its decision is no longer stored.
    Undecided,
    /// The partition's progress in applying or discarding a transaction's intents.
    Finished(FinishResult),
    /// A strongly consistent `Get` found a transaction intent on the item.
    Intended(Box<IntentRead>),
    /// The result of a transactional read for each item, in order. `None` if the item has a write intent.
    TransactGet(Vec<Option<TransactGetResult>>),
    /// A stream's shards, ordered by id.
    Shards(Vec<Shard>),
    /// The sequence number at which the requested stream record is, or would be.
    RecordPosition(SequenceNumber),
    /// Records read from a stream's shard.
    ShardRecords(Box<ShardRecords>),
    /// The state of an event source mapping, or `None` if the partition does not know the mapping.
    Trigger(Option<Box<Trigger>>),
    /// The number of expired items that were deleted.
    Expired(u64),
    /// A page of items that predate time to live and still need to be added to the expiry index.
    Unindexed(Box<ExpiryBackfillPage>),
    /// The partition's time to live status.
    Expiries(ExpiriesStatus),
    /// The result of applying items replicated from another region.
    Merged(MergeReply),
    /// The next batch of items to replicate to another region.
    RegionFeed(Box<RegionFeed>),
    /// The progress of replication to each other region.
    RegionFeeds(Vec<RegionFeedStatus>),
    /// A page of tombstones that are no longer needed.
    OldTombstones(OldTombstones),
    /// The result of a read for a cache, with the last log entry applied before it.
    Loaded(Box<LoadReply>),
    /// A start timestamp that the partition does not consider too old, in milliseconds since 1970.
    StartTs(u64),
    /// The point in time at which a backup barrier took effect.
    Barrier(PointInTime),
    /// A page of items for a backup's base snapshot.
    CopyPage(BaseSnapshotPage),
    /// Item changes for the archive.
    Changes(Changes),
    /// The partition's archiving progress.
    Archive(Box<ArchiveStatus>),
    /// The lower bound for new item versions in a global table, in milliseconds since 1970.
    Floor(u64),
    /// The anti-entropy digest of a key range.
    Digest(Box<Digest>),
    /// The stored version of each requested key, in order. `None` if the key has neither item nor tombstone.
    Versions(Vec<Option<StoredVersion>>),
    /// The result of an anti-entropy repair.
    Repaired(RepairReply),
    /// The number of verified tombstones that were dropped.
    TombstonesDropped(u64),
    /// Whether the fenced partition is drained, meaning that it has no transaction intents.
    Drained(bool),
}

/// The reason why a command did not succeed. The error table in the `api` crate maps each variant to a DynamoDB error.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The write's condition is false. `old_item` is the current item, if the command requested it.
    #[error("the write's condition failed")]
    ConditionFailed {
        /// The current item in the item encoding, if it exists and was requested.
        old_item: Option<Bytes>,
    },
    /// The command or the item that it would produce is invalid. For client requests, the message is DynamoDB's error
    /// text.
    #[error("{0}")]
    Invalid(String),
    /// The write would grow an item collection beyond its limit (10 GB in tables with local indexes).
    #[error("the item collection is full")]
    CollectionFull,
    /// The table was deleted, or this partition was closed.
    #[error("the table does not exist")]
    NoSuchTable,
    /// The caller's routing information is outdated. It should refresh it from the catalog and retry.
    #[error("stale routing information: the partition's epoch is now {current}")]
    StaleEpoch {
        /// The partition's current epoch.
        current: u64,
    },
    /// This replica is not the leader. `leader` is the node that probably is, if known.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The node that probably leads the partition, if known.
        leader: Option<stator_item::NodeId>,
    },
    /// The command's start timestamp is below the low-water mark, so the partition no longer knows whether it was
    /// applied.
    #[error("the command is too old to be retried")]
    TooOld,
    /// Too many commands are already queued. The command was not executed.
    #[error("the partition is overloaded")]
    Overloaded,
    /// The deadline passed. A write may still take effect.
    #[error("the deadline passed")]
    DeadlinePassed,
    /// This replica cannot serve the command now, for example because it is starting, has no quorum or is behind.
    #[error("the replica is unavailable: {0}")]
    Unavailable(String),
    /// The change log is full because one of its consumers is lagging. The command was not executed.
    #[error("the change log is full")]
    ChangeLogFull,
    /// Another transaction has an intent on the item.
    #[error("another transaction is in progress on the item")]
    TransactionConflict,
    /// The transaction could not be prepared. Contains the reason for each write, in order.
    #[error("the transaction was cancelled")]
    Cancelled(CancellationReasons),
    /// The request token was already used with a different payload.
    #[error("the request token was used for another request")]
    TokenMismatch,
    /// A transaction with the same request token is not decided yet.
    #[error("a transaction with the same request token is in progress")]
    TransactionInProgress,
    /// The transaction's effects do not fit in one log entry, so it must go through the prepare phase.
    #[error("the transaction does not fit in one log entry")]
    TooLargeForOne,
    /// The items that the transaction writes or reads exceed 4 MB in total.
    #[error("the transaction is too large")]
    TransactionTooLarge,
    /// The stream's records have reached their storage quota. The command was not executed.
    #[error("the stream's records have reached their quota")]
    StreamFull,
    /// The shard does not exist in this partition's stream, or no longer exists.
    #[error("the stream has no such shard")]
    NoSuchShard,
    /// The requested position is before the oldest retained change record.
    #[error("the requested change records have been trimmed")]
    Trimmed,
    /// The available capacity is used up. The command was not executed.
    #[error("throttled: {}", .0.reason())]
    Throttled(Box<Throttled>),
    /// The command would add data, but this node's disk is nearly full. The command was not executed.
    #[error("the disk of node {0} is nearly full")]
    DiskFull(stator_item::NodeId),
}

/// Classifies a [`Refusal`] of one write attempt by its consequences for other attempts, which may still be in the
/// network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusalKind {
    /// The refusal is the write's final outcome. If it answers a retry, the partition records it, so that a delayed
    /// earlier attempt gets the same refusal.
    Final,
    /// Space or capacity is temporarily exhausted. The refusal is not recorded, so a delayed earlier attempt may still
    /// be applied. A client must therefore not see this refusal after an attempt with an unknown outcome.
    Backpressure,
    /// The refusal concerns routing, timing or a read. The router has a specific rule for each such refusal that a
    /// write can get.
    Other,
}

impl Refusal {
    /// Classifies the refusal. Partitions and the router share this classification, so that a refusal is only reported
    /// as "not applied" if it was recorded.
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
