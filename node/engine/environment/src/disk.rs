//! Storage interfaces: the key-value rows of a node, and the log shared by all its Raft groups.
//!
//! As in RocksDB, calls block until the page cache or the disk responds. Cached data takes microseconds.

use crate::{Files, Reservation, RowFiles, Space};
use bytes::Bytes;
use stator_item::ReplicaId;
use std::{ops::ControlFlow, sync::Arc, time::Duration};

/// The [`Rows::write_delay`] while no write should be made until a flush or a compaction has finished.
pub const WRITES_STOPPED: Duration = Duration::MAX;

/// A storage error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiskError {
    /// Stored data is corrupt. The node must stop, and its replicas must be replaced.
    #[error("the data is damaged: {0}")]
    Damaged(String),
    /// A read needed a file of rows that fails its checksum. Only that read fails, and the node repairs the file.
    #[error("a file of rows is damaged: {0}")]
    DamagedFile(String),
    /// The operating system failed a read, write or sync. After a failed sync, the node must stop.
    #[error("failed to {action}: {reason}")]
    Failed { action: &'static str, reason: String },
    /// The disk is full. Separate from `Failed` because an operator can fix it by freeing space.
    #[error("no space is left on the disk while trying to {action}")]
    Full { action: &'static str },
    /// A memory-only read needed a row that is only on disk. This does not indicate a fault.
    #[error("a memory-only read needs a row that is only on disk")]
    NotInMemory,
}

/// A column family: a separate, ordered key space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Family {
    /// Items and local secondary index entries, keyed by row key.
    Items,
    /// Change records, keyed by partition and sequence number.
    Changes,
    /// Partition metadata: the applied index, the partition's description, counters, IDs and cursors.
    State,
}

/// The keys from `start` (inclusive) to `end` (exclusive). If `end` is `None`, the range has no upper bound.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// Returns the keys that are in both ranges, or `None` if there are none.
    pub fn intersection(&self, other: &KeyRange) -> Option<KeyRange> {
        let (start, end) = ((&self.start).max(&other.start), self.end.iter().chain(&other.end).min());
        end.is_none_or(|end| start < end).then(|| KeyRange { start: start.clone(), end: end.cloned() })
    }
}

/// The order in which a scan visits keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Forward,
    Backward,
}

/// The slowest storage tier that a read may access. Async tasks first read from memory only and fall back to the disk
/// through [`blocking`](crate::Environment::blocking), so that an uncached row does not stall the other tasks on the
/// thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MaxReadTier {
    /// Reads from memory only, and fails with [`DiskError::NotInMemory`] instead of waiting for the disk or
    /// skipping many deleted rows.
    Memory,
    Disk,
}

/// One operation in a [`WriteBatch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    Put { family: Family, key: Bytes, value: Bytes },
    Delete { family: Family, key: Bytes },
    DeleteRange { family: Family, range: KeyRange },
}

/// A list of writes that are applied atomically and in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteBatch {
    pub writes: Vec<Write>,
}

impl WriteBatch {
    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.writes.push(Write::Put { family, key: key.into(), value: value.into() });
    }

    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        self.writes.push(Write::Delete { family, key: key.into() });
    }

    pub fn delete_range(&mut self, family: Family, range: KeyRange) {
        self.writes.push(Write::DeleteRange { family, range });
    }
}

/// Callback that receives the key and value of each scanned row. Returning `Break` ends the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// A consistent point-in-time snapshot of the rows.
pub trait RowsView: Send + Sync {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    /// Calls `visit` for each row in `range`, in ascending or descending key order.
    fn scan(&self, family: Family, range: &KeyRange, direction: Direction, visit: Visit<'_>) -> Result<(), DiskError>;

    /// Scans in ascending key order without filling the cache, so that a bulk read does not evict the clients' rows.
    fn scan_uncached(&self, family: Family, range: &KeyRange, visit: Visit<'_>) -> Result<(), DiskError> {
        self.scan(family, range, Direction::Forward, visit)
    }
}

/// A node's key-value store. A batch is atomic and is visible once `write` returns. It is durable once a flush that
/// started after the write has finished. Batches become durable in write order, so a crash preserves a prefix of them.
/// Ingested files are not part of that order: see [`SortedFiles::ingest`].
pub trait Rows: Send + Sync + 'static {
    fn get_within(&self, tier: MaxReadTier, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.get_within(MaxReadTier::Disk, family, key)
    }

    /// Returns the durable value of a row, which is the value that would survive a crash right now.
    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError>;

    /// Returns a snapshot of the current rows. `tier` selects whether its reads may access the disk or only memory.
    /// Snapshots are cheap, but release them quickly, because they keep old row versions alive.
    fn view_within(&self, tier: MaxReadTier) -> Result<Arc<dyn RowsView>, DiskError>;

    fn view(&self) -> Result<Arc<dyn RowsView>, DiskError> {
        self.view_within(MaxReadTier::Disk)
    }

    /// Never waits for flushes or compactions, even if they are behind: see [`write_delay`](Rows::write_delay).
    fn write(&self, batch: WriteBatch) -> Result<(), DiskError>;

    /// Returns how long a steady source of writes must wait before its next one, so that flushes and compactions keep
    /// up. After [`WRITES_STOPPED`] it must ask again. Cheap enough to call for each write.
    fn write_delay(&self) -> Duration;

    /// Makes all previous writes durable. Blocks for milliseconds to seconds, so do not call it on an async runtime
    /// thread.
    fn flush(&self) -> Result<(), DiskError>;

