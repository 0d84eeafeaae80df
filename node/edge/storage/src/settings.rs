//! What an operator may choose about storage, and how the memory is shared out.

use std::path::Path;

/// When an append is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// When the disk has it (fdatasync).
    #[default]
    Strict,
    /// When the operating system has it: a crash of the machine may lose acknowledged writes. Votes are synced all the
    /// same, or a node could vote twice.
    Relaxed,
}

/// Settings of a node's storage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The storage's share of the node's memory, in bytes. A thirty-second (at most 64 MiB) keeps the latest log
    /// entries. The rest is the block cache, which includes the write buffers (a quarter of the share, at most 512
    /// MiB).
    pub memory_bytes: u64,
    pub durability: Durability,
    /// Size of a log segment's file, which is reserved on disk when the segment is begun. Default 64 MB.
    pub segment_bytes: u64,
    /// Threads that flush and compact rows in the background. Default 2.
    pub background_threads: u32,
    /// Most table files that are open at once; the others are opened again when they are read. Default 512.
    pub table_files_max: usize,
    /// With less free space than this the disk is nearly full. `None`: 1 GB, or a quarter of a smaller disk.
    pub reserve_bytes: Option<u64>,
    /// Size of a table file and of a write buffer on a small disk: see [`Settings::for_disk`]. `None`: no such limit.
    pub small_file_bytes: Option<u64>,
}

const MIB: u64 = 1 << 20;
/// Below this size, files of the usual 64 MiB are too large a part of a disk.
const SMALL_DISK_BYTES: u64 = 8 << 30;
/// A file takes this fraction of a small disk. The default reserve then holds 16 to 32 files: enough for a compaction
/// (about 12), a flush and two log segments.
const FILES_PER_SMALL_DISK: u64 = 128;

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            memory_bytes: 512 * MIB,
            durability: Durability::Strict,
            segment_bytes: 64 * MIB,
            background_threads: 2,
            table_files_max: 512,
            reserve_bytes: None,
            small_file_bytes: None,
        }
    }
}

impl Settings {
    /// Scales files down if the file system of `directory` is smaller than 8 GiB, so that compactions fit its reserve.
    /// Once a compaction has run out of space, RocksDB may fail the next flush, and a table cannot be deleted.
    #[must_use]
    pub fn for_disk(self, directory: &Path) -> Settings {
        let disk = rustix::fs::statvfs(directory);
        self.for_disk_bytes(disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize)))
    }

    /// `disk_bytes` is 0 if the size is unknown.
    pub(crate) fn for_disk_bytes(self, disk_bytes: u64) -> Settings {
        if disk_bytes == 0 || disk_bytes >= SMALL_DISK_BYTES {
            return self;
        }
        let file_bytes = (disk_bytes / FILES_PER_SMALL_DISK / MIB).max(1) * MIB;
        Settings { segment_bytes: self.segment_bytes.min(file_bytes), small_file_bytes: Some(file_bytes), ..self }
    }

    /// Blocks of table files, their indexes and filters, and the write buffers, together.
    pub fn cache_bytes(&self) -> usize {
        bytes(self.memory_bytes).saturating_sub(self.recent_entries_bytes()).max(bytes(8 * MIB))
    }

    /// Rows that wait for a flush.
    pub fn write_buffer_bytes(&self) -> usize {
        bytes((self.memory_bytes / 4).clamp(2 * MIB, 512 * MIB))
    }

    /// Log entries that are kept in memory after they were written: followers and apply read them right away.
    pub fn recent_entries_bytes(&self) -> usize {
        bytes((self.memory_bytes / 32).clamp(MIB, 64 * MIB))
    }
}

fn bytes(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_scaled_down_only_on_a_disk_that_is_known_to_be_small() {
        for unchanged in [0, SMALL_DISK_BYTES, u64::MAX] {
            assert_eq!(Settings::default().for_disk_bytes(unchanged), Settings::default());
        }
        for (disk_mib, file_mib) in [(64, 1), (150, 1), (4096, 32)] {
            let scaled = Settings::default().for_disk_bytes(disk_mib * MIB);
            assert_eq!((scaled.segment_bytes, scaled.small_file_bytes), (file_mib * MIB, Some(file_mib * MIB)));
        }
    }
}
