//! Commands that read and write items, and helpers for their row keys.

use super::{GetReply, PageReply, WriteReply, write};
use crate::{
    command::{Answer, Command, Read, Write, impl_ask},
    evaluate::{EvalContext, EvalReader, Outcome},
    insights::AccessedKey,
    items::IndexCount,
    reply::Reply,
    rows::{COLLECTION_SIZES, ReadError, ReadRows},
    state::ReadState,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, TokenRange};
use stator_changelog::{ChangeRecord, ChangedBy};
use stator_expression::{Condition, Projection, RangeCondition, Update};
use stator_item::{IndexNumber, Key, KeyPart, KeyType, key, row};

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
    /// The keys or tokens to read.
    pub range: PageRange,
    /// The position after which reading resumes (`ExclusiveStartKey`). No item needs to exist there.
    pub after: Option<Position>,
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
    /// DynamoDB JSON. Each buffer holds one or more items, each preceded by a comma, so they need not be copied into a
    /// list.
    Json,
    /// No items are returned, only their count.
    Count,
}

/// The range of keys that a Query or Scan page reads.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PageRange {
    /// A Query of a table or local index: a hash key and an optional condition on the range key.
    Hash { hash: KeyPart, range: Option<RangeCondition> },
    /// A Scan of all tokens, or of the tokens in one segment of a parallel Scan.
    Tokens(TokenRange),
    /// A Query of a global index: all parts of the hash key, exact values for the leading range key parts, and an
    /// optional condition on the next part.
    Compound { hash: Vec<KeyPart>, equal: Vec<KeyPart>, range: Option<RangeCondition> },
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
// If the item has a transaction intent, the partition may return both candidate values, and the `PartitionClient`
// resolves which one applies.
impl_ask!(Get, Get(GetReply));
impl_ask!(Page, Page(PageReply));
impl_ask!(Count, Counts(Vec<IndexCount>));

macro_rules! writes_one_item {
    ($($command:ident as $change:ident),+) => {$(
        impl Write for $command {
            const IS_CLIENT_WRITE: bool = true;

            fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
                written_rows([&self.key], table)
            }

            fn keys(&self) -> Vec<AccessedKey> {
                vec![AccessedKey::of_item(&self.key)]
            }

            fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
                write::evaluate(ctx, reader, write::Change::$change(self))
            }
        }
    )+};
}

writes_one_item!(Put as Put, UpdateItem as Update, Delete as Delete);

impl Read for Page {
    const REQUIRES_LEADER: bool = false;

    fn keys(&self) -> Vec<AccessedKey> {
        match &self.range {
            PageRange::Hash { hash, .. } => vec![AccessedKey { hash: vec![hash.clone()], range: Vec::new() }],
            PageRange::Compound { hash, .. } => vec![AccessedKey { hash: hash.clone(), range: Vec::new() }],
            PageRange::Tokens(_) => Vec::new(),
        }
    }

    fn is_metered(&self) -> bool {
        true
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(super::page::read(self, table, state, rows)?.map(Reply::Page)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

impl Read for Count {
    const REQUIRES_LEADER: bool = false;

    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(state.table().map(|_| Reply::Counts(state.counts.clone())))
    }
}

/// Returns the keys of the rows that writes to these items must read: the items and their collection sizes.
pub(crate) fn written_rows<'k>(items: impl IntoIterator<Item = &'k Key>, table: &TableDescription) -> Vec<Vec<u8>> {
    let has_collections = !table.local_indexes.is_empty();
    let of = |key| [Some(item_row_key(table, key)), has_collections.then(|| collection_row_key(table, key))];
    items.into_iter().flat_map(of).flatten().collect()
}

pub(crate) fn item_row_key(table: &TableDescription, item: &Key) -> Vec<u8> {
    key::row_key(table.id, IndexNumber::ITEMS, item)
}

/// Decodes an item's primary key from its row key. Returns `None` if the row key does not match the table's key schema.
pub(crate) fn key_of_row(table: &TableDescription, item: &[u8]) -> Option<Key> {
    let types: Vec<KeyType> =
        [&table.key.hash].into_iter().chain(&table.key.range).map(|attribute| attribute.key_type).collect();
    let mut parts = key::decode_row_key(item, &types).ok()?.parts.into_iter();
    Some(Key { hash: parts.next()?, range: parts.next() })
}

/// Extracts the primary key from an encoded item. Returns `None` if a key attribute is missing.
pub fn key_of_item(table: &TableDescription, item: &[u8]) -> Result<Option<Key>, ReadError> {
    let part = |name: &str| -> Result<Option<KeyPart>, ReadError> {
        Ok(row::get_item_attribute(item, name)?.as_ref().and_then(KeyPart::from_value))
    };
    let Some(hash) = part(&table.key.hash.name)? else { return Ok(None) };
    let range = table.key.range.as_ref().map(|range| part(&range.name)).transpose()?;
    Ok(match range {
        Some(None) => None,
        range => Some(Key { hash, range: range.flatten() }),
    })
}

/// Returns the primary key of the item that a change record refers to.
pub(crate) fn key_of_record(table: &TableDescription, record: &ChangeRecord) -> Result<Key, ReadError> {
    let image = record.new_image.as_ref().or(record.old_image.as_ref());
    let key = image.map(|image| key_of_item(table, image)).transpose()?.flatten();
    key.ok_or_else(|| ReadError::damaged("change record", "the item image has no primary key"))
}

/// Returns the key of the row that stores the size of the item's collection.
pub(crate) fn collection_row_key(table: &TableDescription, item: &Key) -> Vec<u8> {
    key::hash_prefix(table.id, COLLECTION_SIZES, &item.hash)
}

impl Command {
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
