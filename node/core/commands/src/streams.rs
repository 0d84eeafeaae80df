//! Commands for DynamoDB Streams: list shards, find a position in a shard, and read records.

mod page;

pub use page::PageBuilder;

use crate::ask::impl_ask;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySchema, StreamLabel, StreamView};
use stator_changelog::{ChangeKind, ChangedBy, SequenceNumber, Shard, ShardId, StreamSegment};
use stator_format::first_version;
use stator_item::{KeyPosition, PartitionId};
use std::ops::RangeInclusive;

/// Maximum number of records per read (AWS: GetRecords returns up to 1,000).
pub const RECORDS_MAX: u64 = 1_000;
/// Maximum total size in bytes of the records of one read, as `SizeBytes` counts them (AWS: up to 1 MB).
pub const RECORDS_BYTES_MAX: u64 = 1 << 20;

/// Returns the suffix of the partition's shard ids. The suffix identifies the partition that holds a shard.
pub fn shard_tail(partition: PartitionId) -> u32 {
    // Truncating the partition id is safe: a cluster would have to create a million partitions a day for ten years
    // before a shard id suffix repeats.
    partition.0 as u32
}

/// The records of a shard that are in a partition's change log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalShard {
    /// The stream that the shard belongs to.
    pub stream: StreamLabel,
    /// The whole shard.
    pub shard: Shard,
    /// The first of the records.
    pub first: SequenceNumber,
    /// The last of the records.
    pub last: SequenceNumber,
    /// An estimate of the records' size before compression.
    pub bytes: u64,
}

/// A read that lists a stream's shards in this partition, ordered by id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeShards {
    /// The stream whose shards are listed.
    pub stream: StreamLabel,
    /// If set, only shards with a greater id are listed (`ExclusiveStartShardId`).
    pub after: Option<ShardId>,
    /// Maximum number of shards to return.
    pub shards_max: u64,
}

/// Like [`DescribeShards`], but a retired partition refuses it, and so names its successors.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeShardsUnlessRetired(pub DescribeShards);

/// A read that resolves a position in a shard to the sequence number from which to read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FindRecord {
    /// The stream that the shard belongs to.
    pub stream: StreamLabel,
    /// The shard to search.
    pub shard: ShardId,
    /// The position to resolve.
    pub position: ShardPosition,
}

/// A command that rolls over old shards (closes each and opens a child) and drops expired ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MaintainStreams {
    /// Open shards that have records and were opened before this time (milliseconds since 1970) are rolled over.
    pub roll_before_ms: u64,
    /// Shards that were closed before this time (milliseconds since 1970) are dropped.
    pub drop_before_ms: u64,
}

/// A command that drops the oldest stream records from the change log, because the archive now has them. It does
/// nothing unless the segment starts with the oldest record that any stream has in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddSegment {
    /// The stream that the records belong to.
    pub stream: StreamLabel,
    /// The records and their files.
    pub segment: StreamSegment,
}

/// A change of a partition's stream shards, as a Raft entry stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamsChange {
    /// See [`MaintainStreams`].
    Maintain(MaintainStreams),
    /// See [`AddSegment`].
    AddSegment(AddSegment),
}

/// The rest of a [`FindRecord`] or [`ReadShard`] that needs archived records. The replica completes it, so the sender
/// of the command never sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ArchivedRead {
    /// The stream that the segment belongs to.
    pub stream: StreamLabel,
    /// The segment that has the answer.
    pub segment: StreamSegment,
    /// What to read from it.
    pub query: ArchivedQuery,
}

/// What an [`ArchivedRead`] reads from its segment.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a read has only one")]
pub enum ArchivedQuery {
    /// The position of the first record that was created at or after a time.
    Since {
        /// The time in milliseconds since 1970.
        created_ms: u64,
    },
    /// A page of records. See [`PageBuilder`].
    Records {
        /// The read that the partition got.
        read: ReadShard,
        /// The table's key schema.
        key: KeySchema,
        /// The stream's view type.
        view: StreamView,
        /// The shard's last record, if it is closed.
        ending: Option<SequenceNumber>,
        /// The keys of the shard's range, if one is read.
        span: Option<RangeInclusive<KeyPosition>>,
    },
}

first_version!(1, StreamsChange => "change of stream shards");
impl_ask!(AddSegment, Done);
impl_ask!(DescribeShards, Shards(Vec<Shard>));
impl_ask!(FindRecord, RecordPosition(SequenceNumber));
impl_ask!(ReadShard, ShardRecords(Box<ShardRecords>));
impl_ask!(MaintainStreams, Done);

/// A position in a shard from which to start reading. Corresponds to `ShardIteratorType`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ShardPosition {
    /// The oldest retained record (`TRIM_HORIZON`).
    First,
    /// Just after the newest record (`LATEST`).
    End,
    /// The record with this sequence number (`AT_SEQUENCE_NUMBER`).
    At(SequenceNumber),
    /// Just after the record with this sequence number (`AFTER_SEQUENCE_NUMBER`).
    After(SequenceNumber),
    /// The first record that was created at or after a given time.
    Since {
        /// The earliest creation time, in milliseconds since 1970.
        created_ms: u64,
    },
}

/// A read that returns the records of a shard, starting at a sequence number.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadShard {
    /// The stream that the shard belongs to.
    pub stream: StreamLabel,
    /// The shard to read.
    pub shard: ShardId,
    /// The sequence number of the first record to return.
    pub from: SequenceNumber,
    /// Maximum number of records to return. At least 1.
    pub records_max: u64,
    /// Maximum time in milliseconds to wait for the first record. An empty reply may arrive sooner.
    pub wait_ms: u64,
}

/// One page of records read from a shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardRecords {
    /// The records, in sequence order.
    pub records: Vec<StreamRecord>,
    /// The sequence number at which the next read continues. `None` if the shard is closed and has no more records.
    pub next: Option<SequenceNumber>,
}

/// A change record, reduced to the images that the stream's view type includes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamRecord {
    /// The record's position in the change log (`SequenceNumber`).
    pub sequence: SequenceNumber,
    /// The kind of change, such as insert, modify or remove.
    pub kind: ChangeKind,
    /// The origin of the write, such as a client or a function.
    pub by: ChangedBy,
    /// The record's creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The item's key attributes (`Keys`), in the item encoding.
    pub keys: Bytes,
    /// The encoded item before the change (`OldImage`), if it existed and the view type includes it.
    pub old_image: Option<Bytes>,
    /// The encoded item after the change (`NewImage`), if it exists and the view type includes it.
    pub new_image: Option<Bytes>,
    /// The total size of the keys and images in bytes, as DynamoDB counts item sizes (`SizeBytes`).
    pub size_bytes: u64,
}

impl StreamRecord {
    /// Returns whether the record is visible to stream readers. Records of writes that left the item unchanged are
    /// hidden.
    pub fn is_visible(&self) -> bool {
        self.kind != ChangeKind::Touch
    }
}
