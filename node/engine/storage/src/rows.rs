//! Rows stored in RocksDB, with its write-ahead log disabled. The Raft log serves as the redo log, and the applied
//! index is stored as an ordinary row.
//!
//! Flushes are atomic across all column families, so a crash preserves a prefix of the write batches. Block checksums
//! are verified on every read from disk, and a mismatch is reported as `DamagedFile`.

mod damage;
mod error;
mod ffi;
mod files;
mod layout;
mod metrics;
mod options;
mod pressure;
mod rewrite;

#[cfg(test)]
mod tests;

use crate::settings::{Settings, free_and_reserve_bytes};
use bytes::Bytes;
use damage::Damage;
use error::rocksdb_error;
use files::RocksFiles;
use layout::Layout;
use metrics::RowsCollector;
use options::Budget;
use parking_lot::Mutex;
use pressure::Pressure;
use prometheus_client::registry::Registry;
use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, CompactOptions, DB, Env, FlushOptions, Options, Range, ReadOptions,
    ReadTier, Snapshot, WriteOptions,
};
use stator_environment::{
    Direction, DiskError, Family, FreeSpace, KeyRange, MaxReadTier, RowFiles, Rows, RowsView, SortedFiles, Space,
    WriteBatch,
    disk::{Visit, Write},
};
use std::{
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub(crate) const FAMILIES: [Family; 3] = [Family::Items, Family::Changes, Family::State];

/// The upper bound used for ranges without an end. No real key starts with these bytes, because every key starts with a
/// sequentially assigned ID or a short name.
const LAST_KEY: [u8; 32] = [0xff; 32];

/// Size of an ingested file, unless the disk is small. It equals RocksDB's default for the files that it writes itself.
const FILE_BYTES: u64 = 64 << 20;

/// The bytes that a write batch needs beside each key and value, with a share of its header.
const WRITE_OVERHEAD_BYTES: usize = 20;

/// A view that is older than this prevents the compaction of a deleted range, which would only rewrite the rows.
const VIEW_AGE_MAX: Duration = Duration::from_secs(2);

/// An implementation of [`Rows`] backed by RocksDB.
pub struct RocksRows {
    database: Arc<Database>,
}

struct Database {
    db: DB,
    budget: Budget,
    settings: Settings,
    layout: Mutex<Layout>,
    /// The encrypting environment. With encryption off, RocksDB uses its default environment.
    env: Option<Env>,
    file_keys: Mutex<rewrite::FileKeys>,
    /// The options of each column family's sorted files, created on first use.
    file_options: [OnceLock<Arc<Options>>; 3],
    durable: ReadOptions,
    in_memory: ReadOptions,
    unlogged: WriteOptions,
    /// The size at which a sorted file is closed, in bytes.
    file_bytes: u64,
    /// The number in the name of the next sorted file.
    next_file: AtomicU64,
    /// The number of calls of `flush` so far.
    flushes_requested: AtomicU64,
    /// The number of those calls whose writes are durable. The lock is held during a flush.
    flushes_served: Mutex<u64>,
    /// The number of periodic flushes so far, including the skipped ones.
    periodic_flushes: AtomicU64,
    space: Arc<Space>,
    pressure: Pressure,
    damage: Damage,
}

/// RocksDB's memory usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowsMemory {
    /// Size of the block cache, including the write buffers.
    pub cache_bytes: u64,
    /// Size of the write buffers (memtables), which hold unflushed rows.
    pub write_buffer_bytes: u64,
}

impl RocksRows {
    /// Opens the database in `directory`, or creates a new one. Dropping the last handle or view flushes it.
    pub fn open(directory: &Path, settings: &Settings) -> Result<RocksRows, DiskError> {
        let budget = Budget::new(settings);
        let families = FAMILIES.map(|family| (name(family), options::family(&budget, settings, family)));
        rewrite::remove_outdated_metadata(directory, &settings.encryption)?;
        let env = ffi::encrypted_env(&settings.encryption);
        let db = DB::open_cf_with_opts(&options::database(&budget, settings, env.as_ref()), directory, families);
        let db = db.map_err(|error| rocksdb_error("open the RocksDB database", &error))?;
        files::remove_leftovers(directory)?;
        let mut durable = ReadOptions::default();
        durable.set_read_tier(ReadTier::Persisted);
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        let (path, reserve_bytes) = (directory.to_owned(), settings.reserve_bytes);
        let space = Space::new(move || {
            let (free_bytes, reserve_bytes) = free_and_reserve_bytes(&path, reserve_bytes)?;
            Some(FreeSpace { free_bytes, reserve_bytes })
        });
        let database = Database {
            db,
            budget,
            settings: settings.clone(),
            layout: Mutex::new(Layout::initial(settings)),
            env,
            file_keys: Mutex::default(),
            file_options: Default::default(),
            durable,
            in_memory: read_options(MaxReadTier::Memory),
            unlogged,
            file_bytes: settings.small_file_bytes.unwrap_or(FILE_BYTES),
            next_file: AtomicU64::new(0),
            flushes_requested: AtomicU64::new(0),
            flushes_served: Mutex::new(0),
            periodic_flushes: AtomicU64::new(0),
            space,
            pressure: Pressure::default(),
            damage: Damage::default(),
        };
        database.adapt_layout();
        Ok(RocksRows { database: Arc::new(database) })
    }

