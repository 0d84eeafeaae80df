//! Tunable settings of the archive.

use stator_catalog::TimeScale;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often the changes of a table are archived. This is also how much data is lost if the whole cluster is lost.
    pub interval: Duration,
    /// The target size of a base snapshot file or log segment, in bytes.
    pub file_bytes: u64,
    /// Memory limit in bytes for sorting a partition's changes. The rest goes to temporary files.
    pub fold_bytes_max: usize,
    /// Bytes of items that a restore, export or import reads at once. A batch has at least one item.
    pub batch_bytes: usize,
    /// How often a restore or import saves its progress in the catalog. The work since then is repeated after a crash.
    pub checkpoint_interval: Duration,
    /// Bytes of stored items in one data file of an export. If it changes while an export runs, that export fails.
    pub export_file_bytes: usize,
    /// Maximum bytes of unarchived changes that a partition retains for a backup chain. Beyond that, the chain is
    /// marked as broken, so that writes can continue.
    pub unstored_bytes_max: u64,
    /// Point-in-time recovery starts a new backup chain when a table's changes within the recovery period are larger
    /// than the table itself, provided that one partition's changes exceed this many bytes.
    pub chain_bytes_min: u64,
    /// Minimum age of a backup chain before it is replaced because of its size.
    pub chain_age_min: Duration,
    /// Point-in-time recovery starts a new backup chain when a partition has uploaded more than this many log segments,
    /// unless the chain was started or compacted within `uncompacted_age_max`.
    pub chain_segments_max: u64,
    pub uncompacted_age_max: Duration,
    /// How often a backup chain's small segments are merged, and its expired changes are looked for.
    pub compaction_interval: Duration,
    /// How long the files of a dropped backup chain are kept before they are deleted.
    pub deletion_delay: Duration,
    /// Upper bound on how long a wall-clock jump must persist, counted in uptime, before backups and backup chains
    /// expire according to the new time.
    pub clock_jump_wait_max: Duration,
    /// A restore, export or import fails if it makes no progress for this long.
    pub stall_timeout: Duration,
    /// How long a restore waits for unresponsive nodes before it builds their partitions elsewhere.
    pub builder_timeout: Duration,
    /// Shortens the recovery periods. The catalog's leader stores its value in the catalog.
    pub time_scale: TimeScale,
    /// A restore or import fails if one of its partitions would have to be built again more often than this.
    pub replacements_max: u32,
    /// An import gets a partition for each this many bytes of input. It should be half of the split size.
    pub import_partition_bytes: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval: Duration::from_secs(60),
            file_bytes: 8 << 20,
            fold_bytes_max: 64 << 20,
            batch_bytes: 1 << 20,
            checkpoint_interval: Duration::from_secs(1),
            export_file_bytes: 32 << 20,
            unstored_bytes_max: 1 << 30,
            chain_bytes_min: 64 << 20,
            chain_age_min: Duration::from_secs(3_600),
            chain_segments_max: 5_000,
            uncompacted_age_max: Duration::from_secs(3 * 24 * 3_600),
            compaction_interval: Duration::from_secs(24 * 3_600),
            deletion_delay: Duration::from_secs(3_600),
            clock_jump_wait_max: Duration::from_secs(24 * 3_600),
            stall_timeout: Duration::from_secs(3_600),
            builder_timeout: Duration::from_secs(30),
            time_scale: TimeScale::default(),
            replacements_max: 3,
            import_partition_bytes: 512 << 20,
        }
    }
}
