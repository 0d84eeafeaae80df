//! Builds the local secondary index entries of an item, and computes how a write changes them.
//!
//! Guarantees: an item is in an index if and only if it has the index's range key attribute. An entry holds the table
//! key, the index key and the projected attributes, in the item encoding. An unchanged entry is not rewritten.

use crate::{access::ReadError, items::Image};
use bytes::Bytes;
use stator_catalog::{IndexProjection, LocalIndex, TableDescription};
use stator_item::{IndexNumber, Item, Key, KeyPart, key, row, size};

/// An item's row in a local index.
#[derive(PartialEq, Eq)]
pub struct IndexEntry {
    /// The row key in the index.
    pub row_key: Vec<u8>,
    /// The projected attributes, in the item encoding.
    pub encoded: Bytes,
    /// The size of the projected attributes in bytes, as DynamoDB counts it.
    pub size: usize,
}

/// The change that a write makes to one local index. `old` and `new` always differ.
pub struct IndexChange {
    /// The local index.
    pub index: IndexNumber,
    /// The entry before the write, or `None` if the item was not in the index.
    pub old: Option<IndexEntry>,
    /// The entry after the write, or `None` if the item is no longer in the index.
    pub new: Option<IndexEntry>,
}

impl IndexChange {
    /// Returns the index writes that this change is billed for, in the format of `Written::index_bytes`.
    pub fn writes(&self) -> Vec<(IndexNumber, u64, u64)> {
        match (&self.old, &self.new) {
            (Some(old), Some(new)) if old.row_key != new.row_key => {
                vec![(self.index, old.size as u64, 0), (self.index, 0, new.size as u64)]
            }
            (old, new) => {
                let size = |entry: &Option<IndexEntry>| entry.as_ref().map_or(0, |entry| entry.size as u64);
                vec![(self.index, size(old), size(new))]
            }
        }
    }
}

/// Returns the changes to all local indexes when the item `old` is replaced by `new`.
pub fn changes(
    table: &TableDescription,
    item_key: &Key,
    old: Option<&Image>,
    new: Option<&Image>,
) -> Result<Vec<IndexChange>, ReadError> {
    let mut changes = Vec::new();
    for index in &table.local_indexes {
        let entry = |image: Option<&Image>| image.map(|image| entry(table, index, item_key, image)).transpose();
        let (old, new) = (entry(old)?.flatten(), entry(new)?.flatten());
        if old != new {
            let old = old.filter(|_| !stator_mutants::is(stator_mutants::Mutant::KeepStaleIndexEntry));
            changes.push(IndexChange { index: index.number, old, new });
        }
    }
    Ok(changes)
}

fn entry(
    table: &TableDescription,
    index: &LocalIndex,
    item_key: &Key,
    image: &Image,
) -> Result<Option<IndexEntry>, ReadError> {
    let tree = image.tree()?;
    let item = &*tree;
    let Some(index_range) = item.get(&index.range.name).and_then(KeyPart::from_value) else { return Ok(None) };
    let Some(base_range) = &item_key.range else {
        return Err(ReadError::damaged("table description", "it has a local index but no range key"));
    };
    let row_key = key::index_row_key(table.id, index.number, &item_key.hash, &index_range, base_range);
    let (encoded, size) = match &index.projection {
        IndexProjection::All => (image.encoded().clone(), image.size()),
        IndexProjection::KeysOnly => projected(table, index, item, &[]),
        IndexProjection::Include(names) => projected(table, index, item, names),
    };
    Ok(Some(IndexEntry { row_key, encoded, size }))
}

/// Returns the row key, encoding and size of the entry that a stored item should have in `index`, or `None` if the item
/// is not indexed.
pub fn index_entry_of_row(
    table: &TableDescription,
    index: &LocalIndex,
    item_key: &Key,
    stored: &Bytes,
) -> Result<Option<(Vec<u8>, Bytes, u64)>, ReadError> {
    let (_, image) = Image::of_row(stored)?;
    let entry = entry(table, index, item_key, &image)?;
    Ok(entry.map(|entry| (entry.row_key, entry.encoded, entry.size as u64)))
}

fn projected(table: &TableDescription, index: &LocalIndex, item: &Item, included: &[String]) -> (Bytes, usize) {
    let range = table.key.range.iter().map(|range| &range.name);
    let names = [&table.key.hash.name, &index.range.name].into_iter().chain(range).chain(included);
    let kept: Item = names.filter_map(|name| item.get_key_value(name)).map(|(n, v)| (n.clone(), v.clone())).collect();
    (row::item_encoding(&kept).into(), size::item_size(&kept))
}
