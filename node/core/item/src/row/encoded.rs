//! Lists, maps and sets that stay in the row encoding while they are in memory.
//!
//! A decoded tree of values can use 400 times as much memory as the size that DynamoDB counts. For example, a set with
//! one empty string counts as one byte in a list, but allocates a B-tree node. Requests and stored items therefore keep
//! their collections encoded, and code that looks inside one decodes a single level. See `docs/design/memory.md`.

use super::{
    DECODED_LEVELS_MAX, Damage, RowError,
    decode::build_value,
    encode::write_value,
    view::{Attributes, Reader, View, tag, utf8},
};
use crate::{
    size::view_size,
    value::{Item, Value},
};
use bytes::Bytes;
use std::fmt;

/// Sets with more members than this are decoded when they arrive from another node, because a filter may search the set
/// once for every item that it reads.
const ENCODED_SET_MEMBERS_MAX: usize = 64;

/// A list, map or set in the row encoding. Clones share the bytes.
///
/// The bytes were written by the encoder or have been validated, so no method here fails.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedValue(Bytes);

/// Like [`decode_item`](super::decode_item), but returns every list, map and set as a [`Value::Encoded`].
///
/// # Errors
/// Fails if the encoding is corrupt at any depth.
pub fn decode_item_shallow(encoded_item: &[u8]) -> Result<Item, RowError> {
    let (mut attributes, mut item) = (Attributes::of(encoded_item)?, Item::new());
    while let Some((name, reader)) = attributes.next()? {
        item.insert(utf8(name)?.to_owned(), read_validated(reader)?);
    }
    Ok(item)
}

/// Decodes an attribute value in a command from another node. Collections stay encoded, except for large sets.
pub(super) fn decode_value_shallow(encoded_value: &[u8]) -> Result<Value, RowError> {
    let mut reader = Reader::new(encoded_value);
    let value = read_validated(&mut reader)?;
    if !reader.is_at_end() {
        return Err(RowError::Damaged(Damage::BytesAfterValue));
    }
    let is_large_set =
        matches!(&value, Value::Encoded(encoded) if value.is_set() && encoded.count() > ENCODED_SET_MEMBERS_MAX);
    Ok(if is_large_set { value.into_expanded() } else { value })
}

/// Reads and validates the next value from bytes that may be corrupt.
fn read_validated(reader: &mut Reader<'_>) -> Result<Value, RowError> {
    let (view, bytes) = reader.value_with_bytes()?;
    if !is_collection(&view) {
        return build_value(view, DECODED_LEVELS_MAX);
    }
    view_size(view, DECODED_LEVELS_MAX)?;
    Ok(Value::Encoded(EncodedValue(Bytes::copy_from_slice(bytes))))
}

fn is_collection(view: &View<'_>) -> bool {
    matches!(view, View::List(_) | View::Map(_) | View::StringSet(_) | View::NumberSet(_) | View::BinarySet(_))
}

impl EncodedValue {
    /// Encodes `collection`, which must be a list, map or set within the nesting limit for items.
    pub(crate) fn of(collection: &Value) -> EncodedValue {
        let mut encoded = Vec::with_capacity(128);
        write_value(collection, &mut encoded);
        // Copy the bytes, so that the value does not keep the buffer's spare capacity.
        EncodedValue(Bytes::copy_from_slice(&encoded))
    }

