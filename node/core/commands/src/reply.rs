//! The replies and refusals that a partition returns for commands.

use crate::{
    archive::{ArchiveLog, ArchiveStatus, BaseSnapshotPage, Changes},
    caches::LoadReply,
    capacity::Throttled,
    destination::DestinationPage,
    expiry::{ExpiriesStatus, ExpiryBackfillPage},
    global_indexes::{DeliveryReply, Feed, FeedStatus},
    items::{GetReply, IndexCount, PageReply, WriteReply},
    messages::{EntityPage, EntityState, Inspection, Received},
    regions::{
        MergeReply, RegionFeed, RegionFeedStatus,
        anti_entropy::{Digest, RepairReply, StoredVersion},
    },
    resize::{Phase, ResizeStatus},
    streams::{ArchivedRead, ShardRecords},
    strong_tables::{Applied, NextBatch},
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
    /// A global index partition's acknowledgement of a batch of item changes from its table.
    Delivered(DeliveryReply),
    /// The next batch of changes for a global index.
    Feed(Box<Feed>),
    /// How far the partition has delivered its item changes to each global index.
    Feeds(Vec<FeedStatus>),
    /// The reply to a `TransactOne` that committed.
    Transacted(TransactOneResult),
    /// The request's `ClientRequestToken` belongs to a transaction that has already committed.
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
    /// The result of a read on behalf of a cache, with the last Raft entry that was applied before the read.
    Loaded(Box<LoadReply>),
    /// A start timestamp for commands that is recent enough for the partition to accept, in milliseconds since 1970.
    StartTs(u64),
    /// The point in time fixed by a backup barrier, a command after which new writes get later timestamps.
    Barrier(PointInTime),
    /// A page of items for a backup's base snapshot.
    CopyPage(BaseSnapshotPage),
    /// Item changes for the backup archive.
    Changes(Changes),
    /// How far the partition's data has been stored in the backup archive.
    Archive(Box<ArchiveStatus>),
    /// The lower bound for new item versions in a global table, in milliseconds since 1970.
    Floor(u64),
    /// The anti-entropy digest of a key range.
    Digest(Box<Digest>),
    /// The stored version of each requested key, in order. `None` if the key has neither item nor tombstone.
    Versions(Vec<Option<StoredVersion>>),
    /// The result of an anti-entropy repair.
    Repaired(RepairReply),
    /// The number of tombstones that were dropped after anti-entropy found their range equal in all regions.
    TombstonesDropped(u64),
    /// Whether the work that the command asked about is finished: the transactions of a fenced partition, or a
    /// consumer of a retired one.
    Drained(bool),
    /// The partition's phase after a step of a split or merge.
    Phase(Phase),
    /// The state of a split or merge.
    Resize(ResizeStatus),
    /// A partition's backup progress and the end of its change log.
    ArchiveLog(Box<ArchiveLog>),
    /// The outcome of a write to an entity with durable messages.
    EntityWritten(Result<stator_messages::Reply, stator_messages::Refusal>),
    /// Claimed deliveries with their messages.
    Received(Received),
    /// Whether a delivery may be due, or a log may have changed.
    MayBeDue(bool),
    /// An entity's header and state rows, or `None` if it has no header.
    Entity(Option<Box<EntityState>>),
    /// A page of entities.
    Entities(EntityPage),
    /// The numbers of an entity's deliveries, and the first of them.
    Inspection(Box<Inspection>),
    /// A page of an entity's log.
    LogPage(Box<stator_messages::LogPage>),
    /// The highest sequence number from a sender, and the version of the entity's settings.
    LastSequence((Option<u64>, u64)),
    /// The next changes for the table's streaming destination.
    Destination(Box<DestinationPage>),
    InArchive(Box<ArchivedRead>),
    /// The result of each claim of a request token.
    TokensClaimed(Vec<Result<bool, Refusal>>),
    /// How much of a shared table's changes a replica table has accepted.
    Applied(Applied),
    /// The keys of a range of items.
    Keys(Vec<stator_item::Key>),
    /// A shared table's next changes for a replica table.
    NextBatch(Box<NextBatch>),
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
    #[error("the item collection has reached its size limit: delete or shrink items with this partition key")]
    CollectionFull,
    /// The table was deleted, or this partition was closed.
    #[error("the table does not exist")]
    NoSuchTable,
    /// The caller's routing information is outdated. It should refresh it from the catalog and retry.
    #[error("stale routing information: the partition's epoch is now {current}")]
    StaleEpoch {
        /// The partition's current epoch, which is the version of its routing information.
        current: u64,
    },
    /// This replica is not the leader. `leader` is the node that probably is, if known.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The node that probably leads the partition, if known.
        leader: Option<stator_item::NodeId>,
    },
    /// The command started too long ago (before the partition's low-water mark), so the partition no longer knows
    /// whether it has already applied the command.
    #[error("the request is too old to retry safely: the partition no longer knows whether it was applied")]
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
    #[error("the partition's change log is full, because one of its readers is lagging: retry later")]
    ChangeLogFull,
    /// Another transaction has an intent on the item.
    #[error("another transaction is in progress on the item")]
    TransactionConflict,
    /// The transaction could not be prepared. Contains the reason for each write, in order.
    #[error("the transaction was cancelled")]
    Cancelled(CancellationReasons),
    /// The `ClientRequestToken` was already used for a different request.
    #[error("the ClientRequestToken was already used for a different request: use a new token")]
    TokenMismatch,
    /// A transaction with the same `ClientRequestToken` has not committed or aborted yet.
    #[error("a transaction with the same request token is in progress")]
    TransactionInProgress,
    /// The transaction's writes do not fit in one Raft entry, so it must use two-phase commit.
    #[error("the transaction does not fit in one log entry")]
    TooLargeForOne,
    /// The items that the transaction writes or reads exceed 4 MB in total.
    #[error("the items in the transaction exceed 4 MB in total: split the transaction")]
    TransactionTooLarge,
    /// The table has used up its share of a node's stream quota. The command was not executed.
    #[error("the stream has reached its storage quota, so the write was rejected")]
    StreamFull,
    /// The shard does not exist in this partition's stream, or no longer exists.
    #[error("the stream has no such shard")]
    NoSuchShard,
    /// The read would start before the oldest change record that is still retained.
    #[error("the requested change records are no longer retained")]
    Trimmed,
    /// The available read or write throughput is used up. The command was not executed.
    #[error("throttled: {}", .0.reason())]
    Throttled(Box<Throttled>),
    /// The command would add data, but this node's disk is nearly full. The command was not executed.
    #[error("the disk of node {0} is nearly full")]
    DiskFull(stator_item::NodeId),
    /// The partition was split or merged, so this attempt had no effect on it.
    #[error("the partition was split or merged")]
    Retired {
        /// The partitions that took over its range, in token order. Empty if the partition is already deleted.
        successors: Vec<stator_catalog::PartitionDescription>,
    },
    /// The stream records are in the archive, which is unavailable or has lost their file.
    #[error("the stream records are in the archive, and cannot be read now: {0}")]
    ArchiveUnreadable(String),
    /// The table follows a shared table, which alone takes writes and strongly consistent reads. The sender's catalog
    /// is out of date. The command was not executed.
    #[error("the table is a strongly consistent global table, so the request must go to its shared cluster")]
    StrongTable,
    /// Like [`Refusal::DiskFull`], for a shared table. Holds the node's region and its id there.
    #[error("the disk of node {1} in region {0} is nearly full")]
    RegionDiskFull(String, stator_item::NodeId),
}

