//! Verifies a node's files, and removes damaged ones. See "Damaged files" in `docs/design/disks.md`.

use crate::{DiskError, Family, KeyRange};

/// A file of rows, or a segment of the Raft log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StoredFile {
    /// A new file has a higher number than all earlier ones of its store.
    pub number: u64,
    pub bytes: u64,
}

/// A file of rows that has failed its verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedFile {
    pub number: u64,
    pub family: Family,
    /// Includes every key that the file has or deletes. Other files may have keys in this range too.
    pub range: KeyRange,
}

/// The files of one store.
pub trait Files: Send + Sync {
    /// Returns the files in any order.
    fn list(&self) -> Result<Vec<StoredFile>, DiskError>;

    /// Reads a whole file and checks its checksums, which blocks for up to seconds. Returns `false` if it is damaged,
    /// and remembers that until it is removed. A file that no longer exists counts as intact.
    fn verify(&self, number: u64) -> Result<bool, DiskError>;

    /// Returns whether a file is damaged, or is suspected after a failed read. Does not wait for the disk.
    fn may_have_damage(&self) -> bool;
}

/// The files of the rows. All calls block on the disk.
pub trait RowFiles: Files {
    /// Verifies the suspected files, and returns all damaged ones.
    fn damaged(&self) -> Result<Vec<DamagedFile>, DiskError>;

    /// Writes the rows in `range` again, so that they no longer depend on any existing file. Changes no row, and may
    /// run beside other writes. The caller reserves the space.
    ///
    /// # Errors
    /// [`DiskError::DamagedFile`] if the rows cannot be read.
    fn rewrite(&self, family: Family, range: &KeyRange) -> Result<(), DiskError>;

    /// Flushes the rows, and deletes a damaged file without reading it. Views that are open fail from then on.
    ///
    /// **Every key in the file's range must have been rewritten or deleted** since the file was found to be damaged.
    /// Any other row may vanish or return to an older value.
    fn remove(&self, file: &DamagedFile) -> Result<(), DiskError>;

    /// Compacts the newest files among themselves if `file` keeps them from their usual compaction, which would stop
    /// all writes in the end. Call it regularly for a file that cannot be removed.
    fn compact_around(&self, file: &DamagedFile) -> Result<(), DiskError>;
}
