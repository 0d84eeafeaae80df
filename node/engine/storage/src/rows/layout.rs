//! Adapts the write buffer and level sizes of the items to the amount of data. See `docs/design/storage.md`.

use super::{Database, error::rocksdb_error};
use crate::settings::Settings;
use stator_environment::{DiskError, Family, FreeSpace};
use std::sync::atomic::Ordering;

const MIB: u64 = 1 << 20;
/// RocksDB's default size of the base level, into which level 0 is compacted.
const LEVEL_BASE_BYTES_MIN: u64 = 256 * MIB;
/// A compaction of level 0 rewrites the whole base level at once, so this also bounds its duration and temporary space.
const LEVEL_BASE_BYTES_MAX: u64 = 896 * MIB;
/// The size changes in steps, because RocksDB writes and syncs its options file after each change.
const LEVEL_BASE_STEP_BYTES: u64 = 128 * MIB;
/// The base level gets at most this fraction of the files' size, because its rows hide old versions that take space.
const TABLE_BYTES_DIVISOR: u64 = 5;
/// The base level gets at most this fraction of the free space above the reserve. So it is back at its minimum, for
/// which the reserve is sized, before the disk is nearly full.
const SPARE_BYTES_DIVISOR: u64 = 8;
/// A large layout skips all but one of this many periodic flushes, because small files in level 0 would each cause a
/// share of a rewrite of the large base level.
const LARGE_FLUSH_PERIOD: u64 = 10;

/// The sizes of the items' column family that change while the database is open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Layout {
    pub level_base_bytes: u64,
    /// Size of one write buffer.
    buffer_bytes: u64,
}

impl Layout {
    /// Returns the layout with which the database is opened.
    pub fn initial(settings: &Settings) -> Layout {
        let buffer_bytes = settings.write_buffer_bytes() as u64 / 2;
        match settings.small_file_bytes {
            // The size of the base level is also a threshold: deleting a key range of this size is enough to trigger a
            // compaction.
            Some(file_bytes) => Layout { level_base_bytes: 4 * file_bytes, buffer_bytes: buffer_bytes.min(file_bytes) },
            None => Layout { level_base_bytes: LEVEL_BASE_BYTES_MIN, buffer_bytes },
        }
    }

    /// Returns the layout for `table_bytes` of SST files, on a disk with `spare_bytes` free above the reserve.
    pub fn for_size(settings: &Settings, table_bytes: u64, spare_bytes: u64) -> Layout {
        let initial = Layout::initial(settings);
        let limit = (table_bytes / TABLE_BYTES_DIVISOR).min(spare_bytes / SPARE_BYTES_DIVISOR);
        let level_base_bytes = (limit - limit % LEVEL_BASE_STEP_BYTES).min(LEVEL_BASE_BYTES_MAX);
        // Data that fits in memory keeps the initial layout, in which scans skip fewer old versions.
        if table_bytes <= settings.memory_bytes
            || level_base_bytes <= LEVEL_BASE_BYTES_MIN
            || settings.small_file_bytes.is_some()
        {
            return initial;
        }
        // The five files that start a compaction of level 0 should be nearly as large as the base level.
        let buffer_bytes = (level_base_bytes / 6).min(settings.memory_bytes / 3).max(initial.buffer_bytes);
        Layout { level_base_bytes, buffer_bytes }
    }

    pub fn buffer_bytes(self) -> usize {
        usize::try_from(self.buffer_bytes).unwrap_or(usize::MAX)
    }

    fn is_large(self) -> bool {
        self.level_base_bytes > LEVEL_BASE_BYTES_MIN
    }

    /// Returns the number of write buffers that may wait for a slow disk. They must fit in the memory budget.
    pub fn waiting_buffers_max(self, settings: &Settings) -> u64 {
        (settings.memory_bytes / self.buffer_bytes).clamp(3, 4)
    }

    /// Returns the names and values of RocksDB's options.
    fn options(self) -> [(&'static str, String); 5] {
        // In a large table, most reads are for keys that are not in the write buffer. A filter saves them its search.
        let (level_0_files, filter_ratio) = if self.is_large() { ("5", "0.01") } else { ("4", "0") };
        [
            ("max_bytes_for_level_base", self.level_base_bytes.to_string()),
            ("write_buffer_size", self.buffer_bytes.to_string()),
            ("level0_file_num_compaction_trigger", level_0_files.to_owned()),
            ("memtable_whole_key_filtering", self.is_large().to_string()),
            ("memtable_prefix_bloom_size_ratio", filter_ratio.to_owned()),
        ]
    }
}

impl Database {
    /// Changes the layout if the size of the items or the free space calls for it. A failure is only logged, because
    /// every layout is correct, and the next call tries again.
    pub(super) fn adapt_layout(&self) {
        let adapt = || {
            let size = self.db.property_int_value_cf(self.family(Family::Items)?, "rocksdb.live-sst-files-size");
            let table_bytes = size.map_err(|error| rocksdb_error("read the size of the items", &error))?.unwrap_or(0);
            let spare = self.space.measure().map_or(u64::MAX, FreeSpace::spare_bytes);
            self.set_layout(Layout::for_size(&self.settings, table_bytes, spare))
        };
        if let Err(error) = adapt() {
            tracing::warn!(%error, "failed to adapt RocksDB's level sizes to the data; the node will retry");
        }
    }

    pub(super) fn set_layout(&self, layout: Layout) -> Result<(), DiskError> {
        if *self.layout.lock() == layout {
            return Ok(());
        }
        let options = layout.options();
        let options: Vec<(&str, &str)> = options.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let changed = self.db.set_options_cf(self.family(Family::Items)?, &options);
        changed.map_err(|error| rocksdb_error("change RocksDB's options", &error))?;
        self.budget.write_buffers.set_buffer_size(layout.buffer_bytes().saturating_mul(2));
        *self.layout.lock() = layout;
        tracing::debug!(?layout, "changed RocksDB's write buffer and level sizes");
        Ok(())
    }

    /// Runs a periodic flush, unless the layout skips it.
    pub(super) fn flush_if_due(&self) -> Result<(), DiskError> {
        let count = self.periodic_flushes.fetch_add(1, Ordering::Relaxed) + 1;
        let period = if self.layout.lock().is_large() { LARGE_FLUSH_PERIOD } else { 1 };
        if count.is_multiple_of(period) { self.flush() } else { Ok(()) }
    }
}
