//! The pure part of cluster backups: the [`Snapshot`] of a cluster's metadata, its files in the archive, the catalog
//! changes that restore it, and the catalog section. See `docs/design/cluster-backup.md`.

pub mod apis;
pub mod events;
pub mod file;
mod kinesis;
pub mod layout;
pub mod mappings;
pub mod pools;
pub mod replay;
pub mod resolved;
pub mod scans;
mod section;
mod snapshot;
#[cfg(test)]
mod tests;

pub use section::{
    ClusterBackup, ClusterBackupChange, ClusterRestore, CopySchedule, RestoreOrigin, check_empty,
    check_keys_are_not_shared,
};
pub use snapshot::{FunctionSettings, Snapshot, StreamMapping, TableSettings, code_of};

/// Enables this process to decode the catalog section of cluster backups. Idempotent.
pub fn register() {
    stator_catalog::section::register::<ClusterBackup>();
}
