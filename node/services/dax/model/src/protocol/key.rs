//! Encodes and decodes primary keys, which DAX sends as byte strings. A number has several encodings, so equal keys can
//! have different bytes.

use crate::protocol::{
    cbor::{Head, Reader, WireError, write_bytes, write_text},
    lex_decimal,
    number::{read_number, write_number},
};
use bytes::Bytes;
use stator_item::{Key, KeyPart, KeyType};

/// The types of a table's key attributes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyTypes {
    /// The type of the partition key.
    pub hash: KeyType,
    /// The type of the sort key, if the table has one.
    pub range: Option<KeyType>,
}

/// Decodes a primary key. Does not check for empty or oversized key values: the caller validates those against the
/// table.
pub fn read_key(bytes: &[u8], types: KeyTypes) -> Result<Key, WireError> {
    let Some(range_type) = types.range else {
        return Ok(Key { hash: read_hash_only_key(bytes, types.hash)?, range: None });
    };
    let mut reader = Reader::new(bytes);
    let hash = read_hash(&mut reader, types.hash)?;
    let range = match range_type {
        KeyType::Number => KeyPart::Number(lex_decimal::read(reader.rest())?),
        other => read_raw(reader.rest(), other)?,
    };
    Ok(Key { hash, range: Some(range) })
}

/// Like [`read_key`], for the request argument that wraps the key in a byte string.
pub fn read_key_argument(argument: &[u8], types: KeyTypes) -> Result<Key, WireError> {
    let mut reader = Reader::new(argument);
    let Head::Bytes(length) = reader.head()? else { return Err(WireError::Unexpected("expected a byte string")) };
    read_key(reader.take(length)?, types)
}

/// Encodes a primary key in the canonical form, which all DAX clients decode correctly.
pub fn write_key(key: &Key, out: &mut Vec<u8>) {
    let Some(range) = &key.range else { return write_hash_only_key(&key.hash, out) };
    match &key.hash {
        KeyPart::String(text) => write_text(text, out),
        KeyPart::Number(number) => write_number(*number, out),
        KeyPart::Binary(bytes) => write_bytes(bytes, out),
    }
    match range {
        KeyPart::String(text) => out.extend(text.as_bytes()),
        KeyPart::Number(number) => lex_decimal::write(*number, out),
        KeyPart::Binary(bytes) => out.extend(bytes),
    }
}

fn write_hash_only_key(hash: &KeyPart, out: &mut Vec<u8>) {
    match hash {
        KeyPart::String(text) => out.extend(text.as_bytes()),
        KeyPart::Number(number) => write_number(*number, out),
        KeyPart::Binary(bytes) => out.extend(bytes),
    }
}

fn read_hash_only_key(bytes: &[u8], key_type: KeyType) -> Result<KeyPart, WireError> {
    if key_type != KeyType::Number {
        return read_raw(bytes, key_type);
    }
    let mut reader = Reader::new(bytes);
    let hash = read_hash(&mut reader, key_type)?;
    reader.end()?;
    Ok(hash)
}

fn read_hash(reader: &mut Reader<'_>, key_type: KeyType) -> Result<KeyPart, WireError> {
    Ok(match key_type {
        KeyType::String => KeyPart::String(reader.text()?.to_owned()),
        KeyType::Binary => KeyPart::Binary(reader.bytes()?),
        KeyType::Number => {
            let head = reader.head()?;
            KeyPart::Number(read_number(head, reader)?)
        }
    })
}

/// Decodes all of `bytes` as a string or binary key value that has no CBOR head.
fn read_raw(bytes: &[u8], key_type: KeyType) -> Result<KeyPart, WireError> {
    if key_type == KeyType::Binary {
        return Ok(KeyPart::Binary(Bytes::copy_from_slice(bytes)));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| WireError::Unexpected("a key is not valid UTF-8"))?;
    Ok(KeyPart::String(text.to_owned()))
}
