//! Decodes items from the row encoding.

use super::{
    DECODED_LEVELS_MAX, Damage, RowError,
    view::{Attributes, Elements, Reader, View, tagged_string, utf8},
};
use crate::value::{Item, Value};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Decodes and validates an encoded item. Trailing bytes are an error.
pub fn decode_item(encoded_item: &[u8]) -> Result<Item, RowError> {
    build_item(Attributes::of(encoded_item)?, DECODED_LEVELS_MAX)
}

/// Decodes one top-level attribute of an encoded item. The other attributes are skipped without validation.
pub fn get_item_attribute(encoded_item: &[u8], name: &str) -> Result<Option<Value>, RowError> {
    match Attributes::of(encoded_item)?.find(name)? {
        Some(view) => build_value(view, DECODED_LEVELS_MAX).map(Some),
        None => Ok(None),
    }
}

/// Returns the bytes of a top-level binary attribute of an encoded item, or `None` if the attribute is missing or not
/// binary. The other attributes are skipped without validation.
pub fn get_binary<'i>(encoded_item: &'i [u8], name: &str) -> Result<Option<&'i [u8]>, RowError> {
    Ok(match Attributes::of(encoded_item)?.find(name)? {
        Some(View::Binary(bytes)) => Some(bytes),
        _ => None,
    })
}

fn build_item(mut attributes: Attributes<'_>, levels_left: usize) -> Result<Item, RowError> {
    let mut item = Item::new();
    while let Some((name, reader)) = attributes.next()? {
        item.insert(utf8(name)?.to_owned(), build_value(reader.value()?, levels_left)?);
    }
    Ok(item)
}

pub(super) fn build_value(view: View<'_>, levels_left: usize) -> Result<Value, RowError> {
    Ok(match view {
        View::Null => Value::Null,
        View::Bool(value) => Value::Bool(value),
        View::PlainString(text) => Value::String(tagged_string(text, true)?.to_owned()),
        View::String(text) => Value::String(tagged_string(text, false)?.to_owned()),
        View::Number(number) => Value::Number(number),
        View::Binary(bytes) => Value::Binary(Bytes::copy_from_slice(bytes)),
        View::List(elements) => Value::List(build_list(elements, one_level_less(levels_left)?)?),
        View::Map(attributes) => Value::Map(build_item(attributes, one_level_less(levels_left)?)?),
        View::StringSet(elements) => Value::StringSet(build_set(elements, |reader| reader.text(), str::to_owned)?),
        View::NumberSet(elements) => Value::NumberSet(build_set(elements, |reader| reader.number(), |number| number)?),
        View::BinarySet(elements) => {
            Value::BinarySet(build_set(elements, |reader| reader.bytes(), Bytes::copy_from_slice)?)
        }
    })
}

fn build_list(mut elements: Elements<'_>, levels_left: usize) -> Result<Vec<Value>, RowError> {
    // Cap the preallocation, because a `Value` takes far more memory than its smallest encoding of one byte.
    let mut values = Vec::with_capacity(elements.left().min(64));
    while let Some(reader) = elements.next()? {
        values.push(build_value(reader.value()?, levels_left)?);
    }
    Ok(values)
}

fn build_set<'a, T: PartialOrd + Copy, E: Ord>(
    elements: Elements<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, RowError>,
    own: impl Fn(T) -> E,
) -> Result<BTreeSet<E>, RowError> {
    let mut set = BTreeSet::new();
    elements.for_each_of_set(read, |element| {
        set.insert(own(element));
    })?;
    Ok(set)
}

/// Returns the nesting levels that remain inside a list or map, or an error if the limit has been reached.
pub(crate) fn one_level_less(levels_left: usize) -> Result<usize, RowError> {
    levels_left.checked_sub(1).ok_or(RowError::Damaged(Damage::TooDeep))
}
