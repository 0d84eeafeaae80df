//! Encodes items in the row encoding.
//!
//! - An item is an attribute count, then each attribute's name and value, sorted by name.
//! - A name is a length, then the bytes.
//! - A value is a type tag, then a payload. A string or binary has a length and the bytes. A number has its compact
//!   encoding. A list, map or set has the byte length of the rest, a count and the elements (sorted, in a set).
//!
//! Counts and lengths are varints (base 128, least significant group first).

use super::view::tag;
use crate::{
    plain::is_plain,
    size::value_size,
    value::{Item, Value},
};

/// Bytes that an attribute needs besides its name and its value's payload: two lengths and a type tag.
const ATTRIBUTE_OVERHEAD_BYTES: usize = 7;

/// Encodes an item without a row header.
pub fn item_encoding(item: &Item) -> Vec<u8> {
    let mut out = Vec::with_capacity(estimated_bytes(item));
    encode_item_into(item, &mut out);
    out
}

/// Estimates the length of an item's encoding. The estimate can be too low for a decoded list, map or set.
fn estimated_bytes(item: &Item) -> usize {
    let payload_bytes = |value: &Value| match value {
        Value::Encoded(encoded) => encoded.encoded_bytes(),
        value => value_size(value),
    };
    1 + item.iter().map(|(name, value)| ATTRIBUTE_OVERHEAD_BYTES + name.len() + payload_bytes(value)).sum::<usize>()
}

/// Appends the encoded item to `out`, without a row header.
pub fn encode_item_into(item: &Item, out: &mut Vec<u8>) {
    write_varint(item.len(), out);
    for (name, value) in item {
        write_bytes(name.as_bytes(), out);
        write_value(value, out);
    }
}

pub(super) fn write_value(value: &Value, out: &mut Vec<u8>) {
    out.push(tag_of(value));
    match value {
        Value::String(text) => write_bytes(text.as_bytes(), out),
        Value::Number(number) => number.encode_compact(out),
        Value::Binary(bytes) => write_bytes(bytes, out),
        Value::Bool(_) | Value::Null => {}
        Value::List(values) => write_body(out, |out| {
            write_varint(values.len(), out);
            values.iter().for_each(|value| write_value(value, out));
        }),
        Value::Map(item) => write_body(out, |out| encode_item_into(item, out)),
        Value::StringSet(set) => write_body(out, |out| {
            write_varint(set.len(), out);
            set.iter().for_each(|text| write_bytes(text.as_bytes(), out));
        }),
        Value::NumberSet(set) => write_body(out, |out| {
            write_varint(set.len(), out);
            set.iter().for_each(|number| number.encode_compact(out));
        }),
        Value::BinarySet(set) => write_body(out, |out| {
            write_varint(set.len(), out);
            set.iter().for_each(|bytes| write_bytes(bytes, out));
        }),
        Value::Encoded(encoded) => out.extend_from_slice(encoded.body()),
    }
}

fn tag_of(value: &Value) -> u8 {
    match value {
        Value::String(text) if is_plain(text.as_bytes()) => tag::PLAIN_STRING,
        Value::String(_) => tag::STRING,
        Value::Number(_) => tag::NUMBER,
        Value::Binary(_) => tag::BINARY,
        Value::Bool(false) => tag::FALSE,
        Value::Bool(true) => tag::TRUE,
        Value::Null => tag::NULL,
        Value::List(_) => tag::LIST,
        Value::Map(_) => tag::MAP,
        Value::StringSet(_) => tag::STRING_SET,
        Value::NumberSet(_) => tag::NUMBER_SET,
        Value::BinarySet(_) => tag::BINARY_SET,
        Value::Encoded(encoded) => encoded.tag(),
    }
}

/// Calls `write`, and prefixes the bytes that it appends with their length.
fn write_body(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let end = out.len();
    write_varint(end - start, out);
    let length_bytes = out.len() - end;
    out[start..].rotate_right(length_bytes);
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_varint(bytes.len(), out);
    out.extend_from_slice(bytes);
}

fn write_varint(mut value: usize, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
