//! Manifests, which list the files of a backup and hold the metadata that a restore needs. A stored manifest is two
//! lines of JSON: the manifest and its SHA-256.

use crate::{File, FileError, Folder, Segment, damaged, file::sha256};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    TableDescription,
    archive::{BackupKind, ChainId, WrappedKey},
};
use stator_changelog::SequenceNumber;
use stator_mutants::{Mutant, is};

const VERSION: u64 = 1;

/// Describes a backup chain or one backup, and lists its files.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The table's description, without tags, credentials or policies.
    pub table: TableDescription,
    /// The backup chain that the files belong to.
    pub chain: ChainId,
    /// Whether the backup chain was started for point-in-time recovery.
    pub is_continuous: bool,
    /// The wrapped data key, or `None` if the files are not encrypted.
    pub key: Option<WrappedKey>,
    /// The earliest time that the backup chain can restore, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// The backup that this manifest describes. `None` if the manifest describes the backup chain itself, in which case
    /// it lists no log segments.
    pub backup: Option<BackupLabel>,
    /// The files of each partition, ordered by the partitions' key hash ranges.
    pub parts: Vec<PartitionFiles>,
}

/// The identity and point in time of a backup, as recorded in its manifest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupLabel {
    /// The backup's ID.
    pub id: String,
    /// The backup's name (`BackupName`).
    pub name: String,
    /// Whether the backup was made by a user, by a schedule, or by the system when the table was deleted.
    pub kind: BackupKind,
    /// The point in time that the backup restores, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The base snapshot files and log segments of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionFiles {
    /// The partition's ID.
    pub partition: u64,
    /// The first partition key hash (token) in the partition's range.
    pub token: u64,
    /// The position in the partition's change log at which the backup chain starts. The chain contains the change
    /// records after this sequence number.
    pub after: SequenceNumber,
    /// The change log's sequence number when the base snapshot was finished. No row in the snapshot reflects a later
    /// change.
    pub copied_at: SequenceNumber,
    /// The files of the base snapshot, in key order.
    #[serde(rename = "copy")]
    pub base_files: Vec<File>,
    /// The log segments, in log order.
    pub segments: Vec<Segment>,
}

#[derive(Serialize)]
struct Versioned<'a> {
    version: u64,
    #[serde(flatten)]
    manifest: &'a Manifest,
}

#[derive(Deserialize)]
struct Version {
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct Checksum {
    sha256: String,
}

impl Manifest {
    /// Returns the folder of the manifest's backup chain.
    pub fn folder(&self) -> Folder {
        Folder::new(&self.table.name, self.chain)
    }

    /// Encodes the manifest as two lines of JSON: the manifest with its format version, and its SHA-256.
    pub fn encode(&self) -> Vec<u8> {
        fn line(value: &impl Serialize) -> Vec<u8> {
            serde_json::to_vec(value).expect("all map keys in a manifest are strings")
        }
        let manifest = line(&Versioned { version: VERSION, manifest: self });
        let checksum = line(&Checksum { sha256: hex::encode(sha256(&manifest)) });
        [manifest, checksum, Vec::new()].join(&b'\n')
    }

    /// Verifies and decodes a stored manifest. Never panics, whatever the input.
    pub fn decode(stored: &[u8]) -> Result<Manifest, FileError> {
        let mut lines = stored.splitn(2, |byte| *byte == b'\n');
        let (manifest, checksum) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
        let Ok(Checksum { sha256: expected }) = serde_json::from_slice(checksum) else {
            return damaged("its last line is not a checksum");
        };
        if hex::encode(sha256(manifest)) != expected {
            return damaged("its SHA-256 does not match the recorded checksum");
        }
        match serde_json::from_slice::<Version>(manifest).or_else(damaged)?.version {
            VERSION => serde_json::from_slice(manifest).or_else(damaged),
            other => Err(FileError::UnknownVersion(other)),
        }
    }

    /// Returns every file that the manifest lists, with its object key.
    pub fn files(&self) -> impl Iterator<Item = (String, &File)> {
        self.parts.iter().flat_map(move |part| {
            let folder = self.folder();
            let label = folder.base_snapshot_prefix(part.partition);
            let base_files = part.base_files.iter().map(move |file| (label.clone(), file));
            let log = part.segments.iter().map(move |one| (folder.segment(part.partition, one.span()), &one.file));
            base_files.chain(log).map(|(label, file)| (label + &file.sha256, file))
        })
    }
}

impl PartitionFiles {
    /// Selects contiguous log segments from `listed` until they cover both `at_ms` and the end of the base snapshot.
    ///
    /// Returns the resolved timestamp of the selected segments, which is less than `at_ms` if more are needed. Returns
    /// `None` if they do not reach the end of the base snapshot.
    pub fn select_segments(&mut self, mut listed: Vec<Segment>, at_ms: u64) -> Option<u64> {
        listed.sort();
        self.segments.clear();
        let needed = if is(Mutant::ReplayOnlyToBarrier) { self.after } else { self.copied_at };
        let (mut reached, mut resolved_ms) = (self.after, 0);
        for segment in listed {
            if segment.after > reached || (resolved_ms >= at_ms && reached >= needed) {
                break;
            }
            resolved_ms = resolved_ms.max(segment.resolved_ms);
            if segment.up_to > reached {
                reached = segment.up_to;
                self.segments.push(segment);
            }
        }
        (reached >= needed).then_some(resolved_ms)
    }
}
