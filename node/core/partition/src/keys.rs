//! Key layout of the `State` and `Changes` column families: `partition (8 bytes) | ...`, with big-endian integers.
//!
//! A `State` key continues with `tag | rest`. Each independently changing value has its own row, so applying an entry
//! writes only the changed rows. The replica's own rows (applied position, snapshot marker, owner) sort first and are
//! not part of the partition's state.

use bytes::Bytes;
use stator_changelog::SequenceNumber;
use stator_commands::EntryNumber;
use stator_item::{Bounds, PartitionId, key::prefix_end};

pub use stator_rows::changes::changes_bounds;
pub(crate) use stator_rows::changes::{change_key, change_sequence};

/// The tag byte that follows the partition id in a `State` key. Tags are persisted, so never reuse one.
pub(crate) mod tag {
    pub const APPLIED: u8 = 0;
    pub const INSTALLING: u8 = 1;
    pub const OWNER: u8 = 2;
    pub const FINAL_STATE: u8 = 3;
    /// This and all higher tags belong to the partition's replicated state.
    pub const PROGRESS: u8 = 16;
    pub const DESCRIPTION: u8 = 17;
    pub const COUNTS: u8 = 18;
    pub const DEDUP: u8 = 20;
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
    pub const DESTINATION: u8 = 44;
    pub const FOLLOWER: u8 = 45;
    pub const TRIGGER: u8 = 48;
    pub const LAST_GAP_END: u8 = 50;
    pub const RESIZE: u8 = 51;
}

/// Returns the key of the replica's applied Raft position, which is written in the same batch as the rows.
pub fn applied_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::APPLIED, &[])
}

/// Returns the key of the marker that exists while the replica installs a snapshot.
pub fn installing_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::INSTALLING, &[])
}

/// Returns the key of the row that stores the id of the replica that owns the partition's rows. The id keeps a later
/// replica on this node from mistaking those rows for its own.
pub fn owner_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::OWNER, &[])
}

/// Returns the key of a retired replica's [final state](crate::resize::FinalState). The row exists until the node has
/// built the successors from it.
pub fn final_state_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::FINAL_STATE, &[])
}

/// Returns the key range of the partition's replicated state in the `State` column family. It excludes replica-local
/// rows, such as the applied Raft position.
pub fn state_bounds(partition: PartitionId) -> Bounds {
    (state_key(partition, tag::PROGRESS, &[]).to_vec(), prefix_end(&partition.0.to_be_bytes()))
}

/// Returns the key of the row with all deduplication records of one Raft entry. They share a row, because one row per
/// command would cost a replica more than all its other state.
pub(crate) fn dedup_key(partition: PartitionId, entry: EntryNumber) -> Bytes {
    state_key(partition, tag::DEDUP, &entry.0.to_be_bytes())
}

/// Returns the key range of the deduplication records of all log entries up to and including `entry`.
pub(crate) fn dedup_bounds_up_to(partition: PartitionId, entry: EntryNumber) -> Bounds {
    let (start, _) = tag_bounds(partition, tag::DEDUP);
    (start, prefix_end(&dedup_key(partition, entry)))
}

pub(crate) fn log_mark_key(partition: PartitionId, record: SequenceNumber) -> Bytes {
    state_key(partition, tag::LOG_MARK, &record.0.to_be_bytes())
}

/// Splits the key of a state row into its tag and the remaining bytes. Returns `None` if the key is malformed.
pub(crate) fn parse_state_key(partition: PartitionId, key: &[u8]) -> Option<(u8, &[u8])> {
    let (&tag, rest) = key.strip_prefix(&partition.0.to_be_bytes())?.split_first()?;
    Some((tag, rest))
}

/// Returns the key range of all state rows with `tag`.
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
