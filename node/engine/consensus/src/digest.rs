//! A hash of a replica's whole state, used to compare replicas.
//!
//! Replicas with the same state at the same log position have the same digest, regardless of their on-disk layout.

use crate::{LogPosition, SnapshotSource};
use stator_environment::DiskError;
use xxhash_rust::xxh3::Xxh3;

/// Approximate size of the chunks in which the state is read. Digests are comparable only if all replicas use the same
/// size.
const CHUNK_BYTES: usize = 1 << 20;

/// Hash of a replica's state at one log position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digest {
    /// Position of the last applied entry, or `None` if no entry has been applied yet.
    pub position: Option<LogPosition>,
    pub bytes: u64,
    pub hash: u128,
}

impl Digest {
    /// Computes the digest by reading the whole state. This blocks on disk I/O and takes as long as reading a snapshot.
    pub fn of(state: &dyn SnapshotSource) -> Result<Digest, DiskError> {
        let (mut hasher, mut bytes, mut cursor) = (Xxh3::new(), 0, None);
        loop {
            let (chunk, next) = state.chunk(cursor, CHUNK_BYTES)?;
            hasher.update(&chunk);
            bytes += chunk.len() as u64;
            match next {
                Some(next) => cursor = Some(next),
                None => return Ok(Digest { position: state.applied().position, bytes, hash: hasher.digest128() }),
            }
        }
    }
}