    /// Adapts the write buffer and level sizes to the data, and flushes the rows. If the data is large, only every
    /// tenth call flushes. Call it periodically from one task. Blocks like [`Rows::flush`].
    pub fn maintain(&self) -> Result<(), DiskError> {
        self.database.adapt_layout();
        self.database.flush_if_due()
    }

    /// Returns the current memory usage.
    pub fn memory(&self) -> RowsMemory {
        let budget = &self.database.budget;
        RowsMemory {
            cache_bytes: budget.cache.get_usage() as u64,
            write_buffer_bytes: budget.write_buffers.get_usage() as u64,
        }
    }

    /// Registers RocksDB's metrics, which are exported for as long as the database is open.
    pub fn register(&self, registry: &mut Registry) {
        let stats: Arc<dyn RowsStats> = Arc::clone(&self.database) as Arc<dyn RowsStats>;
        let registry = registry.sub_registry_with_prefix("stator_storage");
        registry.register_collector(Box::new(RowsCollector(Arc::downgrade(&stats))));
    }
}

impl Database {
    fn family(&self, family: Family) -> Result<&ColumnFamily, DiskError> {
        let handle = self.db.cf_handle(name(family));
        handle.ok_or_else(|| DiskError::Damaged(format!("the RocksDB column family {} is missing", name(family))))
    }

    fn get(&self, family: Family, key: &[u8], options: Option<&ReadOptions>) -> Result<Option<Bytes>, DiskError> {
        let handle = self.family(family)?;
        let found = match options {
            Some(options) => self.db.get_pinned_cf_opt(handle, key, options),
            None => self.db.get_pinned_cf(handle, key),
        };
        let found = found.map_err(|error| self.failed_read("read a row", &error, Some((family, key, key))))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Flushes all column families. Callers that wait at the same time share one flush, because each flush closes a
    /// write buffer, and writes stop while three or four closed buffers are waiting.
    fn flush(&self) -> Result<(), DiskError> {
        let request = self.flushes_requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut served = self.flushes_served.lock();
        if *served >= request {
            return Ok(());
        }
        FAMILIES.into_iter().try_for_each(|family| self.wait_for_level_0(family, pressure::LEVEL_0_FILES.start - 1))?;
        let requested = self.flushes_requested.load(Ordering::SeqCst);
        let families = FAMILIES.into_iter().map(|family| self.family(family)).collect::<Result<Vec<_>, _>>()?;
        let flushed = self.db.flush_cfs_opt(&families, &FlushOptions::default());
        flushed.map_err(|error| rocksdb_error("flush the rows", &error))?;
        *served = requested;
        Ok(())
    }

    fn write(&self, batch: rocksdb::WriteBatch) -> Result<(), DiskError> {
        let bytes = batch.size_in_bytes() as u64;
        self.db.write_opt(batch, &self.unlogged).map_err(|error| rocksdb_error("write rows", &error))?;
        self.record_write(bytes);
        Ok(())
    }

    fn level_0_files(&self, family: Family) -> Result<u64, DiskError> {
        let count = self.db.property_int_value_cf(self.family(family)?, "rocksdb.num-files-at-level0");
        Ok(count.map_err(|error| rocksdb_error("count the files of level 0", &error))?.unwrap_or(0))
    }

    fn has_old_view(&self) -> bool {
        // The property is a Unix time in seconds, or 0 without views.
        let taken_s = self.db.property_int_value("rocksdb.oldest-snapshot-time").ok().flatten().unwrap_or(0);
        taken_s > 0 && UNIX_EPOCH + Duration::from_secs(taken_s) + VIEW_AGE_MAX < SystemTime::now()
    }
}

impl Rows for RocksRows {
    fn get_within(&self, tier: MaxReadTier, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let options = (tier == MaxReadTier::Memory).then_some(&self.database.in_memory);
        self.database.get(family, key, options)
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.database.get(family, key, Some(&self.database.durable))
    }

