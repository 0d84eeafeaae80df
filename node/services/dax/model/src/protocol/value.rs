//! Encodes and decodes DynamoDB attribute values as CBOR.

use crate::protocol::{
    cbor::{Head, Reader, WireError, write_bytes, write_head, write_text},
    number::{read_number, write_number},
};
use bytes::Bytes;
use stator_item::{
    Item, Value, ValueError,
    value::{NESTING_LEVELS_MAX, check_name},
};

/// The CBOR tag of a string set. Like the other set tags, it precedes an array of the members.
const STRING_SET: u64 = 3321;
const NUMBER_SET: u64 = 3322;
const BINARY_SET: u64 = 3323;

/// Decodes one attribute value from the start of `bytes` and returns it with the remaining bytes.
pub fn read_value(bytes: &[u8]) -> Result<(Value, &[u8]), WireError> {
    let mut reader = Reader::new(bytes);
    let value = read_nested(&mut reader, NESTING_LEVELS_MAX, std::convert::identity)?;
    Ok((value, reader.rest()))
}

/// Decodes an attribute value of a request. Lists, maps and sets are returned as [`Value::Encoded`].
pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Value, WireError> {
    read_nested(reader, NESTING_LEVELS_MAX, Value::into_encoded)
}

/// Decodes a value that is nested at most `levels` deep. Applies `finish` to every decoded value, innermost first.
fn read_nested(reader: &mut Reader<'_>, levels: usize, finish: fn(Value) -> Value) -> Result<Value, WireError> {
    let levels = levels.checked_sub(1).ok_or(ValueError::NestedTooDeep)?;
    let value = match reader.head()? {
        Head::Text(length) => Value::String(reader.utf8(length)?.to_owned()),
        Head::Bytes(length) => Value::Binary(Bytes::copy_from_slice(reader.take(length)?)),
        Head::False => Value::Bool(false),
        Head::True => Value::Bool(true),
        Head::Null => Value::Null,
        Head::Array(Some(length)) => {
            // The declared length is untrusted, so do not preallocate: grow the list as elements are decoded.
            let mut list = Vec::new();
            for _ in 0..length {
                list.push(read_nested(reader, levels, finish)?);
            }
            Value::List(list)
        }
        Head::Map(Some(length)) => {
            let mut map = Item::new();
            for _ in 0..length {
                let name = reader.text()?;
                check_name(name).map_err(ValueError::from)?;
                map.insert(name.to_owned(), read_nested(reader, levels, finish)?);
            }
            Value::Map(map)
        }
        Head::Tag(tag @ (STRING_SET | NUMBER_SET | BINARY_SET)) => read_set(tag, reader)?,
        number @ (Head::Unsigned(_) | Head::Negative(_) | Head::Float(_) | Head::Tag(_)) => {
            Value::Number(read_number(number, reader)?)
        }
        Head::Array(None) | Head::Map(None) | Head::Break => {
            return Err(WireError::Unexpected("expected a value of definite length"));
        }
    };
    Ok(finish(value))
}

fn read_set(tag: u64, reader: &mut Reader<'_>) -> Result<Value, WireError> {
    let length = reader.array()?;
    let mut members = Vec::new();
    for _ in 0..length {
        // Set members are scalars, so allow only one nesting level.
        members.push(read_nested(reader, 1, std::convert::identity)?);
    }
    let set = match (tag, Value::set_of(members.clone())) {
        (STRING_SET, None) if length == 0 => return Err(ValueError::EmptyStringSet.into()),
        (NUMBER_SET, None) if length == 0 => return Err(ValueError::EmptyNumberSet.into()),
        (_, None) if length == 0 => return Err(ValueError::EmptyBinarySet.into()),
        (STRING_SET, Some(set @ Value::StringSet(_)))
        | (NUMBER_SET, Some(set @ Value::NumberSet(_)))
        | (BINARY_SET, Some(set @ Value::BinarySet(_))) => set,
        _ => return Err(WireError::Unexpected("a set has members of the wrong type")),
    };
    let duplicates = match &set {
        Value::StringSet(set) if set.len() < members.len() => {
            let text = |member| if let Value::String(text) = member { Some(text) } else { None };
            ValueError::DuplicateStrings(members.into_iter().filter_map(text).collect())
        }
        Value::NumberSet(set) if set.len() < members.len() => ValueError::DuplicateNumbers,
        Value::BinarySet(set) if set.len() < members.len() => {
            let bytes = |member| if let Value::Binary(bytes) = member { Some(bytes) } else { None };
            ValueError::DuplicateBinaries(members.into_iter().filter_map(bytes).collect())
        }
        _ => return Ok(set),
    };
    Err(duplicates.into())
}

/// Decodes the start key of an index page, which is an indefinite-length map from attribute names to values.
pub fn read_attributes(bytes: &[u8]) -> Result<Item, WireError> {
    let mut reader = Reader::new(bytes);
    if reader.head()? != Head::Map(None) {
        return Err(WireError::Unexpected("expected a map of indefinite length"));
    }
    let mut attributes = Item::new();
    loop {
        let name = match reader.head()? {
            Head::Text(length) => reader.utf8(length)?,
            Head::Break => break,
            _ => return Err(WireError::Unexpected("an attribute name is not a text string")),
        };
        check_name(name).map_err(ValueError::from)?;
        attributes.insert(name.to_owned(), read(&mut reader)?);
    }
    reader.end()?;
    Ok(attributes)
}

/// Encodes attributes as an indefinite-length map. The inverse of [`read_attributes`].
pub fn write_attributes(attributes: &[(&str, Value)]) -> Vec<u8> {
    let mut out = Vec::new();
    write_head(Head::Map(None), &mut out);
    for (name, value) in attributes {
        write_text(name, &mut out);
        write_value(value, &mut out);
    }
    write_head(Head::Break, &mut out);
    out
}

/// Appends the CBOR encoding of an attribute value to `out`.
pub fn write_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::String(text) => write_text(text, out),
        Value::Number(number) => write_number(*number, out),
        Value::Binary(bytes) => write_bytes(bytes, out),
        Value::Bool(false) => write_head(Head::False, out),
        Value::Bool(true) => write_head(Head::True, out),
        Value::Null => write_head(Head::Null, out),
        Value::List(list) => {
            write_head(Head::Array(Some(list.len() as u64)), out);
            list.iter().for_each(|value| write_value(value, out));
        }
        Value::Map(map) => {
            write_head(Head::Map(Some(map.len() as u64)), out);
            for (name, value) in map {
                write_text(name, out);
                write_value(value, out);
            }
        }
        Value::StringSet(set) => write_set(STRING_SET, set, |text, out| write_text(text, out), out),
        Value::NumberSet(set) => write_set(NUMBER_SET, set, |number, out| write_number(*number, out), out),
        Value::BinarySet(set) => write_set(BINARY_SET, set, |bytes, out| write_bytes(bytes, out), out),
        Value::Encoded(encoded) => write_value(&encoded.expand(), out),
    }
}

fn write_set<'s, T: 's>(
    tag: u64,
    set: impl IntoIterator<Item = &'s T, IntoIter: ExactSizeIterator>,
    write: impl Fn(&T, &mut Vec<u8>),
    out: &mut Vec<u8>,
) {
    let members = set.into_iter();
    write_head(Head::Tag(tag), out);
    write_head(Head::Array(Some(members.len() as u64)), out);
    members.for_each(|member| write(member, out));
}
