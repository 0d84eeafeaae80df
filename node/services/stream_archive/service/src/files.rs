//! The names and contents of a segment's files.
//!
//! ```text
//! streams/EXPIRES-PARTITION-STREAM-SHARD-FIRST-records-SHA256    consecutive change records
//! streams/EXPIRES-PARTITION-STREAM-SHARD-FIRST-index-SHA256      the list of those files, and their wrapped key
//! ```
//!
//! The partition stores the hash of the index, and the index those of the other files. So no read can return the
//! records of another upload, or of another history of the cluster. The index has no item data, and is not encrypted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::FileError;
use stator_catalog::{StreamLabel, archive::WrappedKey};
use stator_changelog::{SequenceNumber, ShardId};
use stator_commands::{archive::BaseSnapshotFile, streams::shard_tail};
use stator_format::{Record, first_version};
use stator_item::PartitionId;

/// The key prefix of all files. They sort by their expiry.
pub(crate) const PREFIX: &str = "streams/";

/// The part of the name that all files of a segment share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentName {
    pub expires_ms: u64,
    pub partition: PartitionId,
    pub stream: StreamLabel,
    pub shard: ShardId,
    pub first: SequenceNumber,
}

impl SegmentName {
    /// Returns the index's key without the hash.
    pub fn index(self) -> String {
        self.label("index")
    }

    /// Returns the key of a file of records without the hash.
    pub fn records(self) -> String {
        self.label("records")
    }

    fn label(self, kind: &str) -> String {
        let SegmentName { expires_ms, partition, stream, shard, first } = self;
        format!("{PREFIX}{expires_ms:014}-{}-{}-{}-{}-{kind}-", partition.0, stream.0, shard.created_ms, first.0)
    }

    /// Returns `None` if the key is not that of a segment's file.
    pub fn parse(key: &str) -> Option<SegmentName> {
        let mut parts = key.strip_prefix(PREFIX)?.split('-');
        let mut number = || parts.next()?.parse().ok();
        let (expires_ms, partition, stream) = (number()?, PartitionId(number()?), StreamLabel(number()?));
        let shard = ShardId { created_ms: number()?, tail: shard_tail(partition) };
        Some(SegmentName { expires_ms, partition, stream, shard, first: SequenceNumber(number()?) })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Index {
    pub key: Option<WrappedKey>,
    /// In order. Each file starts right after the one before it.
    pub files: Vec<IndexEntry>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IndexEntry {
    pub first: SequenceNumber,
    pub last: SequenceNumber,
    pub last_created_ms: u64,
    pub file: BaseSnapshotFile,
}

/// Change records in the encoding of the change log.
#[derive(Serialize, Deserialize)]
pub(crate) struct Records(pub Vec<Bytes>);

first_version!(1, Index => "index of archived stream records", Records => "archived stream records");

pub(crate) fn decode<T: Record>(content: Bytes) -> Result<T, FileError> {
    stator_format::decode(&content).map_err(|error| FileError::Damaged(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_segment_and_sort_by_expiry() {
        let (partition, stream, first) = (PartitionId(7), StreamLabel(20), SequenceNumber(300));
        let name = |expires_ms| SegmentName {
            expires_ms,
            partition,
            stream,
            shard: ShardId { created_ms: 21, tail: 7 },
            first,
        };
        assert_eq!(name(99).index(), "streams/00000000000099-7-20-21-300-index-");
        assert_eq!(SegmentName::parse(&(name(99).records() + "ab12")), Some(name(99)));
        assert!(name(99).records() < name(100).index());
        for other in ["streams/", "streams/1-2-3-4", "streams/1-2-3-4-x-index-", "data/1-2-3-4-5-index-"] {
            assert_eq!(SegmentName::parse(other), None, "{other}");
        }
    }
}
