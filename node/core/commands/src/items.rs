//! Commands that read and write items, and their replies.

mod bounds;
mod index_keys;
mod replies;

pub use bounds::PageKeys;
pub use index_keys::{WriteKind, check_index_keys, check_keys};
pub use replies::{GetReply, GlobalWrite, IndexCount, PageReply, WriteReply};

use crate::{admission::AdmittedRead, ask::impl_ask, caches::Load, command::Command};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_changelog::ChangedBy;
use stator_expression::{Condition, Projection, RangeCondition, Update};
use stator_item::{IndexNumber, Key, KeyPart, KeyPosition, row};
use stator_rows::ReadError;

/// DynamoDB's `ReturnValues`: the attributes that a write returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Returns {
    /// `NONE`: no attributes.
    #[default]
    None,
    /// `ALL_OLD`: the whole item before the write.
    AllOld,
    /// `UPDATED_OLD`: the updated attributes before the write.
    UpdatedOld,
    /// `ALL_NEW`: the whole item after the write.
    AllNew,
    /// `UPDATED_NEW`: the updated attributes after the write.
    UpdatedNew,
}

/// Options common to all single-item writes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct WriteOptions {
    /// `ConditionExpression`: the write is refused unless the current item satisfies it.
    pub condition: Option<Condition>,
    /// `ReturnValues`: the attributes to include in the reply.
    pub returns: Returns,
    /// Whether a failed condition returns the current item (`ReturnValuesOnConditionCheckFailure` is `ALL_OLD`).
    pub old_item_on_failure: bool,
    /// Whether to return the item collection's size: `ReturnItemCollectionMetrics` is `SIZE` and the table has a local
    /// index.
    pub collection_size: bool,
    /// The originator of the write, which is stored in the change record.
    pub by: ChangedBy,
}

/// `PutItem`: creates or replaces an item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Put {
    /// The item's primary key.
    pub key: Key,
    /// The whole item, including its key attributes, in the encoding of `stator_item::row`.
    pub item: Bytes,
    /// The write's condition and the values to return.
    pub options: WriteOptions,
}

/// `UpdateItem`: modifies an item, or creates it if it is missing.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct UpdateItem {
    /// The item's primary key.
    pub key: Key,
    /// The `UpdateExpression`. If `None`, the command only creates the item if it is missing.
    pub update: Option<Update>,
    /// The write's condition and the values to return.
    pub options: WriteOptions,
}

/// `DeleteItem`: deletes an item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Delete {
    /// The item's primary key.
    pub key: Key,
    /// The write's condition and the values to return.
    pub options: WriteOptions,
}

/// `GetItem`: reads one item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Get {
    /// The item's primary key.
    pub key: Key,
    /// `ProjectionExpression`: the attributes to return. `None` returns the whole item.
    pub projection: Option<Projection>,
}

/// Reads this partition's share of one Query or Scan page.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Page {
    /// The local index to read, or `IndexNumber::ITEMS` for the table itself or a global index.
    pub index: IndexNumber,
    /// The keys to read.
    pub range: PageRange,
    /// The position after which reading resumes (`ExclusiveStartKey`). No item needs to exist there.
    pub after: Option<Position>,
    /// For a Query that continues in another partition, the position at which it does: [`PageReply::rest`].
    pub from: Option<Box<KeyPosition>>,
    /// Whether to read in descending key order (`ScanIndexForward` is false).
    pub backward: bool,
    /// Maximum number of items to evaluate, counted before filtering (`Limit`).
    pub items_max: Option<u64>,
    /// Size limit in bytes: 1 MB minus the bytes read from earlier partitions. The page ends with the item that brings
    /// the evaluated size to this limit.
    pub bytes_max: u64,
    /// `FilterExpression`: only matching items are returned.
    pub filter: Option<Condition>,
    /// The attributes to return for each item. `None` returns all attributes stored in the table or index.
    pub projection: Option<Projection>,
    /// Whether to fetch each whole item from the table, because the request needs attributes that the local index does
    /// not project.
    pub fetch_items: bool,
    /// The format of the returned items.
    pub items_as: ItemsAs,
}

/// The format in which a page returns its items.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ItemsAs {
    /// One buffer per item, in the item encoding.
    Encoded,
    /// DynamoDB JSON. Each buffer holds one or more items, each preceded by a comma. The buffers can therefore be sent
    /// as the elements of a JSON array without being copied.
    Json,
    /// No items are returned, only their count.
    Count,
}

/// The range of keys that a Query or Scan page reads.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PageRange {
    /// A Query of a table or local index: a hash key and an optional condition on the range key.
    Hash {
        /// The hash key.
        hash: KeyPart,
        /// The condition on the range key, or `None` for all items with the hash key.
        range: Option<RangeCondition>,
    },
    /// A Scan of a span, all of which the partition must own.
    Span(Box<KeySpan>),
    /// A Query of a global index: all parts of the hash key, exact values for the leading range key parts, and an
    /// optional condition on the next part.
    Compound {
        /// The value of each hash key attribute.
        hash: Vec<KeyPart>,
        /// The values of the leading range key attributes.
        equal: Vec<KeyPart>,
        /// The condition on the next range key attribute, if any.
        range: Option<RangeCondition>,
    },
}

/// A position in a table or index, as given by `ExclusiveStartKey` and `LastEvaluatedKey`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The item's primary key in the table.
    pub key: Key,
    /// The index's range key, if the position is in a local index.
    pub index_range: Option<KeyPart>,
    /// All parts of the index key if the position is in a global index, and empty otherwise.
    pub index_key: Vec<KeyPart>,
}

/// Requests this partition's item counts and sizes for the table and its local indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Count;

impl_ask!(Put, Written(WriteReply));
impl_ask!(UpdateItem, Written(WriteReply));
impl_ask!(Delete, Written(WriteReply));
// If a transaction has a pending write to the item, the partition may return both the old and the new value. The
// `PartitionClient` then determines which one applies.
impl_ask!(Get, Get(GetReply));
impl_ask!(Page, Page(PageReply));
impl_ask!(Count, Counts(Vec<IndexCount>));

impl Command {
    /// Returns the page of a Query or Scan that this command reads, if any.
    pub fn page(&self) -> Option<&Page> {
        match self {
            Command::Page(page) => Some(page),
            Command::Load(load) => match &**load {
                Load::Page(page) => Some(page),
                Load::Item(_) => None,
            },
            Command::AdmittedRead(read) => match &**read {
                AdmittedRead::Page { page, .. } => Some(page),
                AdmittedRead::TransactGet(_) => None,
            },
            _ => None,
        }
    }

    /// Sets the originator of a put, update or delete. Has no effect on other commands.
    pub fn set_writer(&mut self, by: ChangedBy) {
        match self {
            Command::Put(put) => put.options.by = by,
            Command::Update(update) => update.options.by = by,
            Command::Delete(delete) => delete.options.by = by,
            _ => {}
        }
    }
}

/// Applies `projection` to an encoded item and encodes the result. Fails if the item is corrupt.
pub fn projected(projection: &Projection, encoded: &[u8]) -> Result<Bytes, ReadError> {
    Ok(row::item_encoding(&projection.project(&row::decode_item_shallow(encoded)?)).into())
}
