//! Manifests, which list the files of a backup and hold the metadata that a restore needs. A stored manifest is two
//! lines of JSON: the manifest and its SHA-256.

use crate::archive::{File, FileError, Folder, Segment, SuccessorFiles, damaged, file::sha256};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    TableDescription,
    archive::{BackupKind, ChainId, WrappedKey},
};
use stator_changelog::SequenceNumber;
use stator_mutants::{Mutant, is};
use std::collections::{BTreeMap, BTreeSet};

/// The version of a manifest without successors.
const FIRST_VERSION: u64 = 1;
const VERSION: u64 = 2;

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
    /// The files of each partition that has a base snapshot, in key order.
    pub parts: Vec<PartitionFiles>,
    /// The log segments of the partitions that splits and merges have created since, ordered by partition ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub successors: Vec<SuccessorFiles>,
    /// The table's sizes when the manifest was written. Manifests of earlier builds have none.
    #[serde(default, skip_serializing_if = "TableSizes::is_empty")]
    pub sizes: TableSizes,
    /// The number of the base manifest from which `from_ms` and `parts` come, or 0 if the chain has none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub generation: u64,
    /// The retired partitions that precede those of `parts`. A copy of the archive may still have their files, but not
    /// the end markers that lead from them to `parts`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub expired: BTreeSet<u64>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The approximate sizes of a table and its global indexes, from which a restore chooses their partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableSizes {
    /// The size of the items in bytes, by DynamoDB's size rules.
    pub items: u64,
    /// The size of each global index in bytes, by name.
    pub indexes: BTreeMap<String, u64>,
}

impl TableSizes {
    fn is_empty(&self) -> bool {
        *self == TableSizes::default()
    }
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
    /// Whether the partition starts inside that token, which it then shares with the previous one. The manifest does
    /// not say where, because that would reveal a key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_token: bool,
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
        let version = if self.successors.is_empty() { FIRST_VERSION } else { VERSION };
        let manifest = line(&Versioned { version, manifest: self });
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
            FIRST_VERSION | VERSION => serde_json::from_slice(manifest).or_else(damaged),
            other => Err(FileError::UnknownVersion(other)),
        }
    }

    /// Returns every file that the manifest lists, with its object key.
    pub fn files(&self) -> impl Iterator<Item = (String, &File)> {
        let base_files = self.parts.iter().flat_map(move |part| {
            let label = self.folder().base_snapshot_prefix(part.partition);
            part.base_files.iter().map(move |file| (label.clone(), file))
        });
        let segments = self.logs().flat_map(move |(range, segments)| {
            let folder = self.folder();
            segments.iter().map(move |one| (folder.segment(range.partition, one.span()), &one.file))
        });
        base_files.chain(segments).map(|(label, file)| (label + &file.sha256, file))
    }
}

impl PartitionFiles {
    /// Returns the change record up to which every restore must replay the partition's log.
    pub(crate) fn replay_up_to(&self) -> SequenceNumber {
        if is(Mutant::ReplayOnlyToBarrier) { self.after } else { self.copied_at }
    }
}

/// Selects contiguous log segments from the sorted list `listed`, starting after the record `after`, until they cover
/// both the record `needed` and the time `at_ms`.
///
/// Also returns the resolved timestamp of the selected segments, which is less than `at_ms` if more are needed. It is
/// `None` if they do not reach `needed`.
pub fn select_segments(
    listed: &[Segment],
    (after, needed): (SequenceNumber, SequenceNumber),
    at_ms: u64,
) -> (Vec<Segment>, Option<u64>) {
    let (mut selected, mut reached, mut resolved_ms) = (Vec::new(), after, 0);
    for segment in listed {
        if segment.after > reached || (resolved_ms >= at_ms && reached >= needed) {
            break;
        }
        resolved_ms = resolved_ms.max(segment.resolved_ms);
        if segment.up_to > reached {
            reached = segment.up_to;
            selected.push(segment.clone());
        }
    }
    (selected, (reached >= needed).then_some(resolved_ms))
}
