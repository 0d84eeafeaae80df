//! Tombstones record the version at which an item was deleted from a global table. Each is one row, keyed like its item
//! but under a reserved index number, so it belongs to the same partition.

use crate::{
    access::{ReadError, RowWrite},
    items::TOMBSTONES,
};
use stator_catalog::KeySpan;
use stator_item::{Bounds, TableId, Timestamp};

/// Format version, stored as the first byte of a tombstone's value.
const VERSION: u8 = 1;
/// Byte range of the index number in a row key, after the table id.
const INDEX_AT: std::ops::Range<usize> = 8..10;

/// Returns the key range of all tombstones of a partition.
pub fn bounds(table: TableId, span: KeySpan) -> Bounds {
    span.bounds(table, TOMBSTONES)
}

/// Converts an item's row key to the row key of its tombstone.
pub fn row_key(item: &[u8]) -> Vec<u8> {
    let mut key = item.to_vec();
    key[INDEX_AT].copy_from_slice(&TOMBSTONES.0.to_be_bytes());
    key
}

/// Returns whether `row_key` is the key of a tombstone.
pub fn is_tombstone(row_key: &[u8]) -> bool {
    row_key.get(INDEX_AT) == Some(&TOMBSTONES.0.to_be_bytes())
}

/// Decodes the version of the delete from a tombstone's value.
pub fn version(stored: &[u8]) -> Result<Timestamp, ReadError> {
    match stored {
        [VERSION, version @ ..] => version.try_into().ok().map(Timestamp::from_bytes),
        _ => None,
    }
    .ok_or_else(|| ReadError::damaged("tombstone", "unexpected encoding"))
}

/// Returns the write that stores a tombstone for the item with the row key `item`.
pub fn put(item: &[u8], version: Timestamp) -> RowWrite {
    let value = [&[VERSION], &version.to_bytes()[..]].concat();
    RowWrite { key: row_key(item).into(), value: Some(value.into()) }
}

/// Returns the write that deletes the tombstone of the item with the row key `item`.
pub fn delete(item: &[u8]) -> RowWrite {
    RowWrite { key: row_key(item).into(), value: None }
}
