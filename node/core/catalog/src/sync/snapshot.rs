//! The whole catalog, sent in pieces because it may be larger than a message.

use crate::{Catalog, sync::SyncError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::first_version;
use xxhash_rust::xxh3::xxh3_128;

/// A larger snapshot is treated as corrupt. A catalog of 100,000 partitions takes only a few megabytes.
pub const SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// Maximum size of a piece. It is small because Raft messages wait behind it on the same stream.
pub(crate) const PIECE_BYTES_MAX: usize = 512 << 10;

first_version!(1, Piece => "piece of the catalog");

/// An encoded catalog. Clones share the bytes.
#[derive(Clone)]
pub struct Snapshot {
    /// The catalog's revision.
    pub revision: u64,
    /// The catalog's [`digest`](crate::sync::digest), which identifies the snapshot in requests for its pieces.
    pub digest: u128,
    /// The output of [`Catalog::encode`].
    pub bytes: Bytes,
}

impl Snapshot {
    /// Encodes the catalog. Takes time proportional to its size.
    pub fn of(catalog: &Catalog) -> Snapshot {
        let bytes = Bytes::from(catalog.encode());
        Snapshot { revision: catalog.revision(), digest: xxh3_128(&bytes), bytes }
    }

    /// Returns whether the snapshot needs more than one piece.
    pub fn has_several_pieces(&self) -> bool {
        self.bytes.len() > PIECE_BYTES_MAX
    }

    /// Returns the piece that starts at the byte `offset`, or `None` if the snapshot ends before.
    pub fn piece(&self, offset: u64) -> Option<Piece> {
        let start = usize::try_from(offset).ok().filter(|start| *start < self.bytes.len())?;
        let bytes = self.bytes.slice(start..self.bytes.len().min(start + PIECE_BYTES_MAX));
        Some(Piece { digest: self.digest, total_bytes: self.bytes.len() as u64, offset, bytes })
    }
}

/// A part of a [`Snapshot`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Piece {
    pub(crate) digest: u128,
    pub(crate) total_bytes: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

/// The pieces of a snapshot that have arrived so far.
pub struct Download {
    digest: u128,
    total_bytes: u64,
    bytes: Vec<u8>,
}

impl Download {
    /// Starts with the first piece. Fails if it is another piece, or if the snapshot is too large.
    pub fn start(first: &Piece) -> Result<Download, SyncError> {
        let mut download = Download { digest: first.digest, total_bytes: first.total_bytes, bytes: Vec::new() };
        download.add(first)?;
        Ok(download)
    }

    /// Returns the snapshot's digest and the offset of the next piece, or `None` if all pieces have arrived.
    pub fn missing(&self) -> Option<(u128, u64)> {
        let offset = self.bytes.len() as u64;
        (offset < self.total_bytes).then_some((self.digest, offset))
    }

    /// Adds a piece. Fails unless it is the one that [`Download::missing`] names.
    pub fn add(&mut self, piece: &Piece) -> Result<(), SyncError> {
        let is_valid = self.missing() == Some((piece.digest, piece.offset))
            && self.total_bytes <= SNAPSHOT_BYTES_MAX as u64
            && (1..=self.total_bytes - piece.offset).contains(&(piece.bytes.len() as u64));
        if !is_valid {
            return Err(SyncError::InvalidPiece);
        }
        self.bytes.extend_from_slice(&piece.bytes);
        Ok(())
    }

    /// Decodes the catalog. Takes time proportional to its size. Fails if the bytes do not match the digest or cannot
    /// be decoded.
    pub fn finish(self) -> Result<Catalog, SyncError> {
        if xxh3_128(&self.bytes) != self.digest {
            return Err(SyncError::InvalidPiece);
        }
        Ok(Catalog::decode(&self.bytes)?)
    }
}
