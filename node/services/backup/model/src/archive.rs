//! The file formats of the backup archive, and the algorithm that reconstructs a table at any point in time. See
//! `docs/operations/backups.md`.
//!
//! For each partition, a backup chain has a *base snapshot* of the items, which is read slowly while writes continue,
//! and *log segments* with all changes since before that snapshot started. An item at time T is the new image of its
//! last change at or before T. If there is no such change, it is the old image of its first change after T. If it has
//! no changes at all, it is its row in the base snapshot. See [`Sorter`].
//!
//! Files and manifests have their own format versions. **Support for reading a version is never dropped**:
//! `tests/data/` keeps an archive of each version. This crate does not access object stores or decide when files are
//! written.

mod compaction;
mod file;
mod fold;
mod keys;
pub mod layout;
mod lineage;
mod manifest;
mod records;
mod sort;
#[cfg(test)]
mod tests;

pub use file::{File, SealedFile, expand};
pub use fold::FoldMode;
pub use keys::{DataKey, Keyring, NONCE_BYTES};
pub use layout::{Folder, Segment};
pub use lineage::{Coverage, LogEnd, PartitionRange, SuccessorFiles};
pub use manifest::{BackupLabel, Manifest, PartitionFiles, TableSizes, select_segments};
pub use records::{decode_changes, decode_rows, encode_changes, encode_rows};
pub use sort::{Sorter, TemporaryFile, TemporaryFiles, memory_files};
pub use stator_commands::archive::{ItemChange, Row};

/// An error in reading the archive's files. It is permanent, so a retry will not help.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FileError {
    /// The file is missing, corrupt or malformed, for the given reason.
    #[error("the file is damaged: {0}")]
    Damaged(String),
    /// The file has a format version that this release cannot read.
    #[error("the file has format version {0}, which was written by a later release: use that release to read it")]
    UnknownVersion(u64),
    /// The file is encrypted, and the keyring lacks the key with this fingerprint.
    #[error(
        "the file is encrypted with the key {0}, which was not given: pass that key in --archive-key-file to the nodes \
         or to `stator archive verify`"
    )]
    NoKey(String),
    /// A partition's log segments do not reach the requested point in time.
    #[error("some changes of partition {partition} up to the requested time are missing")]
    Incomplete {
        /// The id of the partition.
        partition: u64,
    },
}

fn damaged<T>(reason: impl ToString) -> Result<T, FileError> {
    Err(FileError::Damaged(reason.to_string()))
}
