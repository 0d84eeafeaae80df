//! Why the archive does not do what it is asked.

use crate::ChainSpan;
use stator_archive::FileError;
use stator_cluster::ChangeError;
use stator_environment::ObjectError;
use stator_partition::Refusal;

#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(
        "a cluster of several nodes has no archive by default: start every node with the same --archive, a shared folder or \
         s3://bucket/prefix"
    )]
    NotSet,
    #[error(
        "{location} is the archive of another cluster ({cluster}): give this one a place of its own with --archive"
    )]
    Foreign { location: String, cluster: String },
    #[error(
        "{location} is not the archive that this cluster has written to: all nodes need the same --archive. If it has moved, copy all of \
         its files; if it is lost, delete all backups with `stator backup delete` and disable point-in-time recovery"
    )]
    Another { location: String },
    #[error(
        "another cluster with the same identity holds the lease on {location}, so this one writes and deletes nothing \
         there. One of the two runs on a copy of the other's data directories: stop the copy, or give it its own \
         identity"
    )]
    Leased { location: String },
    /// A time between these two, in milliseconds since 1970, cannot be restored exactly.
    #[error("a clock was wrong at that time")]
    ClockSkew { from_ms: u64, until_ms: u64 },
    /// Each of the candidates has the wanted moment, and they may differ.
    #[error("the archive has more than one history of the table {table}")]
    Ambiguous { table: String, candidates: Vec<ChainSpan> },
    #[error("the archive fails: {0}")]
    Store(#[from] ObjectError),
    #[error("{key} cannot be read: {error}")]
    File { key: String, error: FileError },
    /// What was asked for is not in the archive, and never will be.
    #[error("{0}")]
    Lost(String),
    /// It will be, with some patience.
    #[error("{0}")]
    NotYet(&'static str),
    #[error("a partition refuses: {0}")]
    Partition(#[from] Refusal),
    #[error(transparent)]
    Catalog(#[from] ChangeError),
}

impl ArchiveError {
    /// Whether another attempt would end alike.
    pub fn is_lasting(&self) -> bool {
        matches!(self, ArchiveError::File { .. } | ArchiveError::Lost(_) | ArchiveError::Partition(Refusal::Invalid(_)))
    }

    /// Whether files that were stored are gone or changed.
    pub fn is_damage(&self) -> bool {
        matches!(self, ArchiveError::File { error: FileError::Damaged(_) | FileError::Incomplete { .. }, .. })
    }

    /// Whether the operator has to look at the archive, rather than at the cluster.
    pub fn is_of_archive(&self) -> bool {
        !matches!(
            self,
            ArchiveError::NotYet(_)
                | ArchiveError::Partition(_)
                | ArchiveError::Catalog(_)
                | ArchiveError::ClockSkew { .. }
        )
    }
}
