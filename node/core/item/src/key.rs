//! Primary keys: their types, their order-preserving byte encoding, and the partition key hash (token).

mod layout;
mod ordered;
mod position;
#[cfg(test)]
mod tests;

pub use layout::{
    Bounds, RowKey, TOKEN_PREFIX_BYTES, compound_hash_prefix, compound_row_key, decode_compound_row_key,
    decode_row_key, hash_bounds, hash_prefix, index_row_key, position_bounds, prefix_bounds, prefix_end, row_key,
    row_key_index, row_key_position, successor, token_bounds,
};
pub use position::KeyPosition;

use crate::{number::Number, value::Value};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Type of a key attribute (`AttributeType` of AttributeDefinition).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum KeyType {
    /// Type `S`.
    String,
    /// Type `N`.
    Number,
    /// Type `B`.
    Binary,
}

impl KeyType {
    /// Returns the DynamoDB type descriptor: `S`, `N` or `B`.
    pub fn name(self) -> &'static str {
        match self {
            KeyType::String => "S",
            KeyType::Number => "N",
            KeyType::Binary => "B",
        }
    }

    /// Parses the type descriptor `S`, `N` or `B`.
    pub fn from_name(name: &str) -> Option<KeyType> {
        match name {
            "S" => Some(KeyType::String),
            "N" => Some(KeyType::Number),
            "B" => Some(KeyType::Binary),
            _ => None,
        }
    }
}

/// The value of one key attribute. Values of one type are ordered as DynamoDB orders them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum KeyPart {
    /// A string, ordered by its UTF-8 bytes.
    String(String),
    /// A number, ordered numerically.
    Number(Number),
    /// A binary, ordered by its unsigned bytes.
    Binary(Bytes),
}

impl KeyPart {
    /// Converts a string, number or binary into a key value, or returns `None` for other types. Does not check that the
    /// value is non-empty or within the length limit.
    pub fn from_value(value: &Value) -> Option<KeyPart> {
        match value {
            Value::String(text) => Some(KeyPart::String(text.clone())),
            Value::Number(number) => Some(KeyPart::Number(*number)),
            Value::Binary(bytes) => Some(KeyPart::Binary(bytes.clone())),
            _ => None,
        }
    }

    /// Converts the key value into an attribute value.
    pub fn to_value(&self) -> Value {
        match self {
            KeyPart::String(text) => Value::String(text.clone()),
            KeyPart::Number(number) => Value::Number(*number),
            KeyPart::Binary(bytes) => Value::Binary(bytes.clone()),
        }
    }

    /// Returns the type of the key value.
    pub fn key_type(&self) -> KeyType {
        match self {
            KeyPart::String(_) => KeyType::String,
            KeyPart::Number(_) => KeyType::Number,
            KeyPart::Binary(_) => KeyType::Binary,
        }
    }

    /// Returns the size of the value in bytes as DynamoDB counts it, excluding the attribute name.
    pub fn size(&self) -> usize {
        match self {
            KeyPart::String(text) => text.len(),
            KeyPart::Number(number) => number.size(),
            KeyPart::Binary(bytes) => bytes.len(),
        }
    }

    /// Returns whether this is an empty string or binary, which is not allowed in a key.
    pub fn is_empty(&self) -> bool {
        match self {
            KeyPart::String(text) => text.is_empty(),
            KeyPart::Number(_) => false,
            KeyPart::Binary(bytes) => bytes.is_empty(),
        }
    }
}

/// An item's primary key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Key {
    /// The partition key value.
    pub hash: KeyPart,
    /// The sort key value, if the table has a sort key.
    pub range: Option<KeyPart>,
}

impl Key {
    /// Returns the token (hash) of the partition key.
    pub fn token(&self) -> Token {
        Token::of(&self.hash)
    }

    /// Returns the item's position, which determines its partition.
    pub fn position(&self) -> KeyPosition {
        KeyPosition::of(std::slice::from_ref(&self.hash), self.range.as_slice())
    }
}

/// The XXH3-64 hash of an item's encoded partition key. Rows are ordered by it first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Token(pub u64);

impl Token {
    /// The lowest partition key hash.
    pub const MIN: Token = Token(0);
    /// The highest partition key hash.
    pub const MAX: Token = Token(u64::MAX);

    /// Returns the hash of a partition key value.
    pub fn of(hash: &KeyPart) -> Token {
        let mut encoded = Vec::with_capacity(hash.encoded_capacity());
        hash.encode_into(&mut encoded);
        Token::of_encoded(&encoded)
    }

    /// Returns the hash of an index's partition key, which may consist of several attributes.
    pub fn of_all(hash: &[KeyPart]) -> Token {
        let mut encoded = Vec::with_capacity(hash.iter().map(KeyPart::encoded_capacity).sum());
        hash.iter().for_each(|part| part.encode_into(&mut encoded));
        Token::of_encoded(&encoded)
    }

    fn of_encoded(hash: &[u8]) -> Token {
        Token(xxh3_64(hash))
    }
}

/// An error from decoding a stored row key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    /// The bytes end in the middle of the key.
    #[error("a stored row key is corrupt: it ends too early")]
    Truncated,
    /// A string value in the key is not valid UTF-8.
    #[error("a stored row key is corrupt: it has a string that is not valid UTF-8")]
    NotUtf8,
    /// A zero byte is followed by neither the escape marker nor the end marker.
    #[error("a stored row key is corrupt: a string or binary value in it has an invalid escape sequence")]
    BadEscape,
    /// A number in the key is not canonically encoded.
    #[error("a stored row key is corrupt: it has an incorrectly encoded number")]
    BadNumber,
    /// Bytes remain after the last key attribute.
    #[error("a stored row key is corrupt: it has extra bytes after its last attribute")]
    TrailingBytes,
    /// The hash stored in the row key does not match the partition key.
    #[error("a stored row key is corrupt: the hash in it does not match its partition key")]
    WrongToken,
    /// The row key has too few attribute values to contain a partition key.
    #[error("a stored row key is corrupt: its partition key is missing")]
    NoParts,
}
