//! The numbers of the archive that tests and operators change.

use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often a table that is written is cut, and its changes are stored: so much is lost with the whole cluster.
    pub interval: Duration,
    /// A file is full at this size.
    pub file_bytes: u64,
    /// Memory for the changes of one partition while it is read. If they need more, its segments are read several times.
    pub fold_bytes_max: usize,
    /// Bytes of items that a restore, export or import reads at once. A batch has at least one item.
    pub batch_bytes: usize,
    /// How often a restore or import saves its progress in the catalog. The work since then is repeated after a crash.
    pub checkpoint_every: Duration,
    /// Bytes of stored items in one data file of an export. If it changes while an export runs, that export fails.
    pub export_file_bytes: usize,
    /// A partition keeps so many bytes of changes that a chain has not stored. Beyond that the chain breaks, and writes go on.
    pub unstored_bytes_max: u64,
    /// Point-in-time recovery begins a new chain when a table's segments are larger than its items, and one
    /// partition's are larger than this,
    pub chain_bytes_least: u64,
    /// but not before the chain has this age.
    pub chain_age_least: Duration,
    /// It does so, too, when a partition has so many segments,
    pub chain_segments_max: u64,
    /// or stores one in a chain of this age.
    pub chain_age_max: Duration,
    /// For how long files stay that nothing needs any more.
    pub dropped_kept_for: Duration,
    /// The longest uptime for which a jump of the clock must last before backups and chains expire by the new time.
    pub clock_jump_wait_max: Duration,
    /// A restore, export or import that gets no further for so long has failed.
    pub stalled_max: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval: Duration::from_secs(60),
            file_bytes: 8 << 20,
            fold_bytes_max: 64 << 20,
            batch_bytes: 1 << 20,
            checkpoint_every: Duration::from_secs(1),
            export_file_bytes: 32 << 20,
            unstored_bytes_max: 1 << 30,
            chain_bytes_least: 64 << 20,
            chain_age_least: Duration::from_secs(3_600),
            chain_segments_max: 5_000,
            chain_age_max: Duration::from_secs(24 * 3_600),
            dropped_kept_for: Duration::from_secs(3_600),
            clock_jump_wait_max: Duration::from_secs(24 * 3_600),
            stalled_max: Duration::from_secs(3_600),
        }
    }
}
