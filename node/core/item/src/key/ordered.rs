//! The order-preserving encoding of key values: byte order equals key order, and no encoding is a prefix of another.
//!
//! In a string or binary, each zero byte is followed by 0xff, and the value ends with 0x00 0x01. Numbers use
//! `Number::encode_ordered`.

use super::{KeyError, KeyPart, KeyType};
use crate::number::Number;
use bytes::Bytes;

const ESCAPED_ZERO: u8 = 0xff;
const END: u8 = 0x01;

impl KeyPart {
    /// Appends the order-preserving encoding of this key value to `out`.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        self.encode_prefix_into(out);
        if !matches!(self, KeyPart::Number(_)) {
            out.extend_from_slice(&[0, END]);
        }
    }

    /// Appends the encoding without its terminator, for `begins_with`. The result is a prefix of the encoding of every
    /// string or binary that starts with this value. A number is never a prefix of another, so it is encoded in full.
    pub fn encode_prefix_into(&self, out: &mut Vec<u8>) {
        match self {
            KeyPart::String(text) => escape(text.as_bytes(), out),
            KeyPart::Number(number) => number.encode_ordered(out),
            KeyPart::Binary(bytes) => escape(bytes, out),
        }
    }

    /// Decodes one key value of type `key_type` from the start of `input`, and advances `input`. On an error, `input`
    /// is unchanged.
    pub fn decode(key_type: KeyType, input: &mut &[u8]) -> Result<KeyPart, KeyError> {
        match key_type {
            KeyType::String => {
                let mut rest = *input;
                let text = String::from_utf8(unescape(&mut rest)?).map_err(|_| KeyError::NotUtf8)?;
                *input = rest;
                Ok(KeyPart::String(text))
            }
            KeyType::Binary => unescape(input).map(|bytes| KeyPart::Binary(Bytes::from(bytes))),
            KeyType::Number => Number::decode_ordered(input).map(KeyPart::Number).ok_or(KeyError::BadNumber),
        }
    }

    /// Returns the buffer capacity to reserve for the encoding. It is sufficient unless the value contains zero bytes.
    pub(super) fn encoded_capacity(&self) -> usize {
        match self {
            KeyPart::Number(_) => 22,
            part => part.size() + 2,
        }
    }
}

fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    let mut chunks = bytes.split(|byte| *byte == 0);
    out.extend_from_slice(chunks.next().unwrap_or_default());
    for chunk in chunks {
        out.extend_from_slice(&[0, ESCAPED_ZERO]);
        out.extend_from_slice(chunk);
    }
}

fn unescape(input: &mut &[u8]) -> Result<Vec<u8>, KeyError> {
    let mut bytes = Vec::new();
    let mut rest = *input;
    loop {
        let zero = rest.iter().position(|byte| *byte == 0).ok_or(KeyError::Truncated)?;
        let (chunk, tail) = rest.split_at(zero);
        bytes.extend_from_slice(chunk);
        match tail {
            [_, ESCAPED_ZERO, tail @ ..] => {
                bytes.push(0);
                rest = tail;
            }
            [_, END, tail @ ..] => {
                *input = tail;
                return Ok(bytes);
            }
            [_, _, ..] => return Err(KeyError::BadEscape),
            _ => return Err(KeyError::Truncated),
        }
    }
}
