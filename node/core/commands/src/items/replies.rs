//! Replies to the commands that read and write items.

use crate::items::{Position, projected};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_expression::Projection;
use stator_item::{IndexNumber, KeyPosition, TableId};
use stator_rows::ReadError;

impl GetReply {
    /// Returns this result as it would be if the item had been read with `projection`.
    pub fn project(&self, projection: Option<&Projection>) -> Result<GetReply, ReadError> {
        let (Some(projection), Some(item)) = (projection, &self.item) else { return Ok(self.clone()) };
        Ok(GetReply { item: Some(projected(projection, item)?), read_bytes: self.read_bytes })
    }
}

/// The reply to a put, update or delete. Sizes follow DynamoDB's rules (`stator_item::size`) and are 0 for a missing
/// item.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct WriteReply {
    /// The attributes selected by `ReturnValues`, in the item encoding. `None` if there are none to return.
    pub attributes: Option<Bytes>,
    /// Size of the item before the write, in bytes.
    pub old_bytes: u64,
    /// Size of the item after the write, in bytes.
    pub new_bytes: u64,
    /// For each local index write: the index, and the entry's old and new size in bytes. Unchanged entries are omitted.
    /// An entry whose key changes counts as two writes, a delete and a put.
    pub index_bytes: Vec<(IndexNumber, u64, u64)>,
    /// Size of the item collection after the write, in bytes, if the command requested it.
    pub collection_bytes: Option<u64>,
    /// The global secondary index writes that this write will cause, counted in the same way as `index_bytes`.
    pub global_writes: Vec<GlobalWrite>,
    /// For each affected vector index: its id, and the size in bytes of the larger of the old and new entry.
    pub vector_writes: Vec<(TableId, u64)>,
}

/// A write to a global index entry that results from a write to the table.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GlobalWrite {
    /// The id of the global index.
    pub index: TableId,
    /// Row key of the index entry. It is not serialized, because only the node that evaluated the write needs it.
    #[serde(skip)]
    pub row_key: Bytes,
    /// Size of the entry before the write, in bytes. 0 if it did not exist.
    pub old_bytes: u64,
    /// Size of the entry after the write, in bytes. 0 if it is deleted.
    pub new_bytes: u64,
}

/// The reply to a `Get`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct GetReply {
    /// The item after projection, in the item encoding. `None` if the item does not exist.
    pub item: Option<Bytes>,
    /// Size of the whole stored item in bytes, which determines the read capacity consumed.
    pub read_bytes: u64,
}

/// This partition's share of the result of a Query or Scan page.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct PageReply {
    /// The filtered and projected items in order, in the format selected by [`ItemsAs`](super::ItemsAs).
    pub items: Vec<Bytes>,
    /// Number of items that passed the filter (`Count`).
    pub count: u64,
    /// Number of items evaluated before filtering (`ScannedCount`).
    pub scanned_count: u64,
    /// Total size of the evaluated items or index entries, in bytes.
    pub read_bytes: u64,
    /// Size in bytes of each item fetched from the table for `fetch_items`. Capacity is rounded up for each one
    /// separately.
    pub fetched_bytes: Vec<u64>,
    /// The position of the last evaluated item if the page reached a limit. `None` if this partition's part of the
    /// range is exhausted.
    pub stopped: Option<Position>,
    /// The position at which a Query continues, if it has reached no limit and its keys go on beyond this partition.
    pub rest: Option<Box<KeyPosition>>,
}

/// The number and total size of a partition's items, or of its entries in one local index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IndexCount {
    /// The local index, or `IndexNumber::ITEMS` for the items themselves.
    pub index: IndexNumber,
    /// Number of items or index entries.
    pub items: u64,
    /// Total size of the items or index entries, in bytes.
    pub bytes: u64,
}
