//! Builds the local secondary index entries of an item, and computes how a write changes them.
//!
//! Guarantees: an item is in an index if and only if it has the index's range key attribute. An entry holds the table
//! key, the index key and the projected attributes, in the item encoding. An unchanged entry is not rewritten.

use super::image::Image;
use crate::{reply::Refusal, rows::ReadError, vectors::vector};
use bytes::Bytes;
use stator_catalog::{IndexProjection, KeyAttribute, LocalIndex, TableDescription};
use stator_item::{IndexNumber, Item, Key, KeyPart, key, row, size};

/// An item's row in a local index.
#[derive(PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub row_key: Vec<u8>,
    pub encoded: Bytes,
    pub size: usize,
}

/// The change that a write makes to one local index. `old` and `new` always differ.
pub(crate) struct IndexChange {
    pub index: IndexNumber,
    pub old: Option<IndexEntry>,
    pub new: Option<IndexEntry>,
}

impl IndexChange {
    /// Returns the index writes that this change is billed for, in the format of `Written::index_bytes`.
    pub(crate) fn writes(&self) -> Vec<(IndexNumber, u64, u64)> {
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

/// The kind of write that supplied an index key. It selects the error text for an invalid key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Put,
    Update,
}

const UPDATED_TOO_LARGE: &str =
    "The update expression attempted to update the secondary index key beyond allowed size limits";

impl WriteKind {
    /// Builds the validation error with the text for this kind of write, because puts and updates report invalid index
    /// keys differently.
    fn refusal(self, of_update: &str, of_put: impl FnOnce() -> String) -> Refusal {
        Refusal::Invalid(match self {
            WriteKind::Put => of_put(),
            WriteKind::Update => of_update.to_owned(),
        })
    }
}

/// Returns the changes to all local indexes when the item `old` is replaced by `new`.
pub(crate) fn changes(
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
pub(crate) fn index_entry_of_row(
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

/// Refuses an item if any of its local or global index key attributes has the wrong type, is empty or is too large.
pub(crate) fn check_keys(table: &TableDescription, item: &Item, write_kind: WriteKind) -> Result<(), Refusal> {
    for index in &table.local_indexes {
        let range = key_bytes(&index.name, std::slice::from_ref(&index.range), item, write_kind)?;
        check_range_bytes(range, write_kind)?;
    }
    for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
        let hash = key_bytes(&index.name, &index.hash, item, write_kind)?;
        let range = key_bytes(&index.name, &index.range, item, write_kind)?;
        if hash > size::HASH_KEY_BYTES_MAX {
            return Err(write_kind.refusal(UPDATED_TOO_LARGE, || {
                format!(
                    "One or more parameter values were invalid: Size of hashkey has exceeded the maximum size limit of{} \
                     bytes",
                    size::HASH_KEY_BYTES_MAX,
                )
            }));
        }
        check_range_bytes(range, write_kind)?;
        if let Some(schema) = &index.vector {
            vector::check(&index.name, schema, item)?;
        }
    }
    Ok(())
}

/// Validates an item's index keys before it is sent to a partition. Returns the same refusal that a put of the item
/// would get.
pub fn check_index_keys(table: &TableDescription, item: &Item) -> Result<(), Refusal> {
    check_keys(table, item, WriteKind::Put)
}

fn check_range_bytes(bytes: usize, write_kind: WriteKind) -> Result<(), Refusal> {
    if bytes <= size::RANGE_KEY_BYTES_MAX {
        return Ok(());
    }
    Err(write_kind.refusal(UPDATED_TOO_LARGE, || {
        format!(
            "One or more parameter values were invalid: Aggregated size of all range keys has exceeded the size limit of {} \
             bytes",
            size::RANGE_KEY_BYTES_MAX,
        )
    }))
}

/// Validates the key attributes that are present in the item, and returns their total size in bytes.
fn key_bytes(
    index_name: &str,
    attributes: &[KeyAttribute],
    item: &Item,
    write_kind: WriteKind,
) -> Result<usize, Refusal> {
    let mut bytes = 0;
    for attribute in attributes {
        let Some(value) = item.get(&attribute.name) else { continue };
        let Some(part) = KeyPart::from_value(value).filter(|part| part.key_type() == attribute.key_type) else {
            return Err(Refusal::Invalid(format!(
                "One or more parameter values were invalid: Type mismatch for Index Key {} Expected: {} Actual: {} \
                 IndexName: {index_name}",
                attribute.name,
                attribute.key_type.name(),
                value.type_name(),
            )));
        };
        if part.is_empty() {
            return Err(Refusal::Invalid(empty_key(index_name, &attribute.name, &part, write_kind)));
        }
        bytes += part.size();
    }
    Ok(bytes)
}

fn empty_key(index_name: &str, attribute: &str, part: &KeyPart, write_kind: WriteKind) -> String {
    let kind = if matches!(part, KeyPart::Binary(_)) { "binary" } else { "string" };
    match write_kind {
        WriteKind::Put => format!(
            "One or more parameter values are not valid. A value specified for a secondary index key is not supported. \
             The AttributeValue for a key attribute cannot contain an empty {kind} value. IndexName: {index_name}, \
             IndexKey: {attribute}"
        ),
        WriteKind::Update => format!(
            "One or more parameter values are not valid. The update expression attempted to update a secondary index key \
             to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty {kind} value."
        ),
    }
}
