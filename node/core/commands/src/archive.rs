//! Commands for backups: retain and read the changes of a backup chain, fix a point in time, and load a partition
//! during a restore or an import.

use crate::{ask::impl_ask, items::IndexCount};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{
    KeySpan, TableDescription,
    archive::{ChainId, PointInTime},
};
use stator_changelog::SequenceNumber;
use stator_item::{Key, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of items in one [`Fill`] command.
pub const FILL_ITEMS_MAX: usize = 1_024;
/// Maximum encoded size in bytes of the items in one [`Fill`] command. A single item may exceed it.
pub const FILL_BYTES_MAX: usize = 512 * 1024;

/// Bulk-writes items for a restore or an import, in order. The items are not validated again and consume no capacity.
///
/// Refused with `TooLargeForOne` if the resulting row writes do not fit in one Raft entry. A single item always fits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fill {
    /// Each item's key, and the item in the encoding of `stator_item::row`.
    pub items: Vec<(Key, Bytes)>,
}

/// Marks a restore or import as complete, so that later [`Fill`] commands are ignored. Otherwise a late `Fill` from a
/// node that does not know it was replaced could overwrite clients' writes.
///
/// Sent to a partition without a table description, it starts a build, which [`FinishBuild`] ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal;

/// Makes the rows visible that a restore has ingested into the partition's only replica. The global indexes then
/// backfill them. A repetition has no effect.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FinishBuild {
    /// The partition's first table description.
    #[serde(with = "stator_format::versioned")]
    pub table: Box<TableDescription>,
    /// The exact counts of the ingested items, and of the entries of each local index that has any.
    pub counts: Vec<IndexCount>,
}

impl_ask!(Fill, Done);
impl_ask!(FinishBuild, Done);
impl_ask!(Seal, Done);

/// An item as the archive stores it, independent of any table id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The item's row key from the partition key hash onward, so that the rows of all partitions share one sort order.
    pub key: Bytes,
    /// The item in the encoding of `stator_item::row`.
    pub item: Bytes,
}

/// One change to an item, as the archive stores it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemChange {
    /// The item's row key, from the partition key hash onward.
    pub key: Bytes,
    /// Time of the change, in milliseconds since the Unix epoch. All items of a transaction have the same time, so
    /// times may decrease along a log.
    pub at_ms: u64,
    /// The encoded item before the change, or `None` for an insert.
    pub old: Option<Bytes>,
    /// The encoded item after the change, or `None` for a delete.
    pub new: Option<Bytes>,
}

impl ItemChange {
    /// Returns the total size in bytes of the key and the old and new images.
    pub fn bytes(&self) -> usize {
        self.key.len() + [&self.old, &self.new].into_iter().flatten().map(Bytes::len).sum::<usize>()
    }
}

/// Reads the next page of current items for a backup's base snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadBaseSnapshot {
    /// The page starts after this [key](Row::key). Empty for the first page.
    pub after: Bytes,
    /// The size limit of the page, in stored bytes. The item that reaches the limit is included, and is the last one.
    pub bytes_max: u64,
}

/// One page of items for a backup's base snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BaseSnapshotPage {
    /// The items, in key order.
    pub rows: Vec<Row>,
    /// The last write time of each row, in milliseconds since the Unix epoch, combined with the flag
    /// [`BaseSnapshotPage::FOREIGN`].
    pub written_ms: Vec<u64>,
    /// Whether the scan reached the end of the partition.
    pub is_last: bool,
    /// The sequence number of the partition's last change record at the time of the read.
    pub read_at: SequenceNumber,
}

impl BaseSnapshotPage {
    /// Flag in `written_ms`: another region wrote the item, and it arrived in this region at an unknown later time.
    pub const FOREIGN: u64 = 1 << 63;
}

/// Reads item changes from the change log for the backup archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadChanges {
    /// The read starts after this change record.
    pub after: SequenceNumber,
    /// The size limit of the read, in stored bytes. The record that reaches the limit is included, and is the last one.
    pub bytes_max: u64,
}

/// The reply to [`ReadChanges`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Changes {
    /// The item changes, in log order. Records that change no item are omitted.
    pub changes: Vec<ItemChange>,
    /// The last change record that was read, or the request's `after` if there was none.
    pub up_to: SequenceNumber,
}

/// Reads the partition's [`ArchiveStatus`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeArchive;

/// A partition's backup progress.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// The progress of each active backup chain.
    pub chains: BTreeMap<ChainId, ChainCursor>,
    /// The time up to which changes are backed up, in milliseconds since the Unix epoch. It is just before the oldest
    /// change that no backup chain has stored yet. `None` if there is no such change.
    pub stored_ms: Option<u64>,
    /// Number of items in the partition.
    pub items: u64,
    /// Whether all global indexes have received all of the partition's changes.
    pub are_indexes_caught_up: bool,
}

