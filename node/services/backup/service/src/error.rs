//! The errors of archive operations.

use crate::ChainSpan;
use stator_backup_model::archive::FileError;
use stator_cluster::ChangeError;
use stator_commands::Refusal;
use stator_environment::ObjectError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(
        "a multi-node cluster has no default archive: start every node with the same --archive, a shared folder or \
         s3://bucket/prefix"
    )]
    NotSet,
    #[error(
        "{location} is the archive of another cluster ({cluster}): give this cluster its own location with --archive"
    )]
    Foreign { location: String, cluster: String },
    #[error(
        "{location} is not the archive that this cluster has written to: all nodes need the same --archive. If it \
         has moved, copy all of \
         its files; if it is lost, delete all backups with `stator backup delete`, disable point-in-time recovery, and \
         run `stator tables drop-streams --lost-archive`"
    )]
    Mismatch { location: String },
    #[error(
        "another cluster with the same identity holds the lease on {location}, so this cluster cannot write or \
         delete there. One of the two runs on a copy of the other's data directories: stop the copy, or give it its \
         own identity"
    )]
    Leased { location: String },
    /// Times between `from_ms` and `until_ms` (milliseconds since 1970) cannot be restored exactly, because a clock was
    /// wrong.
    #[error(
        "the table cannot be restored exactly to the requested time, because a node's clock was wrong at that time"
    )]
    ClockSkew { from_ms: u64, until_ms: u64 },
    /// Several backup chains from diverged histories of the table cover the requested time, and their data may differ.
    #[error("the archive has more than one history of the table {table}")]
    Ambiguous { table: String, candidates: Vec<ChainSpan> },
    #[error("the archive fails: {0}")]
    Store(#[from] ObjectError),
    #[error("{key} cannot be read: {error}")]
    File { key: String, error: FileError },
    #[error("cannot sort the archive's changes in a temporary file in the data directory: {0}")]
    TemporaryFile(String),
    /// The requested data is not in the archive and never will be.
    #[error("{0}")]
    Lost(String),
    /// The operation cannot complete yet, but a later retry may succeed.
    #[error("{0}")]
    NotYet(&'static str),
    #[error("a table partition rejected a backup or restore request: {0}")]
    Partition(#[from] Refusal),
    #[error(transparent)]
    Catalog(#[from] ChangeError),
}

impl ArchiveError {
    /// Returns whether a retry would fail the same way.
    pub fn is_permanent(&self) -> bool {
        matches!(self, ArchiveError::File { .. } | ArchiveError::Lost(_) | ArchiveError::Partition(Refusal::Invalid(_)))
    }

    /// Returns whether the error means that archived files are missing or corrupt.
    pub fn is_damage(&self) -> bool {
        matches!(self, ArchiveError::File { error: FileError::Damaged(_) | FileError::Incomplete { .. }, .. })
    }

    /// Returns whether the cause is in the archive rather than in the cluster.
    pub fn is_archive_fault(&self) -> bool {
        !matches!(
            self,
            ArchiveError::NotYet(_)
                | ArchiveError::Partition(_)
                | ArchiveError::Catalog(_)
                | ArchiveError::ClockSkew { .. }
        )
    }
}