    /// Starts an empty set of sorted files for `family`, to load many rows without passing them through the write
    /// buffers. Use one set for each contiguous key range, because a file that spans other rows must be compacted with
    /// them.
    fn create_files(&self, family: Family) -> Result<Box<dyn SortedFiles>, DiskError>;

    /// Frees the disk space of the deleted rows in `range` now instead of eventually, unless an old view still needs
    /// them. Changes no row. Blocks for as long as it takes to read the range.
    fn compact(&self, family: Family, range: &KeyRange) -> Result<(), DiskError>;

    /// Returns the approximate size on disk of the rows in `range`, in bytes. Unflushed rows are not counted.
    fn size(&self, family: Family, range: &KeyRange) -> u64;

    /// Takes `bytes` from the block cache, for data that the caller derives from the rows and keeps in memory. A
    /// negative number gives them back. Does nothing in a store without a cache.
    fn charge_memory(&self, _bytes: i64) {}

    /// Returns whether free disk space has fallen below the reserve needed for flushes, compactions and deletes. May
    /// block, so do not call it on an async runtime thread.
    fn is_nearly_full(&self) -> bool {
        self.space().measure().is_some_and(|space| space.free_bytes < space.reserve_bytes)
    }

    fn space(&self) -> &Arc<Space>;

    fn files(&self) -> &dyn RowFiles;
}

/// Rows in ascending key order, written to files that are invisible until they are ingested. Dropping the set deletes
/// its files, and so does a restart. All calls block on the disk. After an error, the set must be dropped.
///
/// The files are not rate limited: the caller pays for them with [`throttle`](crate::Environment::throttle).
pub trait SortedFiles: Send {
    /// Charges the files to `reservation`. Otherwise their space is [reserved as written](Space::reserve_as_written).
    fn use_reservation(&mut self, reservation: Arc<Reservation>);

    /// Appends a row.
    ///
    /// # Errors
    /// [`DiskError::Full`] if the files do not fit above the reserve. The store stays usable.
    /// [`DiskError::Failed`] if `key` is not greater than the previous key.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), DiskError>;

    /// Adds the rows to the store, where they replace rows with the same keys. Views that were taken earlier do not see
    /// them. May wait seconds for compactions, once for every 64 MiB.
    ///
    /// The rows are durable when this returns, **even if earlier batches are not**, and after an error or a crash
    /// only some of them may be there. So first flush a marker that says so, and the deletion of the range's old rows.
    ///
    /// # Errors
    /// [`DiskError::Full`], as for `put`.
    fn ingest(self: Box<Self>) -> Result<(), DiskError>;
}

/// Callback that is invoked once, when a Raft log write has become durable or has failed. It runs on the log's writer
/// thread and must not block.
pub type DoneCallback = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// A summary of one replica's Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaLogState {
    /// The most recently saved vote, as opaque bytes.
    pub vote: Option<Bytes>,
    /// The index up to which entries have been purged, and the opaque marker that was passed to [`RaftLog::purge`].
    pub purged: Option<(u64, Bytes)>,
    /// Index of the last stored entry, or `None` if there are no entries.
    pub last: Option<u64>,
}

/// The log shared by all Raft replicas of a node. It stores entries and votes, and makes all pending writes durable
/// with a single fsync (group commit).
///
/// Calls for the same replica must be made in order, one at a time. A crash preserves a prefix of the calls of all
/// replicas. That prefix includes every call whose `done` callback reported success, and possibly later calls.
pub trait RaftLog: Send + Sync + 'static {
    /// Returns the replicas that have a vote, entries or a purge marker in the log.
    fn replicas(&self) -> Vec<ReplicaId>;

    fn state(&self, replica: ReplicaId) -> ReplicaLogState;

    /// Appends `(index, bytes)` entries, which must follow the replica's last entry without a gap. If it has no
    /// entries, they may start at any index above the purged index. The entries are readable when this returns, and
    /// `done` is called when they are durable. Never blocks on the disk.
    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback);

    /// Like [`append`](RaftLog::append), but the write may wait for the next call of
    /// [`start_sync`](RaftLog::start_sync), so that the appends of several replicas share one sync.
    fn append_deferred(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        self.append(replica, entries, done);
    }

    /// Starts writing the deferred appends. Never blocks on the disk.
    fn start_sync(&self) {}

    fn save_vote(&self, replica: ReplicaId, vote: Bytes, done: DoneCallback);

    /// Removes the entries above `index`. The truncation is ordered with appends, and is durable once the next append
    /// is.
    fn truncate_after(&self, replica: ReplicaId, index: u64);

    /// Discards the entries up to and including `index`, and stores the opaque marker `mark` in their place. Never
    /// waits for the disk. After a snapshot is installed, `index` may be above the last entry. The log then restarts
    /// after `index`.
    fn purge(&self, replica: ReplicaId, index: u64, mark: Bytes);

    /// Returns the consecutive entries in `start..end`, stopping at the first missing index. The result is limited to
    /// `bytes_max` bytes, except that the first entry is returned even if it is larger.
    fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, DiskError>;

    /// Returns whether the entries from `index` on are in memory, so that reading them does not block.
    fn is_cached(&self, _replica: ReplicaId, _index: u64) -> bool {
        true
    }

    /// Deletes all of a replica's state from the log, including its vote.
    fn remove(&self, replica: ReplicaId, done: DoneCallback);

    /// Returns the size of the log on disk in bytes, for all replicas together.
    fn size(&self) -> u64;

    /// Returns the log's segments, unless it is in memory. The log deletes a damaged segment by itself, as soon as its
    /// unreadable entries have been purged.
    fn files(&self) -> Option<&dyn Files> {
        None
    }
}