/// Reads the partition's [`ArchiveLog`]. Unlike [`DescribeArchive`], a retired partition answers it too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeArchiveLog;

/// A partition's backup progress, and the end of its change log. The end is final once the partition has retired.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveLog {
    /// The partition's backup progress.
    pub status: ArchiveStatus,
    /// The partition's last change record.
    pub last_change: SequenceNumber,
    /// The time of the latest [`ArchiveBarrier`], in milliseconds since the Unix epoch.
    pub barrier_ms: u64,
    /// Whether a prepared transaction may still commit here, possibly with a time in the past.
    pub has_intents: bool,
    /// The partitions that continue the log, in token order. Empty unless the partition has retired.
    pub successors: Vec<(PartitionId, KeySpan)>,
}

impl_ask!(DescribeArchiveLog, ArchiveLog(Box<ArchiveLog>));
impl_ask!(ReadBaseSnapshot, CopyPage(BaseSnapshotPage));
impl_ask!(ReadChanges, Changes(Changes));
impl_ask!(DescribeArchive, Archive(Box<ArchiveStatus>));

/// Checksum and size of one stored file of a base snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BaseSnapshotFile {
    /// SHA-256 of the file as it is stored.
    pub sha256: [u8; 32],
    /// Size of the stored file in bytes.
    pub bytes: u64,
}

/// The progress of a backup chain's base snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BaseSnapshotProgress {
    /// The snapshot files contain the items up to this [key](Row).
    UpTo(Bytes),
    /// The snapshot is complete. No item in it is newer than the change record `read_at`.
    Done {
        /// The newest change record that the snapshot may reflect.
        read_at: SequenceNumber,
    },
}

/// The part of the change log that a backup chain has stored in its segment files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogProgress {
    /// The last change record that is stored.
    pub up_to: SequenceNumber,
    /// The resolved timestamp, in milliseconds since the Unix epoch: all changes at or before it are stored.
    pub resolved_ms: u64,
    /// Time of the latest stored change, in milliseconds since the Unix epoch. A restore from the files alone can
    /// include this change only after `resolved_ms` has reached this time.
    pub latest_ms: u64,
    /// Number of stored segment files.
    pub segments: u64,
    /// Approximate size of the stored changes that have not expired, in bytes before compression.
    pub bytes: u64,
}

/// The progress of one backup chain in this partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChainCursor {
    /// The sequence number after which the backup chain starts to record the partition's changes.
    pub after: SequenceNumber,
    /// How much of the change log this backup chain has stored.
    pub log: LogProgress,
    /// The base snapshot's files, in key order.
    pub files: Vec<BaseSnapshotFile>,
    /// The progress of the base snapshot.
    pub base_snapshot: BaseSnapshotProgress,
}

impl ChainCursor {
    /// Returns the sequence number up to which every restore must replay the change log to make the base snapshot
    /// consistent. Returns `None` until the snapshot and that much of the log are stored.
    pub fn snapshot_consistent_at(&self) -> Option<SequenceNumber> {
        match self.base_snapshot {
            BaseSnapshotProgress::Done { read_at } if read_at <= self.log.up_to => Some(read_at),
            BaseSnapshotProgress::Done { .. } | BaseSnapshotProgress::UpTo(_) => None,
        }
    }
}

/// Sets the backup chains for which the partition retains its changes. A delayed command changes nothing, because chain
/// ids only increase and a chain is never started twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetainChains {
    /// The highest backup chain id assigned so far. The command does not affect chains with higher ids.
    pub last: ChainId,
    /// The backup chains that stay active. The command ends every other chain whose id is at most `last`.
    pub chains: BTreeSet<ChainId>,
}

/// Fixes a backup's point in time: every later write gets a timestamp after `at_ms`. The backup chains then store all
/// changes up to that time. The reply contains `at_ms` or the partition's latest timestamp, whichever is later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveBarrier {
    /// The backup's point in time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Saves a backup chain's progress. The command has no effect unless it continues from the saved progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MoveChain {
    /// Advances the backup chain's base snapshot.
    BaseSnapshot {
        /// The backup chain to advance.
        chain: ChainId,
        /// The number of snapshot files that the backup chain must have before this command.
        files: usize,
        /// The snapshot file to append, if one was written.
        file: Option<BaseSnapshotFile>,
        /// The new progress of the snapshot.
        to: BaseSnapshotProgress,
    },
    /// Advances the backup chain's position in the change log.
    Log {
        /// The backup chain to advance.
        chain: ChainId,
        /// The progress that the backup chain must have before this command.
        from: LogProgress,
        /// The new progress.
        to: LogProgress,
    },
    /// Drops the backup chain's cursor from a retired partition, because the chain has its whole log or has ended.
    End {
        /// The backup chain that needs nothing more from the partition.
        chain: ChainId,
    },
}

impl_ask!(RetainChains, Done);
impl_ask!(ArchiveBarrier, Barrier(PointInTime));
impl_ask!(MoveChain, Done);
