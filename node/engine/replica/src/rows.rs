//! Implements the row access traits of the `partition` crate on top of the node's storage.

use bytes::Bytes;
use stator_environment::{DiskError, KeyRange, MaxReadTier, Rows, RowsView, WriteBatch, disk};
use stator_item::{Bounds, PartitionId, ReplicaId};
use stator_partition::keys;
use stator_rows::{Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrites, Visit};
use std::sync::Arc;

/// Reads applied rows one at a time without a snapshot, so each read sees the latest value.
pub(crate) struct LiveRows<'a> {
    pub rows: &'a dyn Rows,
    pub read_tier: MaxReadTier,
}

impl ReadRow for LiveRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.rows.get_within(self.read_tier, disk::Family::Items, key).map_err(unreadable)
    }
}

/// Returns whether a memory-only read failed because a row is only on disk.
pub(crate) fn is_not_in_memory(error: &ReadError) -> bool {
    let ReadError::Rows(source) = error else { return false };
    matches!(source.downcast_ref(), Some(DiskError::NotInMemory))
}

/// Reads applied rows from a point-in-time view.
pub(crate) struct ViewedRows(pub Arc<dyn RowsView>);

impl ReadRow for ViewedRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.0.get(disk::Family::Items, key).map_err(unreadable)
    }
}

impl ReadRows for ViewedRows {
    fn scan(&self, kind: FamilyKind, bounds: &Bounds, direction: Direction, visit: Visit<'_>) -> Result<(), ReadError> {
        let direction = match direction {
            Direction::Forward => disk::Direction::Forward,
            Direction::Backward => disk::Direction::Backward,
        };
        self.0.scan(family(kind), &range(bounds), direction, visit).map_err(unreadable)
    }
}

fn unreadable(error: DiskError) -> ReadError {
    ReadError::Rows(Box::new(error))
}

pub(crate) fn family(kind: FamilyKind) -> disk::Family {
    match kind {
        FamilyKind::Items => disk::Family::Items,
        FamilyKind::Changes => disk::Family::Changes,
        FamilyKind::State => disk::Family::State,
    }
}

pub(crate) fn range(bounds: &Bounds) -> KeyRange {
    KeyRange { start: Bytes::copy_from_slice(&bounds.0), end: bounds.1.as_deref().map(Bytes::copy_from_slice) }
}

/// Adds the row writes of a Raft log entry to a storage write batch.
pub(crate) fn add_to(batch: &mut WriteBatch, writes: RowWrites) {
    for change in writes.changes {
        match change {
            RowChange::Put { family: kind, key, value } => batch.put(family(kind), key, value),
            RowChange::Delete { family: kind, key } => batch.delete(family(kind), key),
            RowChange::DeleteRange { family: kind, bounds } => batch.delete_range(family(kind), range(&bounds)),
        }
    }
}

/// Records which replica owns the partition's rows. Pass the write batch that first stores the partition's state, so
/// that stored state always has an owner.
pub(crate) fn put_owner(batch: &mut WriteBatch, partition: PartitionId, replica: ReplicaId) {
    batch.put(disk::Family::State, keys::owner_key(partition), replica.0.to_be_bytes().to_vec());
}

/// Returns the key range of a replica's local metadata: its applied log position, snapshot installation marker,
/// replica id and final state.
pub(crate) fn own_range(partition: PartitionId) -> KeyRange {
    let end = keys::state_bounds(partition).0;
    KeyRange { start: Bytes::copy_from_slice(&partition.0.to_be_bytes()), end: Some(end.into()) }
}
