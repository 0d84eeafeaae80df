//! What an operator may choose about storage, and how the memory is shared out.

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
}

const MIB: u64 = 1 << 20;

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            memory_bytes: 512 * MIB,
            durability: Durability::Strict,
            segment_bytes: 64 * MIB,
            background_threads: 2,
            table_files_max: 512,
            reserve_bytes: None,
        }
    }
}

impl Settings {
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
