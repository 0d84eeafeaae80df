//! Key layout of the `Changes` column family: `partition (8 bytes) | sequence number (8)`, with big-endian integers.

use bytes::Bytes;
use stator_changelog::SequenceNumber;
use stator_item::{Bounds, PartitionId, key::prefix_end};

/// Returns the key range of the partition's change records in the `Changes` column family.
pub fn changes_bounds(partition: PartitionId) -> Bounds {
    let prefix = partition.0.to_be_bytes().to_vec();
    let end = prefix_end(&prefix);
    (prefix, end)
}

/// Returns the key of a change record.
pub fn change_key(partition: PartitionId, sequence: SequenceNumber) -> Bytes {
    let mut key = Vec::with_capacity(16);
    key.extend_from_slice(&partition.0.to_be_bytes());
    key.extend_from_slice(&sequence.0.to_be_bytes());
    key.into()
}

/// Extracts the sequence number from the key of a change record.
pub fn change_sequence(key: &[u8]) -> Option<SequenceNumber> {
    let (_, sequence) = key.split_first_chunk::<8>()?;
    Some(SequenceNumber(u64::from_be_bytes(sequence.try_into().ok()?)))
}
