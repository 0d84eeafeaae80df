//! Keys of the families `State` and `Changes`: `partition (8 bytes) | ...`, integers big endian.
//!
//! State: `| tag | rest`, one row for each thing that changes by itself, so that an apply writes only what changed.
//! The rows that the replica keeps for itself (applied position, snapshot mark, owner) come first and belong to no state.

use crate::effects::EntryNumber;
use bytes::Bytes;
use stator_changelog::SequenceNumber;
use stator_item::{Bounds, PartitionId, key::prefix_end};

/// Second part of a State key. Stored: a tag is never given a second meaning.
pub(crate) mod tag {
    pub const APPLIED: u8 = 0;
    pub const INSTALLING: u8 = 1;
    pub const OWNER: u8 = 2;
    /// From here on: what the partition remembers.
    pub const PROGRESS: u8 = 16;
    pub const DESCRIPTION: u8 = 17;
    pub const COUNTS: u8 = 18;
    pub const REMEMBERED: u8 = 20;
    pub const FEED: u8 = 32;
    pub const RECEIVED: u8 = 33;
    pub const LOG_MARK: u8 = 34;
    pub const ABORTED: u8 = 37;
    pub const REQUEST: u8 = 38;
    pub const STREAM: u8 = 39;
    pub const EXPIRIES: u8 = 40;
    pub const REGIONS: u8 = 41;
    pub const JOURNAL: u8 = 42;
    pub const ARCHIVE: u8 = 43;
    pub const TRIGGER: u8 = 48;
    pub const LAST_GAP_END: u8 = 50;
}

/// Where the replica keeps its Raft position, in the same batch as the rows.
pub fn applied_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::APPLIED, &[])
}

/// Where the replica keeps the mark of a snapshot that is being installed.
pub fn installing_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::INSTALLING, &[])
}

/// Where the replica keeps its id, so that nobody takes its rows for those of its successor.
pub fn owner_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::OWNER, &[])
}

/// The rows of the family `State` of which the partition's state is made: all but the replica's own.
pub fn state_bounds(partition: PartitionId) -> Bounds {
    (state_key(partition, tag::PROGRESS, &[]).to_vec(), prefix_end(&partition.0.to_be_bytes()))
}

/// The partition's change records.
pub fn changes_bounds(partition: PartitionId) -> Bounds {
    let prefix = partition.0.to_be_bytes().to_vec();
    let end = prefix_end(&prefix);
    (prefix, end)
}

pub(crate) fn change_key(partition: PartitionId, sequence: SequenceNumber) -> Bytes {
    let mut key = Vec::with_capacity(16);
    key.extend_from_slice(&partition.0.to_be_bytes());
    key.extend_from_slice(&sequence.0.to_be_bytes());
    key.into()
}

/// The sequence number in the key of a change record.
pub(crate) fn change_sequence(key: &[u8]) -> Option<SequenceNumber> {
    let (_, sequence) = key.split_first_chunk::<8>()?;
    Some(SequenceNumber(u64::from_be_bytes(sequence.try_into().ok()?)))
}

/// One row for all ids of an entry: a row for each would cost a replica more than the rest of its state.
pub(crate) fn remembered_key(partition: PartitionId, entry: EntryNumber) -> Bytes {
    state_key(partition, tag::REMEMBERED, &entry.0.to_be_bytes())
}

/// Remembered ids of the entries up to this one.
pub(crate) fn remembered_up_to(partition: PartitionId, entry: EntryNumber) -> Bounds {
    let (start, _) = tag_bounds(partition, tag::REMEMBERED);
    (start, prefix_end(&remembered_key(partition, entry)))
}

pub(crate) fn log_mark_key(partition: PartitionId, record: SequenceNumber) -> Bytes {
    state_key(partition, tag::LOG_MARK, &record.0.to_be_bytes())
}

/// The tag of a state row, and what follows it in the key; `None`: no release has written it.
pub(crate) fn parse_state_key(partition: PartitionId, key: &[u8]) -> Option<(u8, &[u8])> {
    let (&tag, rest) = key.strip_prefix(&partition.0.to_be_bytes())?.split_first()?;
    Some((tag, rest))
}

/// All rows of one tag.
pub(crate) fn tag_bounds(partition: PartitionId, tag: u8) -> Bounds {
    let start = state_key(partition, tag, &[]).to_vec();
    let end = prefix_end(&start);
    (start, end)
}

pub(crate) fn state_key(partition: PartitionId, tag: u8, rest: &[u8]) -> Bytes {
    let mut key = Vec::with_capacity(9 + rest.len());
    key.extend_from_slice(&partition.0.to_be_bytes());
    key.push(tag);
    key.extend_from_slice(rest);
    key.into()
}
