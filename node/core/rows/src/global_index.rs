//! Pure functions that compute an item's entry in a global index, and the index changes that a change record causes.
//!
//! Guarantees:
//! - An item is in an index exactly if it has every attribute of the index's key, with the right type, not empty and
//!   not too long. For a vector index, its vector must also be valid.
//! - An entry contains the index's key, the table's key and the projected attributes.
//! - An unchanged entry is not written.

use crate::{access::ReadError, vector};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalIndex, IndexProjection, KeyAttribute, TableDescription};
use stator_changelog::{ChangeKind, ChangeRecord, SequenceNumber};
use stator_item::{
    Item, Key, KeyPart, KeyType, RowHeader, Value, key, row,
    size::{self, HASH_KEY_BYTES_MAX, RANGE_KEY_BYTES_MAX},
};

/// A put or delete of one row of a global index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexRow {
    /// The position in the table partition's change log that this row reflects.
    pub sequence: SequenceNumber,
    /// The index entry's row key.
    pub key: Bytes,
    /// The encoded row, or `None` to delete the entry.
    pub value: Option<Bytes>,
}

impl IndexRow {
    /// Returns the approximate size in bytes of this row in a message.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + 16
    }
}

/// An item's entry in a global index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The row key in the index.
    pub row_key: Vec<u8>,
    /// The projected attributes, in the item encoding.
    pub encoded: Bytes,
    /// The size of the projected attributes in bytes, as DynamoDB counts it.
    pub size: usize,
}

/// Returns the values of an item's index key, hash attributes first. Returns `None` if one is missing or is not a valid
/// key value.
fn index_key(index: &GlobalIndex, item: &Item) -> Option<Vec<KeyPart>> {
    let part = |attribute: &KeyAttribute| {
        let part = item.get(&attribute.name).and_then(KeyPart::from_value)?;
        (part.key_type() == attribute.key_type && !part.is_empty()).then_some(part)
    };
    let parts = index.key().map(part).collect::<Option<Vec<KeyPart>>>()?;
    let bytes = |parts: &[KeyPart]| parts.iter().map(KeyPart::size).sum::<usize>();
    let (hash, range) = parts.split_at(index.hash.len());
    // New writes with an oversized index key are refused, but an item that predates the index may have one.
    (bytes(hash) <= HASH_KEY_BYTES_MAX && bytes(range) <= RANGE_KEY_BYTES_MAX).then_some(parts)
}

/// Returns an item's index entry, or `None` if the item is not in the index. `encoded` is the encoding of `item`.
pub fn entry(
    table: &TableDescription,
    index: &GlobalIndex,
    item: &Item,
    encoded: &Bytes,
) -> Result<Option<Entry>, ReadError> {
    let Some(parts) = index_key(index, item) else { return Ok(None) };
    let item_key = [&table.key.hash].into_iter().chain(&table.key.range);
    let item_key = item_key
        .map(|attribute| item.get(&attribute.name).and_then(KeyPart::from_value))
        .collect::<Option<Vec<KeyPart>>>()
        .ok_or_else(|| ReadError::damaged("item", "a key attribute is missing"))?;
    let parts: Vec<KeyPart> = parts.into_iter().chain(item_key).collect();
    let (hash, rest) = parts.split_at(index.token_parts());
    let row_key = key::compound_row_key(index.id, hash, &rest.iter().collect::<Vec<_>>());
    let kept = match (&index.vector, &index.projection) {
        (None, IndexProjection::All) => {
            return Ok(Some(Entry { row_key, encoded: encoded.clone(), size: size::item_size(item) }));
        }
        (None, _) => projected(table, index, item),
        (Some(schema), _) => {
            let Some(vector) = vector::encode(schema, item) else { return Ok(None) };
            let mut kept = projected(table, index, item);
            kept.insert(schema.attribute.clone(), vector);
            kept
        }
    };
    Ok(Some(Entry { row_key, encoded: row::item_encoding(&kept).into(), size: size::item_size(&kept) }))
}

/// Returns the attributes of an item that the index stores, except for the vector.
fn projected(table: &TableDescription, index: &GlobalIndex, item: &Item) -> Item {
    let kept = |(name, value): (&String, &Value)| {
        let is_vector = index.vector.as_ref().is_some_and(|vector| vector.attribute == *name);
        (!is_vector).then(|| (name.clone(), value.clone()))
    };
    if index.projection == IndexProjection::All {
        return item.iter().filter_map(kept).collect();
    }
    let filters = index.vector.iter().flat_map(|vector| &vector.filters);
    let keys = index.key().chain([&table.key.hash]).chain(&table.key.range).chain(filters);
    let names = keys.map(|attribute| &attribute.name).chain(index.projection.included());
    names.filter_map(|name| item.get_key_value(name)).filter_map(kept).collect()
}