    fn view_within(&self, tier: MaxReadTier) -> Result<Arc<dyn RowsView>, DiskError> {
        Ok(Arc::new(RocksView::new(Arc::clone(&self.database), tier)))
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DiskError> {
        let database = &*self.database;
        let bytes = |write: &Write| match write {
            Write::Put { key, value, .. } => key.len() + value.len(),
            Write::Delete { key, .. } => key.len(),
            Write::DeleteRange { range, .. } => 2 * range.start.len(),
        };
        let capacity = batch.writes.iter().map(|write| bytes(write) + WRITE_OVERHEAD_BYTES).sum();
        let mut changes = rocksdb::WriteBatch::with_capacity_bytes(capacity);
        for write in &batch.writes {
            match write {
                Write::Put { family, key, value } => {
                    debug_assert!(!key.starts_with(&LAST_KEY), "keys must sort before LAST_KEY");
                    changes.put_cf(database.family(*family)?, key, value);
                }
                Write::Delete { family, key } => changes.delete_cf(database.family(*family)?, key),
                Write::DeleteRange { family, range } if !is_empty(range) => {
                    changes.delete_range_cf(database.family(*family)?, &range.start[..], end(range));
                }
                Write::DeleteRange { .. } => {}
            }
        }
        let _writing = database.damage.writes.read();
        database.write(changes)
    }

    fn write_delay(&self) -> Duration {
        self.database.write_delay()
    }

    fn charge_memory(&self, bytes: i64) {
        self.database.budget.charge(bytes);
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.database.flush()
    }

    fn create_files(&self, family: Family) -> Result<Box<dyn SortedFiles>, DiskError> {
        Ok(Box::new(RocksFiles::new(Arc::clone(&self.database), family)))
    }

    fn compact(&self, family: Family, range: &KeyRange) -> Result<(), DiskError> {
        if is_empty(range) || self.database.has_old_view() {
            return Ok(());
        }
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // The range tombstone may already be in the last level, beside the rows that a view kept alive.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let handle = self.database.family(family)?;
        self.database.db.compact_range_cf_opt(handle, Some(&range.start), Some(end(range)), &options);
        Ok(())
    }

    fn space(&self) -> &Arc<Space> {
        &self.database.space
    }

    fn files(&self) -> &dyn RowFiles {
        &*self.database
    }

    fn size(&self, family: Family, range: &KeyRange) -> u64 {
        let Ok(handle) = self.database.family(family) else { return 0 };
        if is_empty(range) {
            return 0;
        }
        let sizes = self.database.db.get_approximate_sizes_cf(handle, &[Range::new(&range.start, end(range))]);
        sizes.into_iter().sum()
    }
}

/// A point-in-time view of the rows, backed by a RocksDB snapshot.
struct RocksView {
    tier: MaxReadTier,
    /// The number of damaged files that had been removed when the view was taken.
    removals: u64,
    /// Read options that refer to `snapshot`. Declared first so that they are dropped before the snapshot is released.
    options: ReadOptions,
    /// Must be released before `database` is dropped. Fields are dropped in declaration order.
    snapshot: Snapshot<'static>,
    database: Arc<Database>,
}

/// The most deleted or overwritten rows that one step of a scan in memory skips. More would delay the other tasks of
/// its thread.
const SKIPPED_IN_MEMORY_MAX: u64 = 1_024;

fn read_options(tier: MaxReadTier) -> ReadOptions {
    let mut options = ReadOptions::default();
    if tier == MaxReadTier::Memory {
        options.set_read_tier(ReadTier::BlockCache);
        options.set_max_skippable_internal_keys(SKIPPED_IN_MEMORY_MAX);
    }
    options
}

impl RocksView {
    fn new(database: Arc<Database>, tier: MaxReadTier) -> RocksView {
        let (removals, borrowed): (u64, *const DB) = (database.damage.removals(), &database.db);
        // SAFETY: the snapshot borrows the `DB` only for the lifetime of the view. The view holds the `Arc`, whose
        // contents are not moved, mutably borrowed or dropped before the view's last field is dropped. The borrow
        // cannot escape, because `snapshot` is private and no reference to it is handed out.
        #[allow(unsafe_code)]
        let snapshot: Snapshot<'static> = unsafe { &*borrowed }.snapshot();
        let mut options = read_options(tier);
        options.set_snapshot(&snapshot);
        RocksView { tier, removals, options, snapshot, database }
    }
}

impl RowsView for RocksView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let found = self.database.get(family, key, Some(&self.options))?;
        self.database.damage.check_view(self.removals).map(|()| found)
    }