/// Classifies the [`Refusal`] of a write by whether another attempt of the same write, delayed in the network, may
/// still be applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusalKind {
    /// The refusal is the write's final outcome. If it answers a retry, the partition records it, so that a delayed
    /// earlier attempt gets the same refusal.
    Final,
    /// Space or capacity is temporarily exhausted. The refusal is not recorded, so a delayed earlier attempt may still
    /// be applied. A client must therefore not see this refusal after an attempt with an unknown outcome.
    Backpressure,
    /// The refusal is about routing or timing, or only occurs for reads. If a write gets such a refusal, the request
    /// router handles it case by case.
    Other,
}

impl Refusal {
    /// Returns whether the refusal is final, backpressure or neither. Partitions and the request router share this
    /// classification, so that a write is reported as "not applied" only if the partition has recorded its refusal.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Refusal::ConditionFailed { .. }
            | Refusal::Invalid(_)
            | Refusal::CollectionFull
            | Refusal::TransactionConflict
            | Refusal::Cancelled(_)
            | Refusal::TokenMismatch
            | Refusal::TransactionInProgress
            | Refusal::StrongTable
            | Refusal::TooLargeForOne => RefusalKind::Final,
            Refusal::Overloaded
            | Refusal::Throttled(_)
            | Refusal::ChangeLogFull
            | Refusal::StreamFull
            | Refusal::RegionDiskFull(..)
            | Refusal::DiskFull(_) => RefusalKind::Backpressure,
            Refusal::NoSuchTable
            | Refusal::StaleEpoch { .. }
            | Refusal::Retired { .. }
            | Refusal::NotLeader { .. }
            | Refusal::TooOld
            | Refusal::DeadlinePassed
            | Refusal::Unavailable(_)
            | Refusal::TransactionTooLarge
            | Refusal::NoSuchShard
            | Refusal::ArchiveUnreadable(_)
            | Refusal::Trimmed => RefusalKind::Other,
        }
    }
}
