//! Rows: the stored form of an item under its row key.
//!
//! A row consists of a version byte, a header (when and where the item was last written), the item's size as DynamoDB
//! counts it, and the encoded item. The size is stored so that queries need not recompute it. Replies and writes that
//! are not applied yet hold encoded items without a header, and there the format version of the enclosing record
//! applies.
//!
//! Equal items have equal encodings. The decoders are safe on untrusted input: they accept only the bytes that the
//! encoders produce, and their recursion and allocation are bounded by the input length.

mod damage;
pub(crate) mod decode;
mod encode;
mod encoded;
mod serde;
#[cfg(test)]
mod tests;
pub(crate) mod view;

pub use damage::{Damage, RowError};
pub use decode::{decode_item, get_binary, get_item_attribute};
pub use encode::{encode_item_into, item_encoding};
pub use encoded::{EncodedValue, decode_item_shallow};

use crate::{
    size::{item_size, item_size_encoded},
    timestamp::Timestamp,
    value::{Item, NESTING_LEVELS_MAX, Value},
};

/// The format version of the rows that this release writes.
pub const ROW_VERSION: u8 = 3;
/// Number of bytes in a row before the encoded item.
pub const ROW_HEADER_BYTES: usize = 1 + Timestamp::BYTES + 1 + size_of::<u32>();
/// Maximum nesting depth that the row decoders accept. It is above the limit for items, so that a limit on requests can
/// never make a stored row unreadable.
pub const DECODED_LEVELS_MAX: usize = 2 * NESTING_LEVELS_MAX;

/// Metadata about the last write to an item.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RowHeader {
    /// The timestamp of the last write, which is the item's version. It increases with every write.
    pub written: Timestamp,
    /// The region that wrote the item, where 0 means the local region. Currently always 0.
    pub origin: u8,
}

/// A row with a parsed header and an item that is not decoded or validated yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row<'a> {
    /// Metadata about the last write.
    pub header: RowHeader,
    /// The item's size in bytes, as DynamoDB counts it.
    pub item_bytes: usize,
    /// The item in the row encoding.
    pub encoded_item: &'a [u8],
}

/// Encodes a header and an item as a row.
pub fn encode_row(header: &RowHeader, item: &Item) -> Vec<u8> {
    let mut row = Vec::with_capacity(ROW_HEADER_BYTES + 256);
    write_header(header, item_size(item), &mut row);
    encode_item_into(item, &mut row);
    row
}

/// Builds a row from an item that is already encoded. `item_bytes` is the item's size as DynamoDB counts it.
pub fn encode_row_of(header: &RowHeader, item_bytes: usize, encoded_item: &[u8]) -> Vec<u8> {
    debug_assert_eq!(item_size_encoded(encoded_item), Ok(item_bytes), "the size in the row header must match the item");
    let mut row = Vec::with_capacity(ROW_HEADER_BYTES + encoded_item.len());
    write_header(header, item_bytes, &mut row);
    row.extend_from_slice(encoded_item);
    row
}

fn write_header(header: &RowHeader, item_bytes: usize, row: &mut Vec<u8>) {
    row.push(ROW_VERSION);
    row.extend_from_slice(&header.written.to_bytes());
    row.push(header.origin);
    let item_bytes = u32::try_from(item_bytes).expect("the item size limit is far below u32::MAX");
    row.extend_from_slice(&item_bytes.to_be_bytes());
}

/// Splits a row into header, item size and encoded item. Neither the item nor its stored size is validated.
pub fn split_row(row: &[u8]) -> Result<Row<'_>, RowError> {
    const TRUNCATED: RowError = RowError::Damaged(Damage::TruncatedHeader);
    let (&version, rest) = row.split_first().ok_or(TRUNCATED)?;
    if version != ROW_VERSION {
        return Err(RowError::UnknownVersion(version));
    }
    let (written, rest) = rest.split_first_chunk().ok_or(TRUNCATED)?;
    let (&origin, rest) = rest.split_first().ok_or(TRUNCATED)?;
    let (item_bytes, encoded_item) = rest.split_first_chunk().ok_or(TRUNCATED)?;
    let header = RowHeader { written: Timestamp::from_bytes(*written), origin };
    Ok(Row { header, item_bytes: u32::from_be_bytes(*item_bytes) as usize, encoded_item })
}

/// Decodes and fully validates a row, including its stored item size.
pub fn decode_row(row: &[u8]) -> Result<(RowHeader, Item), RowError> {
    let Row { header, item_bytes, encoded_item } = split_row(row)?;
    let item = decode_item(encoded_item)?;
    if item_size(&item) != item_bytes {
        return Err(RowError::Damaged(Damage::WrongSize));
    }
    Ok((header, item))
}

/// Decodes one top-level attribute of a row. The other attributes are skipped without validation.
pub fn get_attribute(row: &[u8], name: &str) -> Result<Option<Value>, RowError> {
    get_item_attribute(split_row(row)?.encoded_item, name)
}
