//! Keeps a node's copy of the catalog up to date with work and traffic that do not grow with the catalog.
//!
//! A node reports the [`Version`] of its copy. Another node answers with the [`Changes`] since then from its
//! [`ChangeRing`], and the first node applies them. If the ring lacks that version, the answer is a [`Snapshot`], which
//! is sent in [`Piece`]s. `stator_cluster` sends the messages. See docs/design/catalog.md.

mod changes;
mod snapshot;
#[cfg(test)]
mod tests;

pub use changes::{ChangeRing, Changes, Version};
pub use snapshot::{Download, Piece, SNAPSHOT_BYTES_MAX, Snapshot};

use crate::Catalog;
use stator_format::FormatError;

/// The reason why an update of the catalog from another node cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SyncError {
    /// A change or a snapshot cannot be decoded.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The changes led to another catalog than the sender has.
    #[error("the changes led to a catalog that differs from the sender's")]
    Diverged,
    /// A piece is empty, out of order or from another snapshot, or the snapshot is too large or has a wrong digest.
    #[error("a piece of the catalog's snapshot is invalid")]
    InvalidPiece,
}

/// Returns a hash of the catalog's encoding. Takes time proportional to the catalog's size.
pub fn digest(catalog: &Catalog) -> u128 {
    xxhash_rust::xxh3::xxh3_128(&catalog.encode())
}
