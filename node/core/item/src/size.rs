//! Item sizes as DynamoDB counts them for limits and capacity units. They differ from the sizes in storage.
//!
//! Source: Amazon DynamoDB Developer Guide, "DynamoDB item sizes and formats".

use crate::{
    key::Key,
    row::{
        DECODED_LEVELS_MAX, RowError,
        decode::one_level_less,
        view::{Attributes, View, tagged_string, utf8},
    },
    value::{Item, Value},
};

/// Maximum size of an item in bytes, including attribute names and values.
pub const ITEM_BYTES_MAX: usize = 400 * 1024;
/// Maximum size of a partition key value in bytes.
pub const HASH_KEY_BYTES_MAX: usize = 2048;
/// Maximum size of a sort key value in bytes.
pub const RANGE_KEY_BYTES_MAX: usize = 1024;

/// Returns an upper bound on the length of [`item_encoding`](crate::row::item_encoding) for an item whose DynamoDB size
/// is `counted_bytes`.
///
/// The worst case is a list of `{"SS": [""]}`, where each element counts as one byte but is encoded in four. The
/// constant term covers the attribute count, and attributes with one-byte names, which are encoded in up to six bytes.
pub const fn encoded_bytes_max(counted_bytes: usize) -> usize {
    4 * counted_bytes + 512
}

/// Fixed overhead of a list or map in DynamoDB's size rules. Each element adds `ELEMENT_BYTES`.
const COLLECTION_BYTES: usize = 3;
const ELEMENT_BYTES: usize = 1;

/// Returns the size of an item in bytes as DynamoDB counts it: the sum of all attribute names and values.
pub fn item_size(item: &Item) -> usize {
    item.iter().map(|(name, value)| name.len() + value_size(value)).sum()
}

/// Returns the size of an attribute value in bytes as DynamoDB counts it.
pub fn value_size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Number(number) => number.size(),
        Value::Binary(bytes) => bytes.len(),
        Value::Bool(_) | Value::Null => 1,
        Value::List(values) => {
            COLLECTION_BYTES + values.iter().map(|value| ELEMENT_BYTES + value_size(value)).sum::<usize>()
        }
        Value::Map(item) => COLLECTION_BYTES + ELEMENT_BYTES * item.len() + item_size(item),
        Value::StringSet(set) => set.iter().map(String::len).sum(),
        Value::NumberSet(set) => set.iter().map(|number| number.size()).sum(),
        Value::BinarySet(set) => set.iter().map(|bytes| bytes.len()).sum(),
        Value::Encoded(encoded) => encoded.size(),
    }
}

/// Returns the approximate heap memory of a value in bytes. Unlike the other sizes here, this is not DynamoDB's
/// measure.
pub fn heap_bytes(value: &Value) -> usize {
    // Estimated memory per collection entry, assuming that its vector or B-tree node is half empty.
    const ENTRY_BYTES: usize = 2 * size_of::<Value>();
    match value {
        Value::String(text) => text.len(),
        Value::Binary(bytes) => bytes.len(),
        Value::Number(_) | Value::Bool(_) | Value::Null => 0,
        Value::List(values) => values.iter().map(|value| ENTRY_BYTES + heap_bytes(value)).sum(),
        Value::Map(map) => map.iter().map(|(name, value)| 2 * ENTRY_BYTES + name.len() + heap_bytes(value)).sum(),
        Value::StringSet(set) => ENTRY_BYTES * set.len() + value_size(value),
        Value::NumberSet(set) => ENTRY_BYTES * set.len(),
        Value::BinarySet(set) => ENTRY_BYTES * set.len() + value_size(value),
        Value::Encoded(encoded) => encoded.encoded_bytes(),
    }
}

/// Returns the size of a key's values in bytes, excluding the attribute names.
pub fn key_size(key: &Key) -> usize {
    key.hash.size() + key.range.as_ref().map_or(0, |range| range.size())
}

/// Computes `item_size` directly from an encoded item, without decoding it into values.
pub fn item_size_encoded(encoded_item: &[u8]) -> Result<usize, RowError> {
    attributes_size(Attributes::of(encoded_item)?, DECODED_LEVELS_MAX)
}

fn attributes_size(mut attributes: Attributes<'_>, levels_left: usize) -> Result<usize, RowError> {
    let mut size = 0;
    while let Some((name, reader)) = attributes.next()? {
        size += utf8(name)?.len() + view_size(reader.value()?, levels_left)?;
    }
    Ok(size)
}

pub(crate) fn view_size(view: View<'_>, levels_left: usize) -> Result<usize, RowError> {
    let mut size = 0;
    match view {
        View::PlainString(text) => size = tagged_string(text, true)?.len(),
        View::String(text) => size = tagged_string(text, false)?.len(),
        View::Number(number) => size = number.size(),
        View::Binary(bytes) => size = bytes.len(),
        View::Bool(_) | View::Null => size = 1,
        View::List(mut elements) => {
            let levels_left = one_level_less(levels_left)?;
            size = COLLECTION_BYTES;
            while let Some(reader) = elements.next()? {
                size += ELEMENT_BYTES + view_size(reader.value()?, levels_left)?;
            }
        }
        View::Map(attributes) => {
            let levels_left = one_level_less(levels_left)?;
            let elements_bytes = ELEMENT_BYTES * attributes.left();
            size = COLLECTION_BYTES + elements_bytes + attributes_size(attributes, levels_left)?;
        }
        View::StringSet(elements) => elements.for_each_of_set(|reader| reader.text(), |text| size += text.len())?,
        View::NumberSet(elements) => {
            elements.for_each_of_set(|reader| reader.number(), |number| size += number.size())?;
        }
        View::BinarySet(elements) => elements.for_each_of_set(|reader| reader.bytes(), |bytes| size += bytes.len())?,
    }
    Ok(size)
}

#[cfg(test)]
mod tests;