    fn scan(&self, family: Family, range: &KeyRange, direction: Direction, visit: Visit<'_>) -> Result<(), DiskError> {
        self.scan_with(read_options(self.tier), family, range, direction, visit)
    }

    fn scan_uncached(&self, family: Family, range: &KeyRange, visit: Visit<'_>) -> Result<(), DiskError> {
        let mut options = read_options(self.tier);
        options.fill_cache(false);
        self.scan_with(options, family, range, Direction::Forward, visit)
    }
}

impl RocksView {
    fn scan_with(
        &self,
        mut options: ReadOptions,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), DiskError> {
        if is_empty(range) {
            return Ok(());
        }
        options.set_snapshot(&self.snapshot);
        options.set_iterate_lower_bound(&range.start[..]);
        if let Some(end) = &range.end {
            options.set_iterate_upper_bound(&end[..]);
        }
        let mut rows = self.database.db.raw_iterator_cf_opt(self.database.family(family)?, options);
        // An iterator keeps its files, so later removals do not affect it.
        self.database.damage.check_view(self.removals)?;
        match direction {
            Direction::Forward => rows.seek_to_first(),
            Direction::Backward => rows.seek_to_last(),
        }
        while let Some((key, value)) = rows.item() {
            if visit(key, value).is_break() {
                return Ok(());
            }
            match direction {
                Direction::Forward => rows.next(),
                Direction::Backward => rows.prev(),
            }
        }
        let keys = Some((family, &range.start[..], end(range)));
        rows.status().map_err(|error| self.database.failed_read("scan rows", &error, keys))
    }
}

/// The name, help text and current value of each RocksDB gauge.
pub(crate) type Stats = Vec<(&'static str, &'static str, u64)>;

pub(crate) trait RowsStats: Send + Sync {
    fn stats(&self) -> Stats;
}

impl RowsStats for Database {
    fn stats(&self) -> Stats {
        let rate = self.write_rate_max();
        let sum = |name: &str| {
            let families = FAMILIES.iter().filter_map(|family| self.db.cf_handle(crate::rows::name(*family)));
            families.filter_map(|handle| self.db.property_int_value_cf(handle, name).ok().flatten()).sum()
        };
        vec![
            ("rows_cache_bytes", "Block cache usage, including write buffers", self.budget.cache.get_usage() as u64),
            (
                "rows_write_buffer_bytes",
                "Size of unflushed write buffers",
                self.budget.write_buffers.get_usage() as u64,
            ),
            ("rows_table_bytes", "Total size of RocksDB's SST files", sum("rocksdb.live-sst-files-size")),
            (
                "rows_compaction_pending_bytes",
                "Estimated bytes that pending RocksDB compactions must rewrite",
                sum("rocksdb.estimate-pending-compaction-bytes"),
            ),
            (
                "rows_level_0_files",
                "Most SST files in level 0 of any column family. Writes slow down at 20",
                FAMILIES.into_iter().filter_map(|family| self.level_0_files(family).ok()).max().unwrap_or(0),
            ),
            (
                "rows_level_base_bytes",
                "Target size of the items' base level, which grows with the data",
                self.layout.lock().level_base_bytes,
            ),
            (
                "rows_stalled",
                "1 while writes wait for a flush or a compaction, otherwise 0",
                u64::from(rate == Some(0)),
            ),
            (
                "rows_delayed_bytes_per_second",
                "Rate to which writes are slowed down because compactions are behind, or 0 if they are not",
                rate.unwrap_or(0),
            ),
            ("reserved_bytes", "Disk space that background work has reserved", self.space.reserved_bytes()),
        ]
    }
}

fn name(family: Family) -> &'static str {
    match family {
        Family::Items => "items",
        Family::Changes => "changes",
        Family::State => "state",
    }
}

fn is_empty(range: &KeyRange) -> bool {
    range.end.as_ref().is_some_and(|end| *end <= range.start)
}

fn end(range: &KeyRange) -> &[u8] {
    range.end.as_ref().map_or(&LAST_KEY, |end| &end[..])
}