fn entry_of_image(
    table: &TableDescription,
    index: &GlobalIndex,
    image: Option<&Bytes>,
) -> Result<Option<Entry>, ReadError> {
    let Some(encoded) = image else { return Ok(None) };
    entry(table, index, &row::decode_item_shallow(encoded)?, encoded)
}

/// Returns the index row changes that a change record causes: first the delete of the old entry, then the put of the
/// new one.
pub fn changes(
    table: &TableDescription,
    index: &GlobalIndex,
    record: &ChangeRecord,
) -> Result<Vec<IndexRow>, ReadError> {
    if record.kind == ChangeKind::Touch {
        return Ok(Vec::new());
    }
    let old = entry_of_image(table, index, record.old_image.as_ref())?;
    let new = entry_of_image(table, index, record.new_image.as_ref())?;
    let mut changes = Vec::new();
    if old.as_ref().map(|entry| (&entry.row_key, &entry.encoded))
        == new.as_ref().map(|entry| (&entry.row_key, &entry.encoded))
    {
        return Ok(changes);
    }
    let sequence = record.sequence;
    if let Some(old) = old
        && new.as_ref().is_none_or(|new| new.row_key != old.row_key)
    {
        changes.push(IndexRow { sequence, key: old.row_key.into(), value: None });
    }
    if let Some(new) = new {
        let header = RowHeader { written: record.timestamp, origin: 0 };
        changes.push(put(sequence, &header, new));
    }
    Ok(changes)
}

/// The result of computing an existing item's index entry during a backfill.
pub enum BackfillEntry {
    /// The item has this row in the index.
    Entry(IndexRow),
    /// The item lacks an attribute of the index's key, so it has no entry.
    NotIndexed,
    /// The item has all index key attributes, but one has the wrong type, is empty or is too long. Only items that
    /// predate the index can be in this state.
    KeyViolation,
}

/// Computes the index entry for a stored item row, for the backfill.
pub fn row_of_item(
    table: &TableDescription,
    index: &GlobalIndex,
    sequence: SequenceNumber,
    stored: &[u8],
) -> Result<BackfillEntry, ReadError> {
    let row = row::split_row(stored)?;
    let encoded = Bytes::copy_from_slice(row.encoded_item);
    let item = row::decode_item_shallow(&encoded)?;
    Ok(match entry(table, index, &item, &encoded)? {
        Some(entry) => BackfillEntry::Entry(put(sequence, &row.header, entry)),
        None if has_required_attributes(index, &item) => BackfillEntry::KeyViolation,
        None => BackfillEntry::NotIndexed,
    })
}

/// Returns whether the item has all attributes that the index requires: its key attributes and any vector.
fn has_required_attributes(index: &GlobalIndex, item: &Item) -> bool {
    let vector = index.vector.iter().map(|vector| &vector.attribute);
    index.key().map(|attribute| &attribute.name).chain(vector).all(|name| item.contains_key(name))
}

fn put(sequence: SequenceNumber, header: &RowHeader, entry: Entry) -> IndexRow {
    let value = row::encode_row_of(header, entry.size, &entry.encoded).into();
    IndexRow { sequence, key: entry.row_key.into(), value: Some(value) }
}

/// Returns the types of the components of an index row key, in order.
fn key_types(table: &TableDescription, index: &GlobalIndex) -> Vec<KeyType> {
    let item_key = [&table.key.hash].into_iter().chain(&table.key.range);
    index.key().chain(item_key).map(|attribute| attribute.key_type).collect()
}

/// Splits an index row key into the values of the index's key and the item's primary key.
pub fn parse_row_key(
    table: &TableDescription,
    index: &GlobalIndex,
    row_key: &[u8],
) -> Result<(Vec<KeyPart>, Key), ReadError> {
    let damaged = |error: &dyn std::fmt::Display| ReadError::damaged("row key", error);
    let decoded = key::decode_compound_row_key(row_key, &key_types(table, index), index.token_parts());
    let mut parts = decoded.map_err(|error| damaged(&error))?.parts;
    let mut item_key = parts.split_off(index.key().count()).into_iter();
    let hash = item_key.next().ok_or_else(|| damaged(&"it has too few key attributes"))?;
    Ok((parts, Key { hash, range: item_key.next() }))
}
