//! The expiry index, which orders items by their time to live (TTL), and the search for expired items.
//!
//! The tokens are divided into ranges called slices, and index rows are ordered by time within each slice. There are
//! few slices, so finding expired items takes a few dozen seeks. An index row is written in the same batch as its item,
//! and has this key, with big-endian integers:
//!
//! ```text
//! table | EXPIRIES | slice (8 bytes) | padding | second of expiry (8) | token (8) | key | length of the padding (1)
//! ```
//!
//! Each slice starts at a token of its partition, so a partition's index rows lie in its span, like its other rows. If
//! the partition shares that token with a neighbour, the padding is the key of its own first position in the token.
//! Otherwise the padding is empty. A split at the start of a slice moves no row.
//!
//! Guarantees:
//! - An item has an index row exactly if its TTL attribute is a number whose second is 1 or later. An item that the
//!   backfill has not reached has a row only if it was written after TTL was enabled.
//! - The row depends only on the item and on the span of its partition.

mod due;

pub use due::{DueItems, Window, due};

use crate::{
    access::{ReadError, RowWrite},
    items::EXPIRIES,
};
use bytes::Bytes;
use stator_catalog::{KeySpan, TableDescription};
use stator_item::{Bounds, IndexNumber, KeyPosition, RowError, TableId, Token, Value, key, row};

/// Base-2 logarithm of the number of ranges (slices) into which the expiry index divides all partition key hashes. The
/// ranges span the whole table, not each partition.
const SLICES_LOG2: u32 = 6;

/// Byte offsets in an expiry index key: of the slice, and of the padding that follows it.
const SLICE_AT: usize = 8 + 2;
const PADDING_AT: usize = SLICE_AT + 8;
/// The value of every expiry row: only a format version. All information is in the row's key.
const ROW: &[u8] = &[1];

/// Returns an item's expiry time in seconds since the Unix epoch, or `None` if it never expires. Fractions are rounded
/// up, so that no item is deleted early.
pub fn expiry_second(attribute: &str, encoded_item: &[u8]) -> Result<Option<u64>, RowError> {
    let value = row::get_item_attribute(encoded_item, attribute)?;
    let Some(Value::Number(number)) = value else { return Ok(None) };
    Ok(number.to_i64_ceil().and_then(|second| u64::try_from(second).ok()).filter(|second| *second > 0))
}

/// Returns the start of the expiry index's hash range (slice) that contains the partition key hash `token`, in a
/// partition whose hashes start at `first`.
pub fn slice(token: Token, first: Token) -> Token {
    let within = u64::MAX >> SLICES_LOG2;
    Token(token.0 & !within).max(first)
}

/// Returns whether a partition that begins at `position` leaves all keys of the expiry index as they are.
pub fn is_slice_start(position: KeyPosition) -> bool {
    slice(position.token(), Token::MIN).start() == position
}

/// Returns the first token of each slice into which the expiry index divides a partition.
pub fn slices(span: KeySpan) -> impl Iterator<Item = Token> {
    let (first, last) = span.tokens().into_inner();
    let next = move |slice: &Token| {
        let next = (slice.0 | u64::MAX >> SLICES_LOG2).checked_add(1).map(Token);
        next.filter(|next| *next <= last)
    };
    std::iter::successors(Some(first), next)
}

/// Returns the key of an item's row in the expiry index, given the item's own row key.
fn row_key(item: &[u8], span: &KeySpan, second: u64) -> Result<Bytes, ReadError> {
    let (table, position) = key::row_key_position(item).map_err(|error| ReadError::damaged("row key", error))?;
    let mut out = prefix(table, span, slice(position.token(), span.first.token()), second);
    let padding_bytes = out.len() - PADDING_AT - size_of::<u64>();
    out.extend_from_slice(&item[SLICE_AT..]);
    out.push(padding_bytes as u8);
    Ok(out.into())
}

/// Returns the key prefix of the rows that expire in `second`, in one slice of the partition with `span`.
pub fn prefix(table: TableId, span: &KeySpan, slice: Token, second: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(PADDING_AT + 48);
    out.extend_from_slice(&table.0.to_be_bytes());
    out.extend_from_slice(&EXPIRIES.0.to_be_bytes());
    out.extend_from_slice(&slice.0.to_be_bytes());
    if !span.has_whole_token(slice) {
        out.extend_from_slice(span.first.max(slice.start()).padded_key());
    }
    out.extend_from_slice(&second.to_be_bytes());
    out
}

/// Returns the expiry second in an expiry index key, and the item's token and key.
fn parse(row_key: &[u8]) -> Option<(u64, &[u8])> {
    let (padding_bytes, rest) = row_key.split_last()?;
    let (second, item) = rest.get(PADDING_AT + usize::from(*padding_bytes)..)?.split_first_chunk::<8>()?;
    (key::row_key_index(row_key) == Some(EXPIRIES)).then_some((u64::from_be_bytes(*second), item))
}

/// Parses an expiry index key into the expiry second and the item's row key. Returns `None` for any other key.
pub fn item_of(row_key: &[u8]) -> Option<(u64, Bytes)> {
    let (second, item) = parse(row_key).filter(|(_, item)| item.len() > 8)?;
    Some((second, [&row_key[..8], &IndexNumber::ITEMS.0.to_be_bytes()[..], item].concat().into()))
}

/// Returns the expiry second in an expiry index key, or `None` for any other row key of the `Items` column family.
pub fn second_of_row(row_key: &[u8]) -> Option<u64> {
    parse(row_key).map(|(second, _)| second)
}

/// Returns the key range of a partition's expiry index.
pub fn bounds(table: TableId, span: KeySpan) -> Bounds {
    span.bounds(table, EXPIRIES)
}

/// Returns the changes to the expiry index for a write of an item, given its encoded old and new images.
pub fn row_writes(
    table: &TableDescription,
    span: &KeySpan,
    item: &[u8],
    (old, new): (Option<&Bytes>, Option<&Bytes>),
) -> Result<Vec<RowWrite>, ReadError> {
    let Some(attribute) = table.expiry_attribute() else { return Ok(Vec::new()) };
    let second = |image: Option<&Bytes>| -> Result<Option<u64>, RowError> {
        Ok(image.map(|image| expiry_second(attribute, image)).transpose()?.flatten())
    };
    let (old, new) = (second(old)?, second(new)?);
    if old == new {
        return Ok(Vec::new());
    }
    let deleted = old.map(|second| Ok(RowWrite { key: row_key(item, span, second)?, value: None }));
    let inserted = new.map(|second| row_put(item, span, second));
    deleted.into_iter().chain(inserted).collect()
}

fn row_put(item: &[u8], span: &KeySpan, second: u64) -> Result<RowWrite, ReadError> {
    Ok(RowWrite { key: row_key(item, span, second)?, value: Some(Bytes::from_static(ROW)) })
}

/// Returns the expiry index row that an item must have, or `None` if the item never expires.
pub fn row_of(
    attribute: &str,
    span: &KeySpan,
    item: &[u8],
    encoded_item: &[u8],
) -> Result<Option<RowWrite>, ReadError> {
    let second = expiry_second(attribute, encoded_item)?;
    second.map(|second| row_put(item, span, second)).transpose()
}
