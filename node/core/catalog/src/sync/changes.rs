//! The latest changes of the catalog, and the message that carries them.

use crate::{Catalog, CatalogRefusal, Outcome, decode_change, recovery::history_hash, sync::SyncError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, first_version};
use std::collections::VecDeque;

/// Maximum number of changes in a [`ChangeRing`].
pub(crate) const RING_CHANGES_MAX: usize = 4_096;
/// Maximum total size of the changes in a [`ChangeRing`], and therefore in one message.
pub(crate) const RING_BYTES_MAX: usize = 2 << 20;

first_version!(1, Changes => "list of catalog changes");

/// Identifies one state of the catalog. The revision alone does not, because `stator recover` may discard changes that
/// some nodes have applied, and other changes then get their revisions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Version {
    /// See [`Catalog::revision`].
    pub revision: u64,
    history_hash: u64,
}

impl Version {
    /// Returns the catalog's version.
    pub fn of(catalog: &Catalog) -> Version {
        Version { revision: catalog.revision(), history_hash: history_hash(catalog) }
    }
}

/// The latest consecutive changes of a catalog, oldest first. Bounded in count and in bytes.
#[derive(Default)]
pub struct ChangeRing {
    /// Each encoded change, with the version to which it was applied.
    changes: VecDeque<(Version, Bytes)>,
    bytes: usize,
}

impl ChangeRing {
    /// Applies an entry of the catalog's Raft log, and keeps it if it had an effect. All calls must pass the same
    /// catalog. Fails if the entry cannot be decoded.
    pub fn step(
        &mut self,
        catalog: &mut Catalog,
        entry: &[u8],
    ) -> Result<Result<Outcome, CatalogRefusal>, FormatError> {
        let (change, at) = decode_change(entry)?;
        let before = Version::of(catalog);
        let outcome = catalog.step(change, &at);
        if catalog.revision() != before.revision {
            // Copy the entry, because a slice would keep the whole buffer of its message alive.
            self.push(before, Bytes::copy_from_slice(entry));
        }
        Ok(outcome)
    }

    /// Continues this ring, whose changes lead to the version `end`, with the changes of `newer` from that version on.
    /// If `newer` lacks that version, it replaces this ring.
    pub fn append(&mut self, end: Version, mut newer: ChangeRing) {
        match newer.position(end) {
            Some(first) => newer.changes.drain(first..).for_each(|(version, change)| self.push(version, change)),
            None => *self = newer,
        }
    }

    /// Returns the encoded changes since `version`, or `None` if no change in the ring was applied to that version.
    pub fn since(&self, version: Version) -> Option<Vec<Bytes>> {
        Some(self.changes.range(self.position(version)?..).map(|(_, change)| change.clone()).collect())
    }

    fn position(&self, version: Version) -> Option<usize> {
        let position = self.changes.partition_point(|(before, _)| before.revision < version.revision);
        (self.changes.get(position)?.0 == version).then_some(position)
    }

    fn push(&mut self, before: Version, change: Bytes) {
        self.bytes += change.len();
        self.changes.push_back((before, change));
        while (self.changes.len() > RING_CHANGES_MAX || self.bytes > RING_BYTES_MAX)
            && let Some((_, oldest)) = self.changes.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// The changes that lead from the receiver's catalog to the sender's.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Changes {
    /// Entries of the catalog's Raft log, oldest first. They may contain secrets.
    pub entries: Vec<Bytes>,
    /// The version of the sender's catalog.
    pub version: Version,
    /// The [`digest`](crate::sync::digest) of the sender's catalog, if the receiver asked for it.
    pub digest: Option<u128>,
}

impl Changes {
    /// Applies the changes to a clone of `base`. Returns the result, and a ring with the changes. Fails if a change
    /// cannot be decoded or the result has another version than the sender's catalog. The caller compares the digest,
    /// because that may take long.
    pub fn apply(&self, base: &Catalog) -> Result<(Catalog, ChangeRing), SyncError> {
        let (mut catalog, mut ring) = (base.clone(), ChangeRing::default());
        for entry in &self.entries {
            // The sender's ring has only changes that were accepted.
            ring.step(&mut catalog, entry)?.map_err(|_| SyncError::Diverged)?;
        }
        if Version::of(&catalog) == self.version { Ok((catalog, ring)) } else { Err(SyncError::Diverged) }
    }
}
