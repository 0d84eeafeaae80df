//! Helpers that write JSON response bodies directly to a buffer, without building a tree. Members appear in the order
//! in which they are written. The item operations use alphabetical order, as AWS does.

use crate::Error;
use std::io::Write as _;

/// Writes `text` as a quoted and escaped JSON string.
#[inline]
pub fn string(text: &str, out: &mut Vec<u8>) {
    stator_item::json::write_string(text, out);
}

/// Writes an item in the row encoding as DynamoDB JSON.
pub fn item(encoded_item: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    out.reserve(encoded_item.len() * 5 / 4);
    stator_item::json::write_row_item_json(encoded_item, out)
        .map_err(|error| Error::Internal(format!("An item could not be read: {error}")))
}

/// Writes an unsigned integer as JSON.
pub fn integer(number: u64, out: &mut Vec<u8>) {
    write!(out, "{number}").expect("writing to memory cannot fail");
}

/// Writes a time in milliseconds since the Unix epoch as seconds, with three decimal places.
pub fn seconds(ms: u64, out: &mut Vec<u8>) {
    write!(out, "{}.{:03}", ms / 1_000, ms % 1_000).expect("writing to memory cannot fail");
}

/// Writes a boolean as JSON.
#[inline]
pub fn flag(value: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(if value { b"true" } else { b"false" });
}

/// Writes a finite floating-point number as JSON.
pub fn number(number: f64, out: &mut Vec<u8>) {
    debug_assert!(number.is_finite(), "JSON cannot represent NaN or infinity");
    write!(out, "{number:?}").expect("writing to memory cannot fail");
}

/// Writes a JSON array, inserting commas between the elements.
pub struct List<'o> {
    out: &'o mut Vec<u8>,
    empty: bool,
}

impl<'o> List<'o> {
    /// Writes the opening bracket.
    #[inline]
    pub fn begin(out: &'o mut Vec<u8>) -> List<'o> {
        out.push(b'[');
        List { out, empty: true }
    }

    /// Starts the next element and returns the buffer to write it to.
    #[inline]
    pub fn element(&mut self) -> &mut Vec<u8> {
        if !std::mem::replace(&mut self.empty, false) {
            self.out.push(b',');
        }
        self.out
    }

    /// Writes the closing bracket.
    #[inline]
    pub fn end(self) {
        self.out.push(b']');
    }
}

/// Writes a JSON object, inserting commas between the members.
pub struct Object<'o> {
    out: &'o mut Vec<u8>,
    empty: bool,
}

impl<'o> Object<'o> {
    /// Writes the opening brace.
    #[inline]
    pub fn begin(out: &'o mut Vec<u8>) -> Object<'o> {
        out.push(b'{');
        Object { out, empty: true }
    }

    /// Writes a member's name and returns the buffer to write its value to.
    #[inline]
    pub fn member(&mut self, name: &str) -> &mut Vec<u8> {
        if !std::mem::replace(&mut self.empty, false) {
            self.out.push(b',');
        }
        string(name, self.out);
        self.out.push(b':');
        self.out
    }

    /// Writes the closing brace.
    #[inline]
    pub fn end(self) {
        self.out.push(b'}');
    }
}
