//! Storage settings, and the division of the memory budget among the caches.

use stator_encryption::Encryption;
use std::path::Path;

/// Determines when a Raft log append is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// Acknowledges an append once it is on disk (`fdatasync`).
    #[default]
    Strict,
    /// Acknowledges an append once it is in the page cache, so a machine crash may lose acknowledged writes. Votes are
    /// still synced, because a node could otherwise vote twice.
    Relaxed,
}

/// Settings of a node's storage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Memory budget for storage, in bytes. 1/32 of it (at most 64 MiB) caches recent log entries. The rest is the
    /// block cache, which includes the write buffers (a quarter of the budget, at most 512 MiB, and up to two thirds
    /// if the data is large: see `docs/design/storage.md`).
    pub memory_bytes: u64,
    pub durability: Durability,
    /// Size of a Raft log segment file, which is preallocated on disk. Default 64 MiB.
    pub segment_bytes: u64,
    /// Threads that flush and compact rows in the background. Default 2.
    pub background_threads: u32,
    /// Maximum number of open SST files. Other SST files are reopened when they are read. Default 512.
    pub table_files_max: usize,
    /// Free space below which the disk counts as nearly full. `None` means 1 GiB or a quarter of the disk, whichever is
    /// less.
    pub reserve_bytes: Option<u64>,
    /// Size of SST files and write buffers on a small disk, as set by [`Settings::for_disk`]. `None` uses the normal
    /// sizes.
    pub small_file_bytes: Option<u64>,
    /// The keys that encrypt the rows and the Raft log. Off by default.
    pub encryption: Encryption,
}

const MIB: u64 = 1 << 20;
/// Default amount of disk space to keep free: enough for the largest flush, two log segments and a compaction.
pub(crate) const RESERVE_BYTES: u64 = 1 << 30;
/// Disks below this size get smaller files, because the usual 64 MiB would be too large a share of the disk.
const SMALL_DISK_BYTES: u64 = 8 << 30;
/// On a small disk, the file size is the disk size divided by this number. The default free space reserve then holds 16
/// to 32 files, which is enough for a compaction (about 12), a flush and two log segments.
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
            encryption: Encryption::default(),
        }
    }
}

impl Settings {
    /// Reduces the file sizes if the file system of `directory` is smaller than 8 GiB, so that compactions fit in the
    /// space that is kept free. If a compaction ran out of space, RocksDB could fail the next flush, which would make
    /// it impossible to delete a table.
    #[must_use]
    pub fn for_disk(self, directory: &Path) -> Settings {
        let disk = rustix::fs::statvfs(directory);
        self.for_disk_bytes(disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize)))
    }

    /// Scales the file sizes down for a disk of `disk_bytes` bytes. A size of 0 means unknown and changes nothing.
    pub(crate) fn for_disk_bytes(self, disk_bytes: u64) -> Settings {
        if disk_bytes == 0 || disk_bytes >= SMALL_DISK_BYTES {
            return self;
        }
        let file_bytes = (disk_bytes / FILES_PER_SMALL_DISK / MIB).max(1) * MIB;
        Settings { segment_bytes: self.segment_bytes.min(file_bytes), small_file_bytes: Some(file_bytes), ..self }
    }

    /// Returns the block cache size in bytes. It covers data, index and filter blocks, and the write buffers.
    pub fn cache_bytes(&self) -> usize {
        bytes(self.memory_bytes).saturating_sub(self.recent_entries_bytes()).max(bytes(8 * MIB))
    }

    /// Returns the initial memory budget in bytes for write buffers (memtables), which hold unflushed rows.
    pub fn write_buffer_bytes(&self) -> usize {
        bytes((self.memory_bytes / 4).clamp(2 * MIB, 512 * MIB))
    }

    /// Returns the cache size in bytes for recently written log entries, which replication and the state machine read
    /// right away.
    pub fn recent_entries_bytes(&self) -> usize {
        bytes((self.memory_bytes / 32).clamp(MIB, 64 * MIB))
    }
}

/// Returns the free space and the reserve of the disk that holds `directory`, in bytes, or `None` if the file system
/// does not report its size. `reserve_bytes` is [`Settings::reserve_bytes`].
pub(crate) fn free_and_reserve_bytes(directory: &Path, reserve_bytes: Option<u64>) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0)?;
    let [free, all] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    Some((free, reserve_bytes.unwrap_or(RESERVE_BYTES.min(all / 4))))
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
