//! The list of all commands that a partition accepts. The commands' types are defined in the other modules, by topic.

use crate::{
    admission::{AdmittedRead, CheckCapacity},
    archive::{
        ArchiveBarrier, DescribeArchive, DescribeArchiveLog, Fill, FinishBuild, MoveChain, ReadBaseSnapshot,
        ReadChanges, RetainChains, Seal,
    },
    caches::Load,
    control::{AdvanceLowWaterMark, Close, GetLatestStartTs, TrimGaps},
    destination::{DestinationChange, ReadDestination},
    expiry::{DescribeExpiries, Expire, IndexExpiries, ReadUnindexed},
    global_indexes::{Delivery, DescribeFeeds, MoveFeed, ReadFeed},
    items::{Count, Delete, Get, Page, Put, UpdateItem},
    messages::{
        InspectEntity, ListEntities, ReadClaimed, ReadEntity, ReadLastSequence, ReadLog, Receive, WaitForLog,
        WaitForMessage, WriteEntity,
    },
    regions::{
        DescribeRegionFeeds, FenceWrites, Merge, MoveRegionFeed, ReadRegionFeed, ReleaseLog, Replicate, Watermark,
        anti_entropy::{AdvanceVersionFloor, DropVerifiedTombstones, ReadDigest, ReadVersions, Repair},
    },
    reply::{Refusal, Reply},
    resize::{CorrectCounts, DescribeResize, Drain, Resize},
    streams::{AddSegment, DescribeShards, DescribeShardsUnlessRetired, FindRecord, MaintainStreams, ReadShard},
    strong_tables::{ApplyChanges, Follow, ListKeys, ReadChangeBatch, RestartCopy, UseCapacity, WriteWithIndexes},
    transactions::{
        ClaimTokens, Decide, Finish, Forget, ForgetRequests, GetDecision, Prepare, TransactGet, TransactOne,
        TransactionWrite,
    },
    triggers::{DescribeTrigger, StartTrigger, TriggerChange},
    vectors::Search,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{CapacityKind, TableDescription};
use stator_expression::{Condition, Projection, Update};

/// Identifies a command across retries. A retry has no second effect, and gets the reply of the first attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct CommandId(pub u128);

/// Associates a command with the type of its reply.
pub trait Ask: Into<Command> {
    /// The payload of a successful reply to this command.
    type Answer;

    /// Extracts this command's payload from a reply. Returns `None` if the reply is of the wrong type.
    fn answer(reply: Reply) -> Option<Self::Answer>;

    /// Converts a command's outcome to its typed payload. A reply of the wrong type becomes `Refusal::Unavailable`.
    fn parse_outcome(outcome: Result<Reply, Refusal>) -> Result<Self::Answer, Refusal> {
        let wrong_type = || Refusal::Unavailable("the partition sent a reply of an unexpected type".to_owned());
        Self::answer(outcome?).ok_or_else(wrong_type)
    }
}

macro_rules! define_command {
    (@is_write write) => { true };
    (@is_write read) => { false };
    ($($(#[$doc:meta])* $kind:ident $name:ident($command:ty as $held:ty),)+) => {
        /// A request to a partition. The `api` crate has already validated it, so the partition checks only the rules
        /// that depend on its own state: conditions, sizes after an update, index keys, and that it owns the key.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        #[allow(clippy::large_enum_variant, reason = "a box would cost each Query an allocation")]
        pub enum Command {
            $($(#[$doc])* $name($held),)+
        }

        $(impl From<$command> for Command {
            fn from(command: $command) -> Command {
                Command::$name(command.into())
            }
        })+

        impl Command {
            /// Returns whether the command may change the partition, and so carries an id and goes through the Raft
            /// log.
            pub fn is_write(&self) -> bool {
                match self {
                    $(Command::$name(_) => define_command!(@is_write $kind),)+
                }
            }
        }
    };
}

/// Passes the list of all commands to the macro `$callback`, each as `write|read Variant(Type as StoredType),`. The
/// list defines [`Command`], and the state machine generates its dispatch from it.
///
/// The wire format identifies a command by its position in this list, so add new commands at the end.
#[macro_export]
macro_rules! with_commands {
    ($callback:ident) => {
        $callback! {
            /// Creates or replaces an item (PutItem).
            write Put(Put as Put),
            /// Updates or creates an item (UpdateItem).
            write Update(UpdateItem as UpdateItem),
            /// Deletes an item (DeleteItem).
            write Delete(Delete as Delete),
            /// Reads an item (GetItem).
            read Get(Get as Get),
            /// Reads this partition's part of one page of a Query or Scan.
            read Page(Page as Page),
            /// Reads the item and byte counts of the table and its local indexes.
            read Count(Count as Count),
            /// Installs a newer version of the table description.
            #[serde(with = "stator_format::versioned")]
            write Describe(TableDescription as Box<TableDescription>),
            /// Closes the partition of a deleted table.
            write Close(Close as Close),
            /// Advances the low-water mark: client writes that started before this time are rejected, so their ids need
            /// not be kept for deduplication.
            write AdvanceLowWaterMark(AdvanceLowWaterMark as AdvanceLowWaterMark),
            /// Commits a transaction's writes to this partition in a single Raft entry.
            write TransactOne(TransactOne as Box<TransactOne>),
            /// Evaluates a transaction's writes and stores each as a provisional write (intent) that locks its item.
            write Prepare(Prepare as Box<Prepare>),
            /// Records a transaction's commit or abort decision, unless one exists.
            write Decide(Decide as Box<Decide>),
            /// Commits or discards a transaction's provisional writes (intents).
            write Finish(Finish as Finish),
            /// Deletes commit decisions that all participants have applied.
            write Forget(Forget as Forget),
            /// Deletes old client request tokens of transactions.
            write ForgetRequests(ForgetRequests as ForgetRequests),
            /// Reads a transaction's commit or abort decision.
            read GetDecision(GetDecision as GetDecision),
            /// Reads several items of this partition at one point in time.
            read TransactGet(TransactGet as Box<TransactGet>),
            /// Writes changes from a table partition to a global index partition.
            write Deliver(Delivery as Box<Delivery>),
            /// Reads the next batch of changes for a global index.
            read ReadFeed(ReadFeed as ReadFeed),
            /// Saves how far a global index has received this partition's change log.
            write MoveFeed(MoveFeed as MoveFeed),
            /// Reads how far each global index has received this partition's changes.
            read DescribeFeeds(DescribeFeeds as DescribeFeeds),
            /// Runs this partition's part of a vector search.
            read Search(Search as Box<Search>),
            /// Lists a stream's shards.
            read DescribeShards(DescribeShards as DescribeShards),
            /// Lists a stream's shards, unless the partition is retired.
            read DescribeShardsUnlessRetired(DescribeShardsUnlessRetired as DescribeShardsUnlessRetired),
            /// Finds a position in a stream shard to read from.
            read FindRecord(FindRecord as FindRecord),
            /// Reads records from a stream shard.
            read ReadShard(ReadShard as Box<ReadShard>),
            /// Rolls over old stream shards and deletes expired ones.
            write MaintainStreams(MaintainStreams as MaintainStreams),
            /// Sets the starting position of a new event source mapping.
            write StartTrigger(StartTrigger as StartTrigger),
            /// Updates the state of an event source mapping.
            write ChangeTrigger(TriggerChange as TriggerChange),
            /// Reads the progress of an event source mapping.
            read DescribeTrigger(DescribeTrigger as DescribeTrigger),
            /// Deletes items whose TTL has expired.
            write Expire(Expire as Box<Expire>),
            /// Reads the next page of items that existed before TTL was enabled and must be added to the expiry index.
            read ReadUnindexed(ReadUnindexed as ReadUnindexed),
            /// Adds a page of existing items to the TTL expiry index.
            write IndexExpiries(IndexExpiries as Box<IndexExpiries>),
            /// Reads the TTL attribute, and whether all existing items have been added to the expiry index.
            read DescribeExpiries(DescribeExpiries as DescribeExpiries),
            /// Sets the other regions to which the table is replicated.
            write Replicate(Replicate as Replicate),
            /// Merges items that another region wrote.
            write Merge(Merge as Merge),
            /// Reads the next batch of changes for another region.
            read ReadRegionFeed(ReadRegionFeed as ReadRegionFeed),
            /// Saves how far another region has received this partition's change log.
            write MoveRegionFeed(MoveRegionFeed as MoveRegionFeed),
            /// Discards the changes retained for a lagging region if they are too large, and starts a full copy of the
            /// items instead.
            write ReleaseLog(ReleaseLog as ReleaseLog),
            /// Reads the replication progress of each other region.
            read DescribeRegionFeeds(DescribeRegionFeeds as DescribeRegionFeeds),
            /// Records the time up to which all writes of another region have arrived.
            write Watermark(Watermark as Box<Watermark>),
            /// Reads an item or a page for a cache.
            read Load(Load as Box<Load>),
            /// Returns a start timestamp that a new write can use without being rejected as too old.
            read GetLatestStartTs(GetLatestStartTs as GetLatestStartTs),
            /// Sets the backup chains for which changes are retained.
            write RetainChains(RetainChains as RetainChains),
            /// Forces all later writes to have timestamps after a backup's point in time.
            write ArchiveBarrier(ArchiveBarrier as ArchiveBarrier),
            /// Reads a page of items for a backup's base snapshot.
            read ReadBaseSnapshot(ReadBaseSnapshot as ReadBaseSnapshot),
            /// Reads item changes for the backup archive.
            read ReadChanges(ReadChanges as ReadChanges),
            /// Saves a backup chain's progress.
            write MoveChain(MoveChain as Box<MoveChain>),
            /// Reads the progress of the backup chains.
            read DescribeArchive(DescribeArchive as DescribeArchive),
            /// Bulk-writes items for a restore or an import.
            write Fill(Fill as Fill),
            /// Marks a restore or import as complete.
            write Seal(Seal as Seal),
            /// Ensures that the version timestamps of all future writes are later than the current time. Anti-entropy
            /// can then compare all writes up to now between regions.
            write AdvanceVersionFloor(AdvanceVersionFloor as AdvanceVersionFloor),
            /// Reads a hash of the items in a key range, for comparison between regions.
            read ReadDigest(ReadDigest as Box<ReadDigest>),
            /// Reads the item or tombstone version of each given key.
            read ReadVersions(ReadVersions as ReadVersions),
            /// Repairs items that differ between regions.
            write Repair(Repair as Repair),
            /// Deletes tombstones in a range that anti-entropy has found equal across regions.
            write DropVerifiedTombstones(DropVerifiedTombstones as DropVerifiedTombstones),
            /// Makes the partition refuse writes from clients.
            write FenceWrites(FenceWrites as FenceWrites),
            /// Deletes change records in the middle of the log that no consumer needs.
            write TrimGaps(TrimGaps as TrimGaps),
            /// Checks whether a read would be throttled.
            read CheckCapacity(CheckCapacity as CheckCapacity),
            /// Runs a read that has already passed the capacity check.
            read AdmittedRead(AdmittedRead as Box<AdmittedRead>),
            /// Prepares, carries out or cancels a split or merge.
            write Resize(Resize as Box<Resize>),
            /// Reads the state of a split or merge.
            read DescribeResize(DescribeResize as DescribeResize),
            /// Reads whether a consumer has processed the whole change log of a retired partition.
            read IsDrained(Drain as Drain),
            /// Replaces the estimated counts of a split's or merge's successor with exact ones.
            write CorrectCounts(CorrectCounts as CorrectCounts),
            /// Reads the progress of the backup chains and the end of the change log.
            read DescribeArchiveLog(DescribeArchiveLog as DescribeArchiveLog),
            /// Makes the rows that a restore has ingested visible.
            write FinishBuild(FinishBuild as FinishBuild),
            /// Changes an entity with durable messages, such as a queue.
            write WriteEntity(WriteEntity as Box<WriteEntity>),
            /// Claims and reads an entity's due deliveries.
            write Receive(Receive as Box<Receive>),
            /// Reads the deliveries of a claim.
            read ReadClaimed(ReadClaimed as Box<ReadClaimed>),
            /// Waits until a delivery of an entity may be due.
            read WaitForMessage(WaitForMessage as Box<WaitForMessage>),
            /// Reads an entity's header and state rows.
            read ReadEntity(ReadEntity as Box<ReadEntity>),
            /// Reads a page of the entities of one kind.
            read ListEntities(ListEntities as Box<ListEntities>),
            /// Counts and reads an entity's deliveries without claiming them.
            read InspectEntity(InspectEntity as Box<InspectEntity>),
            /// Reads a page of an entity's log.
            read ReadLog(ReadLog as Box<ReadLog>),
            /// Waits until an entity has new records or new settings.
            read WaitForLog(WaitForLog as Box<WaitForLog>),
            /// Reads the highest sequence number that an entity has received from a sender.
            read ReadLastSequence(ReadLastSequence as Box<ReadLastSequence>),
            /// Starts, advances or drops the cursor of the table's streaming destination.
            write ChangeDestination(DestinationChange as DestinationChange),
            /// Reads the next changes for the table's streaming destination.
            read ReadDestination(ReadDestination as ReadDestination),
            /// Drops stream records that have moved to the archive.
            write AddSegment(AddSegment as Box<AddSegment>),
            /// Binds the request tokens of transactions to their requests.
            write ClaimTokens(ClaimTokens as ClaimTokens),
            /// Starts or stops following a shared table.
            write Follow(Follow as Follow),
            /// Writes changes of a shared table to a replica table.
            write ApplyChanges(ApplyChanges as Box<ApplyChanges>),
            /// Reads the keys of a range of items.
            read ListKeys(ListKeys as Box<ListKeys>),
            /// Reads a shared table's next changes for a replica table.
            read ReadChangeBatch(ReadChangeBatch as ReadChangeBatch),
            /// Starts a copy of all items of a shared table to a replica table.
            write RestartCopy(RestartCopy as RestartCopy),
            /// Writes an item of a shared table whose replica tables have global indexes.
            write WriteWithIndexes(WriteWithIndexes as Box<WriteWithIndexes>),
            /// Throttles or charges a request that a shared table serves.
            read UseCapacity(UseCapacity as UseCapacity),
        }
    };
}

with_commands!(define_command);

impl Command {
    /// Returns whether only the leader may serve the command.
    pub fn must_be_strong(&self) -> bool {
        !matches!(
            self,
            Command::Get(_)
                | Command::Page(_)
                | Command::Count(_)
                | Command::Search(_)
                | Command::CheckCapacity(_)
                | Command::AdmittedRead(_)
        )
    }

    /// Returns whether the command's retries must be deduplicated. All other writes are idempotent, because the values
    /// that they set only increase.
    pub fn is_deduplicated(&self) -> bool {
        self.is_client_write() || matches!(self, Command::WriteEntity(_) | Command::Receive(_))
    }

    /// Returns whether the partition may hold the command until it has something to return.
    pub fn is_long_poll(&self) -> bool {
        matches!(self, Command::ReadShard(_) | Command::WaitForMessage(_) | Command::WaitForLog(_))
    }

    /// Returns whether this is a client's write of items.
    pub fn is_client_write(&self) -> bool {
        matches!(
            self,
            Command::Put(_)
                | Command::Update(_)
                | Command::Delete(_)
                | Command::TransactOne(_)
                | Command::Prepare(_)
                | Command::WriteWithIndexes(_)
        )
    }

    /// Returns whether this is a read of items for a client, or for a cache that serves clients.
    pub fn is_client_read(&self) -> bool {
        matches!(
            self,
            Command::Get(_) | Command::Page(_) | Command::Load(_) | Command::TransactGet(_) | Command::AdmittedRead(_)
        )
    }

    /// Returns which kind of capacity (read or write) the command consumes. Returns `None` for internal commands, and
    /// if another command of the same request is charged instead.
    pub fn capacity_kind(&self) -> Option<CapacityKind> {
        match self {
            Command::Get(_) | Command::Page(_) | Command::Load(_) => Some(CapacityKind::Read),
            Command::CheckCapacity(_) | Command::AdmittedRead(_) => Some(CapacityKind::Read),
            Command::TransactGet(read) => (!read.versions_only).then_some(CapacityKind::Read),
            Command::UseCapacity(usage) => Some(usage.kind),
            _ => self.is_client_write().then_some(CapacityKind::Write),
        }
    }

    /// Returns whether the command has a `ClientRequestToken`, so that it may be a replay of a request that was already
    /// executed.
    pub fn has_request_token(&self) -> bool {
        match self {
            Command::TransactOne(one) => one.request.is_some(),
            Command::Prepare(prepare) => prepare.request.is_some(),
            _ => false,
        }
    }

    /// Returns whether the command adds new data from a client or another region. False for deletes, and for commands
    /// that complete a write that was already accepted.
    pub fn adds_data(&self) -> bool {
        let adds = |write: &TransactionWrite| matches!(write, TransactionWrite::Put(_) | TransactionWrite::Update(_));
        match self {
            Command::Put(_) | Command::Update(_) | Command::Merge(_) | Command::Fill(_) => true,
            Command::Repair(_) => true,
            Command::ApplyChanges(batch) => batch.changes.iter().any(|change| change.item.is_some()),
            Command::WriteWithIndexes(indexed) => adds(&indexed.write),
            Command::TransactOne(one) => one.writes.iter().any(adds),
            Command::Prepare(prepare) => prepare.writes.iter().any(adds),
            _ => self.adds_messages(),
        }
    }

    /// Returns the approximate memory in bytes that the command's expressions use. This can be many times their encoded
    /// size.
    pub fn expression_bytes(&self) -> usize {
        let condition = |condition: &Option<Condition>| condition.as_ref().map_or(0, Condition::memory_bytes);
        let projection = |projection: &Option<Projection>| projection.as_ref().map_or(0, Projection::memory_bytes);
        let of_page = |page: &Page| condition(&page.filter) + projection(&page.projection);
        let of_gets = |read: &TransactGet| read.gets.iter().map(|get| projection(&get.projection)).sum::<usize>();
        match self {
            Command::Put(put) => condition(&put.options.condition),
            Command::Update(item) => {
                condition(&item.options.condition) + item.update.as_ref().map_or(0, Update::memory_bytes)
            }
            Command::Delete(delete) => condition(&delete.options.condition),
            Command::Get(get) => projection(&get.projection),
            Command::Page(page) => of_page(page),
            Command::Search(search) => projection(&search.projection),
            Command::TransactGet(read) => of_gets(read),
            Command::TransactOne(one) => one.writes.iter().map(TransactionWrite::expression_bytes).sum(),
            Command::Prepare(prepare) => prepare.writes.iter().map(TransactionWrite::expression_bytes).sum(),
            Command::WriteWithIndexes(indexed) => indexed.write.expression_bytes(),
            Command::Load(load) => match &**load {
                Load::Item(get) => projection(&get.projection),
                Load::Page(page) => of_page(page),
            },
            Command::AdmittedRead(read) => match &**read {
                AdmittedRead::Page { page, .. } => of_page(page),
                AdmittedRead::TransactGet(read) => of_gets(read),
            },
            _ => 0,
        }
    }

    /// Returns whether the command completes a transaction that has already started. An overloaded partition reserves
    /// capacity for such commands.
    pub fn ends_transaction(&self) -> bool {
        matches!(self, Command::Decide(_) | Command::Finish(_) | Command::Forget(_))
    }
}

/// Identifies a Raft entry within its partition. Numbers start at 1 and increase.
///
/// A leader never reuses a number within its term, because a proposal that it gave up on may still be committed. If a
/// replacement proposal had the same number, later entries that depend on the replacement could be applied after the
/// abandoned entry instead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct EntryNumber(pub u64);
