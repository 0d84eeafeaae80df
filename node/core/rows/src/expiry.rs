//! The expiry index, which orders items by their time to live (TTL), and the search for expired items.
//!
//! The space of partition key hashes (tokens) is divided into ranges called slices, and index rows are ordered by time
//! within each slice. An index row has the key `table | EXPIRIES | slice (8 bytes) | second of expiry (8) | token (8) |
//! key`, with big-endian integers, and is written in the same batch as its item. There are few slices, so finding
//! expired items takes a few dozen seeks. Each slice starts at a token of its partition, so a partition's index rows
//! form one key range, like its other rows. A split at the start of a slice moves no row.
//!
//! Guarantees:
//! - An item has an index row exactly if its TTL attribute is a number whose second is 1 or later. An item that the
//!   backfill has not reached has a row only if it was written after TTL was enabled.
//! - The row depends only on the item and on the first token of its partition.

mod due;

pub use due::{DueItems, Window, due};

use crate::{
    access::{ReadError, RowWrite},
    items::EXPIRIES,
};
use bytes::Bytes;
use stator_catalog::{TableDescription, TokenRange};
use stator_item::{Bounds, IndexNumber, RowError, TableId, Token, Value, key, row};

/// Base-2 logarithm of the number of ranges (slices) into which the expiry index divides all partition key hashes. The
/// ranges span the whole table, not each partition.
const SLICES_LOG2: u32 = 6;

/// Byte offsets of the fields of an expiry index key: the start of the hash range (slice), the expiry second, and the
/// partition key hash (token).
const SLICE_AT: usize = 8 + 2;
const SECOND_AT: usize = SLICE_AT + 8;
const TOKEN_AT: usize = SECOND_AT + 8;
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

/// Returns whether a partition boundary at `token` leaves all keys of the expiry index as they are.
pub fn is_slice_start(token: Token) -> bool {
    slice(token, Token::MIN) == token
}

/// Returns the first key hash of each range (slice) into which the expiry index divides a partition.
pub fn slices(tokens: TokenRange) -> impl Iterator<Item = Token> {
    let next = move |slice: &Token| {
        let next = (slice.0 | u64::MAX >> SLICES_LOG2).checked_add(1).map(Token);
        next.filter(|next| *next <= tokens.last)
    };
    std::iter::successors(Some(tokens.first), next)
}

/// Returns the key of an item's row in the expiry index, given the item's own row key.
fn row_key(item: &[u8], first: Token, second: u64) -> Result<Bytes, ReadError> {
    let (table, token) = key::row_key_token(item).map_err(|error| ReadError::damaged("row key", error))?;
    let mut out = prefix(table, slice(token, first), second);
    out.extend_from_slice(&item[SLICE_AT..]);
    Ok(out.into())
}

/// Returns the key prefix of the expiry index rows that are in the key hash range `slice` and expire in `second`.
pub fn prefix(table: TableId, slice: Token, second: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(TOKEN_AT + 32);
    out.extend_from_slice(&table.0.to_be_bytes());
    out.extend_from_slice(&EXPIRIES.0.to_be_bytes());
    out.extend_from_slice(&slice.0.to_be_bytes());
    out.extend_from_slice(&second.to_be_bytes());
    out
}

/// Parses an expiry index key into the expiry second and the item's row key. Returns `None` for any other key.
pub fn item_of(row_key: &[u8]) -> Option<(u64, Bytes)> {
    let second = second_of_row(row_key)?;
    let rest = row_key.get(TOKEN_AT..).filter(|rest| rest.len() > 8)?;
    let mut item = Vec::with_capacity(SLICE_AT + rest.len());
    item.extend_from_slice(&row_key[..8]);
    item.extend_from_slice(&IndexNumber::ITEMS.0.to_be_bytes());
    item.extend_from_slice(rest);
    Some((second, item.into()))
}

/// Returns the expiry second in an expiry index key, or `None` for any other row key of the `Items` column family.
pub fn second_of_row(row_key: &[u8]) -> Option<u64> {
    let (_, rest) = row_key.split_first_chunk::<8>()?;
    let (index, rest) = rest.split_first_chunk::<2>()?;
    let (second, _) = rest.get(8..)?.split_first_chunk::<8>()?;
    (*index == EXPIRIES.0.to_be_bytes()).then(|| u64::from_be_bytes(*second))
}

/// Returns the key range of a partition's expiry index.
pub fn bounds(table: TableId, tokens: TokenRange) -> Bounds {
    key::token_bounds(table, EXPIRIES, tokens.first, tokens.last)
}

/// Returns the changes to the expiry index for a write of an item, given its encoded old and new images.
pub fn row_writes(
    table: &TableDescription,
    first: Token,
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
    let deleted = old.map(|second| Ok(RowWrite { key: row_key(item, first, second)?, value: None }));
    let inserted = new.map(|second| row_put(item, first, second));
    deleted.into_iter().chain(inserted).collect()
}

fn row_put(item: &[u8], first: Token, second: u64) -> Result<RowWrite, ReadError> {
    Ok(RowWrite { key: row_key(item, first, second)?, value: Some(Bytes::from_static(ROW)) })
}

/// Returns the expiry index row that an item must have, or `None` if the item never expires.
pub fn row_of(attribute: &str, first: Token, item: &[u8], encoded_item: &[u8]) -> Result<Option<RowWrite>, ReadError> {
    let second = expiry_second(attribute, encoded_item)?;
    second.map(|second| row_put(item, first, second)).transpose()
}
