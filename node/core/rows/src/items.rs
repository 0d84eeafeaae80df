//! The row keys of items, the key ranges of a partition's rows, and the [`Image`] of an item before or after a write.

use crate::access::ReadError;
use bytes::Bytes;
use stator_catalog::{KeySpan, TableDescription};
use stator_changelog::ChangeRecord;
use stator_item::{Bounds, IndexNumber, Item, Key, KeyPart, KeyType, RowHeader, TableId, key, row, size};
use std::{borrow::Cow, cell::OnceCell};

/// Decoded items with more attributes than this are not cached, because a transaction holds the images of all its items
/// in memory.
const CACHED_ATTRIBUTES_MAX: usize = 2048;
/// Updated items with a larger encoded size than this are not cached in decoded form, because they hold the lists, maps
/// and sets that the update decoded.
const CACHED_UPDATE_BYTES_MAX: usize = 8 << 10;

/// Reserved index number in the keys of the rows that hold each item collection's size, in tables with local indexes.
/// These rows are ordered by partition key hash like all others, so a partition split does not move them.
pub const COLLECTION_SIZES: IndexNumber = IndexNumber(u16::MAX);

/// The format version that begins the row with an item collection's size.
pub const COLLECTION_SIZE_VERSION: u8 = 1;

/// Reserved index number in the keys of the rows that order items by expiry time, in tables with time to live.
pub const EXPIRIES: IndexNumber = IndexNumber(u16::MAX - 1);

/// Reserved index number in the keys of tombstone rows, which record the version at which an item of a global table was
/// deleted.
pub const TOMBSTONES: IndexNumber = IndexNumber(u16::MAX - 2);

/// Reserved index numbers in the keys of the rows that record the request tokens of committed transactions. Each holds
/// one generation of tokens, which is deleted as one range.
pub const REQUEST_TOKENS: [IndexNumber; 3] =
    [IndexNumber(u16::MAX - 3), IndexNumber(u16::MAX - 4), IndexNumber(u16::MAX - 5)];

/// Index number in the keys of the rows of durable messages. Their system table has no local index, so they use the
/// first one's number, and the partitions of other tables have no further key range to clear or check.
pub const MESSAGES: IndexNumber = IndexNumber(1);

/// Maximum number of local secondary indexes (AWS's limit). They are created with their table and numbered from 1.
const LOCAL_INDEXES_MAX: u16 = 5;

/// Returns the keys of the rows that writes to these items must read: the items and their collection sizes.
pub fn written_rows<'k>(items: impl IntoIterator<Item = &'k Key>, table: &TableDescription) -> Vec<Vec<u8>> {
    let has_collections = !table.local_indexes.is_empty();
    let of = |key| [Some(item_row_key(table, key)), has_collections.then(|| collection_row_key(table, key))];
    items.into_iter().flat_map(of).flatten().collect()
}

/// Returns the value of the row that holds an item collection's size in bytes.
pub fn encode_collection_size(size: u64) -> Vec<u8> {
    let mut value = vec![COLLECTION_SIZE_VERSION];
    value.extend_from_slice(&size.to_be_bytes());
    value
}

/// Returns the key of an item's row.
pub fn item_row_key(table: &TableDescription, item: &Key) -> Vec<u8> {
    key::row_key(table.id, IndexNumber::ITEMS, item)
}

/// Decodes an item's primary key from its row key. Returns `None` if the row key does not match the table's key schema.
pub fn key_of_row(table: &TableDescription, item: &[u8]) -> Option<Key> {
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
pub fn key_of_record(table: &TableDescription, record: &ChangeRecord) -> Result<Key, ReadError> {
    let image = record.new_image.as_ref().or(record.old_image.as_ref());
    let key = image.map(|image| key_of_item(table, image)).transpose()?.flatten();
    key.ok_or_else(|| ReadError::damaged("change record", "the item image has no primary key"))
}

/// Returns the key of the row that stores the size of the item's collection.
pub fn collection_row_key(table: &TableDescription, item: &Key) -> Vec<u8> {
    key::hash_prefix(table.id, COLLECTION_SIZES, &item.hash)
}

/// An item before or after a write. Its encoding and size are always available, and its attributes are decoded lazily.
pub struct Image {
    encoded: Bytes,
    size: usize,
    tree: OnceCell<Item>,
}

impl Image {
    /// Splits a stored row into its header and its item.
    pub fn of_row(stored: &Bytes) -> Result<(RowHeader, Image), ReadError> {
        let row = row::split_row(stored)?;
        let encoded = stored.slice_ref(row.encoded_item);
        Ok((row.header, Image { encoded, size: row.item_bytes, tree: OnceCell::new() }))
    }

    /// Wraps an encoded item. Fails if the encoding is corrupt.
    pub fn of_encoded(encoded: Bytes) -> Result<Image, ReadError> {
        let size = size::item_size_encoded(&encoded)?;
        Ok(Image { encoded, size, tree: OnceCell::new() })
    }

    /// Encodes an item.
    pub fn of_item(item: Item) -> Image {
        let (encoded, size) = (Bytes::from(row::item_encoding(&item)), size::item_size(&item));
        let tree = if encoded.len() <= CACHED_UPDATE_BYTES_MAX { OnceCell::from(item) } else { OnceCell::new() };
        Image { encoded, size, tree }
    }

    /// Returns the item in the item encoding.
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the item's size in bytes, according to DynamoDB's sizing rules.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the item's top-level attributes. Lists, maps and sets may still be encoded.
    pub fn tree(&self) -> Result<Cow<'_, Item>, ReadError> {
        if let Some(tree) = self.tree.get() {
            return Ok(Cow::Borrowed(tree));
        }
        let tree = row::decode_item_shallow(&self.encoded)?;
        if tree.len() > CACHED_ATTRIBUTES_MAX {
            return Ok(Cow::Owned(tree));
        }
        Ok(Cow::Borrowed(self.tree.get_or_init(|| tree)))
    }
}

/// Returns the key ranges in the `Items` column family that hold a partition's rows: items, local index entries, item
/// collection sizes, and auxiliary rows such as the expiry index and tombstones.
pub fn items_bounds(
    table: TableId,
    span: KeySpan,
    local_indexes: impl Iterator<Item = IndexNumber>,
    of_features: impl Iterator<Item = IndexNumber>,
) -> Vec<Bounds> {
    let mut local_indexes = local_indexes.peekable();
    let sizes = local_indexes.peek().map(|_| COLLECTION_SIZES);
    let indexes = [IndexNumber::ITEMS].into_iter().chain(local_indexes).chain(of_features).chain(sizes);
    indexes.map(|index| span.bounds(table, index)).collect()
}

/// Returns every key range in the `Items` column family that could hold rows of a partition, without needing the table
/// description.
pub fn every_items_bounds(table: TableId, span: KeySpan) -> Vec<Bounds> {
    let of_features = [EXPIRIES, TOMBSTONES].into_iter().chain(REQUEST_TOKENS);
    items_bounds(table, span, (1..=LOCAL_INDEXES_MAX).map(IndexNumber), of_features)
}