    /// Returns the length of the encoding in bytes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn tag(&self) -> u8 {
        self.0.first().copied().unwrap_or(tag::NULL)
    }

    /// Returns the encoding without its leading type tag.
    pub(super) fn body(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }

    fn view(&self) -> View<'_> {
        Reader::new(&self.0).value().unwrap_or(View::Null)
    }

    /// Returns an empty collection of the same type, for code that only matches on the type.
    pub fn empty(&self) -> Value {
        match self.tag() {
            tag::LIST => Value::List(Vec::new()),
            tag::MAP => Value::Map(Item::new()),
            tag::STRING_SET => Value::StringSet(Default::default()),
            tag::NUMBER_SET => Value::NumberSet(Default::default()),
            _ => Value::BinarySet(Default::default()),
        }
    }

    /// Returns the number of list elements, map attributes or set members.
    pub fn count(&self) -> usize {
        match self.view() {
            View::Map(attributes) => attributes.left(),
            View::List(elements)
            | View::StringSet(elements)
            | View::NumberSet(elements)
            | View::BinarySet(elements) => elements.left(),
            _ => 0,
        }
    }

    /// Returns the size in bytes as DynamoDB counts it.
    pub(crate) fn size(&self) -> usize {
        view_size(self.view(), DECODED_LEVELS_MAX).unwrap_or_default()
    }

    /// Returns whether the collection has more than `levels` nesting levels, like [`Value::nests_deeper`].
    pub(crate) fn nests_deeper(&self, levels: usize) -> bool {
        nests_deeper(self.view(), levels).unwrap_or(true)
    }

    /// Decodes one level. The collections inside a list or map stay encoded, and share these bytes.
    pub fn expand(&self) -> Value {
        self.try_expand().unwrap_or(Value::Null)
    }

    fn try_expand(&self) -> Result<Value, RowError> {
        match self.view() {
            View::List(mut elements) => {
                let mut list = Vec::with_capacity(elements.left());
                while let Some(reader) = elements.next()? {
                    list.push(self.read_inner(reader)?);
                }
                Ok(Value::List(list))
            }
            View::Map(mut attributes) => {
                let mut map = Item::new();
                while let Some((name, reader)) = attributes.next()? {
                    map.insert(utf8(name)?.to_owned(), self.read_inner(reader)?);
                }
                Ok(Value::Map(map))
            }
            set => build_value(set, DECODED_LEVELS_MAX),
        }
    }

    /// Reads the next nested value from `reader`, which must point into this value's bytes.
    fn read_inner(&self, reader: &mut Reader<'_>) -> Result<Value, RowError> {
        let (view, bytes) = reader.value_with_bytes()?;
        if is_collection(&view) {
            return Ok(Value::Encoded(EncodedValue(self.0.slice_ref(bytes))));
        }
        build_value(view, DECODED_LEVELS_MAX)
    }

    /// Returns the list element at `index`, or `None` if the index is out of range or this is not a list.
    pub fn element(&self, index: usize) -> Option<Value> {
        let View::List(mut elements) = self.view() else { return None };
        if index >= elements.left() {
            return None;
        }
        for _ in 0..index {
            elements.next().ok()??.skip_value().ok()?;
        }
        self.read_inner(elements.next().ok()??).ok()
    }

    /// Returns the map attribute with the given name, or `None` if it is missing or this is not a map.
    pub fn attribute(&self, attribute_name: &str) -> Option<Value> {
        let View::Map(mut attributes) = self.view() else { return None };
        loop {
            let (name, reader) = attributes.next().ok()??;
            if name == attribute_name.as_bytes() {
                return self.read_inner(reader).ok();
            }
            reader.skip_value().ok()?;
        }
    }

    /// Whether this list or set contains `part`. Always `false` for a map.
    pub fn contains(&self, part: &Value) -> bool {
        self.try_contains(part).unwrap_or(false)
    }

    fn try_contains(&self, part: &Value) -> Result<bool, RowError> {
        let mut found = false;
        match (self.view(), part) {
            (View::List(mut elements), _) => {
                // Compare the bytes, because equal values have equal encodings.
                let mut encoded_part = Vec::new();
                write_value(part, &mut encoded_part);
                while let Some(reader) = elements.next()? {
                    if reader.value_with_bytes()?.1 == encoded_part.as_slice() {
                        return Ok(true);
                    }
                }
            }
            (View::StringSet(members), Value::String(part)) => {
                members.for_each_of_set(|reader| reader.bytes(), |member| found |= member == part.as_bytes())?;
            }
            (View::NumberSet(members), Value::Number(part)) => {
                members.for_each_of_set(|reader| reader.number(), |member| found |= member == *part)?;
            }
            (View::BinarySet(members), Value::Binary(part)) => {
                members.for_each_of_set(|reader| reader.bytes(), |member| found |= *part == *member)?;
            }
            _ => {}
        }
        Ok(found)
    }
}

fn nests_deeper(view: View<'_>, levels: usize) -> Result<bool, RowError> {
    let Some(levels_inside) = levels.checked_sub(1) else { return Ok(true) };
    match view {
        View::List(mut elements) => {
            while let Some(reader) = elements.next()? {
                if nests_deeper(reader.value()?, levels_inside)? {
                    return Ok(true);
                }
            }
        }
        View::Map(mut attributes) => {
            while let Some((_, reader)) = attributes.next()? {
                if nests_deeper(reader.value()?, levels_inside)? {
                    return Ok(true);
                }
            }
        }
        _ => {}
    }
    Ok(false)
}

impl fmt::Debug for EncodedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.expand(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        arbitrary,
        json::write_value_json,
        row::{decode_item, item_encoding},
        size::value_size,
    };
    use proptest::prelude::*;

    fn json(value: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        write_value_json(value, &mut out);
        out
    }

    proptest! {
        #[test]
        fn encoded_value_behaves_like_decoded_value(tree in arbitrary::value(), other in arbitrary::value()) {
            let encoded = tree.clone().into_encoded();
            prop_assert_eq!(&encoded, &tree);
            prop_assert_eq!(encoded == other, tree == other);
            prop_assert_eq!(encoded == other.clone().into_encoded(), tree == other);
            prop_assert_eq!(encoded.cmp(&other), tree.cmp(&other));
            prop_assert_eq!(encoded.type_name(), tree.type_name());
            prop_assert_eq!(value_size(&encoded), value_size(&tree));
            prop_assert_eq!(json(&encoded), json(&tree));
            for levels in 0..6 {
                prop_assert_eq!(encoded.nests_deeper(levels), tree.nests_deeper(levels));
            }
        }

        #[test]
        fn encoded_collection_lookups_match_decoded_collection(map in arbitrary::item(), other in arbitrary::value()) {
            let list: Vec<Value> = map.values().cloned().collect();
            let encoded_map = EncodedValue::of(&Value::Map(map.clone()));
            let encoded_list = EncodedValue::of(&Value::List(list.clone()));
            for (index, (name, value)) in map.iter().enumerate() {
                prop_assert_eq!(encoded_map.attribute(name), Some(value.clone()));
                prop_assert_eq!(encoded_list.element(index), Some(value.clone()));
                prop_assert!(encoded_list.contains(value));
            }
            prop_assert_eq!(encoded_list.contains(&other), list.contains(&other));
            prop_assert_eq!((encoded_map.attribute(""), encoded_list.element(list.len())), (None, None));
        }

        #[test]
        fn shallow_and_full_decoding_give_the_same_result_for_valid_and_corrupted_items(
            item in arbitrary::item(), at: prop::sample::Index, byte: u8,
        ) {
            let mut bytes = item_encoding(&item);
            prop_assert_eq!(
                &item_encoding(&decode_item_shallow(&bytes).expect("a freshly encoded item is valid")),
                &bytes
            );
            let at = at.index(bytes.len());
            bytes[at] = byte;
            prop_assert_eq!(decode_item_shallow(&bytes).ok(), decode_item(&bytes).ok());
        }
    }
}
