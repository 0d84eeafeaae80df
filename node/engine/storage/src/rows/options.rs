//! RocksDB configuration.

use super::layout::Layout;
use crate::settings::Settings;
use parking_lot::Mutex;
use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, Env, LogLevel, Options, WriteBufferManager};
use stator_environment::Family;

/// Number of closely spaced tombstones that triggers compaction of an SST file. Until they are compacted away, every
/// scan for the head of a queue has to skip the tombstones of all earlier items.
const TOMBSTONE_COMPACTION_THRESHOLD: usize = 1_024;

/// Flushes a memtable at the next write once a single scan step has skipped this many tombstones in it, so that they
/// can be compacted away. A lower value would produce tiny SST files. The option is a string because the Rust bindings
/// have no setter for it.
const FLUSH_TRIGGER: &str = "memtable_op_scan_flush_trigger=8192";

/// Upper limit for the writes of flushes and compactions, in bytes per second. RocksDB tunes the actual limit to the
/// demand, down to a twentieth of this value. That spreads bursts, but lets compactions keep up with any steady load.
const COMPACTION_RATE_MAX: i64 = 2 << 30;
/// Interval at which the rate limiter grants bytes, in microseconds. At the lowest rate, one grant is about 1 MiB.
const COMPACTION_REFILL_US: i64 = 10_000;
/// Flushes have priority over compactions, except in one of this many intervals. This is RocksDB's default.
const COMPACTION_FAIRNESS: i32 = 10;

/// RocksDB blocks every writer at its own limits, including the async tasks that apply entries. So they are far above
/// those of `pressure.rs`.
const STALL_LIMITS: &str = "max_write_buffer_number=1000;level0_slowdown_writes_trigger=10000;\
    level0_stop_writes_trigger=10000;soft_pending_compaction_bytes_limit=16T;hard_pending_compaction_bytes_limit=16T";

/// Selects the partitioner of `partitioner.cc`.
const PARTITIONER: &str = "sst_partitioner_factory=StatorChanges";
/// Change records are appended for each partition, and state rows for each partition and tag, or are overwritten. A
/// write buffer that remembers its last position for each such prefix inserts them without a search.
const CHANGES_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.8";
const STATE_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.9";

// SAFETY: this is the signature in `partitioner.cc`. The function is thread-safe.
#[allow(unsafe_code)]
unsafe extern "C" {
    safe fn stator_register_partitioner();
}

/// The block cache and write buffer budget that all column families share.
pub(crate) struct Budget {
    pub cache: Cache,
    pub write_buffers: WriteBufferManager,
    /// The cache's capacity in bytes, less the memory that was charged to it.
    capacity: Mutex<i64>,
}

impl Budget {
    pub fn new(settings: &Settings) -> Budget {
        // A hit in this cache takes no lock, unlike one in the LRU cache. With an entry size of 0, its table grows as
        // needed.
        let cache = Cache::new_hyper_clock_cache(settings.cache_bytes(), 0);
        let write_buffer_bytes = settings.write_buffer_bytes();
        // Do not stall writers when the budget is exceeded. The flushes that this triggers keep usage close to the
        // budget.
        let write_buffers =
            WriteBufferManager::new_write_buffer_manager_with_cache(write_buffer_bytes, false, cache.clone());
        Budget { cache, write_buffers, capacity: Mutex::new(i64::try_from(settings.cache_bytes()).unwrap_or(i64::MAX)) }
    }

    /// The cache evicts the excess during its next inserts.
    pub fn charge(&self, bytes: i64) {
        let mut capacity = self.capacity.lock();
        *capacity -= bytes;
        self.cache.clone().set_capacity(usize::try_from(*capacity).unwrap_or(0));
    }
}

pub(crate) fn database(budget: &Budget, settings: &Settings, env: Option<&Env>) -> Options {
    let mut options = with_env(super::damage::options_with_listener(), env);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(&budget.write_buffers);
    options.set_max_background_jobs(i32::try_from(settings.background_threads.max(2)).unwrap_or(2));
    options.set_max_open_files(i32::try_from(settings.table_files_max).unwrap_or(i32::MAX));
    // Sync SST files incrementally, so that Raft log syncs do not wait behind a burst of writes.
    options.set_bytes_per_sync(1 << 20);
    options.set_auto_tuned_ratelimiter(COMPACTION_RATE_MAX, COMPACTION_REFILL_US, COMPACTION_FAIRNESS);
    // Otherwise the last scan that uses a compacted file deletes it, on a thread that serves clients.
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_skip_stats_update_on_db_open(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(3);
    options.set_max_log_file_size(4 << 20);
    options
}

fn with_env(mut options: Options, env: Option<&Env>) -> Options {
    if let Some(env) = env {
        options.set_env(env);
    }
    options
}

const COMPRESSION: DBCompressionType = DBCompressionType::Lz4;

/// Returns the options that determine the format of a column family's SST files.
fn file_format(family: Family, is_encrypted: bool) -> BlockBasedOptions {
    let mut blocks = BlockBasedOptions::default();
    // A read that misses the cache decrypts a whole block, and 16 KiB would take a tenth of the time of a GetItem.
    blocks.set_block_size(if is_encrypted { 8 << 10 } else { 16 << 10 });
    // The change log's column family needs no Bloom filter, because it is only scanned and never looked up by key.
    if family != Family::Changes {
        blocks.set_bloom_filter(10.0, false);
    }
    blocks
}

/// Returns the options for writing a file that will be ingested. `env` is the encrypting environment, if any.
pub(crate) fn sorted_file(family: Family, env: Option<&Env>) -> Options {
    let mut options = with_env(Options::default(), env);
    options.set_block_based_table_factory(&file_format(family, env.is_some()));
    options.set_compression_type(COMPRESSION);
    options
}

pub(crate) fn family(budget: &Budget, settings: &Settings, family: Family) -> Options {
    let mut blocks = file_format(family, settings.encryption.is_on());
    blocks.set_block_cache(&budget.cache);
    // Keep index and filter blocks in the block cache, so that memory usage does not grow with the data.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    stator_register_partitioner();
    let own = match family {
        Family::Items => String::new(),
        Family::Changes => format!("{CHANGES_HINT};{PARTITIONER}"),
        Family::State => STATE_HINT.to_owned(),
    };
    let mut options = Options::default()
        .get_options_from_string(format!("{FLUSH_TRIGGER};{STALL_LIMITS};{own}"))
        .expect("RocksDB should support these options");
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(COMPRESSION);
    let layout = Layout::initial(settings);
    options.set_max_bytes_for_level_base(layout.level_base_bytes);
    // The write buffer manager decides when to flush. This limit only keeps one column family from using the whole
    // budget.
    options.set_write_buffer_size(layout.buffer_bytes());
    options.add_compact_on_deletion_collector_factory(
        2 * TOMBSTONE_COMPACTION_THRESHOLD,
        TOMBSTONE_COMPACTION_THRESHOLD,
        0.0,
    );
    if let Some(file_bytes) = settings.small_file_bytes {
        options.set_target_file_size_base(file_bytes);
        options.set_max_compaction_bytes(8 * file_bytes);
    }
    options
}
