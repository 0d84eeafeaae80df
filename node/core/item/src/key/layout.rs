//! The layout of row keys: `table id (8 bytes) | index number (2) | token (8) | partition key | sort key`. The token is
//! the hash of the partition key. Integers are big-endian.
//!
//! With this layout, a partition's rows are contiguous within each index number, an item collection's rows are
//! contiguous and sorted, and a sort key condition is a range of row keys. Range starts are inclusive and ends are
//! exclusive. A missing end means that the range is unbounded.

use super::{Key, KeyError, KeyPart, KeyPosition, KeyType, Token};
use crate::id::{IndexNumber, TableId};

/// A range of row keys: an inclusive start and an exclusive end. An end of `None` means unbounded.
pub type Bounds = (Vec<u8>, Option<Vec<u8>>);

/// Length in bytes of a row key's fixed prefix: table ID, index number and partition key hash (token).
pub const TOKEN_PREFIX_BYTES: usize = 8 + 2 + 8;

/// Returns the row key of an item.
pub fn row_key(table: TableId, index: IndexNumber, key: &Key) -> Vec<u8> {
    match &key.range {
        None => encode(table, index, &[&key.hash]),
        Some(range) => encode(table, index, &[&key.hash, range]),
    }
}

/// Returns the row key of an item's entry in a local secondary index. The table's sort key is appended, because several
/// items may share the index's sort key.
pub fn index_row_key(
    table: TableId,
    index: IndexNumber,
    hash: &KeyPart,
    index_range: &KeyPart,
    base_range: &KeyPart,
) -> Vec<u8> {
    encode(table, index, &[hash, index_range, base_range])
}

/// Returns the common prefix of all row keys with this partition key. Appending an encoded sort key gives an item's row
/// key.
pub fn hash_prefix(table: TableId, index: IndexNumber, hash: &KeyPart) -> Vec<u8> {
    encode(table, index, &[hash])
}

/// Returns the row key of an entry in a global secondary index. Its hash (token) covers all attributes of the partition
/// key.
pub fn compound_row_key(table: TableId, hash: &[KeyPart], rest: &[&KeyPart]) -> Vec<u8> {
    let mut out = compound_hash_prefix(table, hash);
    rest.iter().for_each(|part| part.encode_into(&mut out));
    out
}

/// Returns the common prefix of all row keys with this partition key in a global secondary index.
pub fn compound_hash_prefix(table: TableId, hash: &[KeyPart]) -> Vec<u8> {
    let capacity = hash.iter().map(KeyPart::encoded_capacity).sum::<usize>();
    let mut out = Vec::with_capacity(TOKEN_PREFIX_BYTES + capacity);
    write_prefix(table, IndexNumber::ITEMS, Token::MIN, &mut out);
    hash.iter().for_each(|part| part.encode_into(&mut out));
    let token = Token::of_encoded(&out[TOKEN_PREFIX_BYTES..]);
    out[TOKEN_PREFIX_BYTES - 8..TOKEN_PREFIX_BYTES].copy_from_slice(&token.0.to_be_bytes());
    out
}

/// Reads the table ID and the position from a row key, without verifying the token.
pub fn row_key_position(row_key: &[u8]) -> Result<(TableId, KeyPosition), KeyError> {
    let mut rest = row_key;
    let table = TableId(u64::from_be_bytes(take(&mut rest)?));
    let _: [u8; 2] = take(&mut rest)?;
    let token = Token(u64::from_be_bytes(take(&mut rest)?));
    Ok((table, KeyPosition::new(token, rest)))
}

/// Reads the index number from a row key. Returns `None` if the key is too short.
pub fn row_key_index(row_key: &[u8]) -> Option<IndexNumber> {
    let number = row_key.get(8..10)?;
    Some(IndexNumber(u16::from_be_bytes(number.try_into().ok()?)))
}

fn encode(table: TableId, index: IndexNumber, parts: &[&KeyPart]) -> Vec<u8> {
    let capacity = parts.iter().map(|part| part.encoded_capacity()).sum::<usize>();
    let mut out = Vec::with_capacity(TOKEN_PREFIX_BYTES + capacity);
    write_prefix(table, index, Token::MIN, &mut out);
    for (position, part) in parts.iter().enumerate() {
        part.encode_into(&mut out);
        if position == 0 {
            // Fill in the token, which is the hash of the partition key that was just encoded after it.
            let token = Token::of_encoded(&out[TOKEN_PREFIX_BYTES..]);
            out[TOKEN_PREFIX_BYTES - 8..TOKEN_PREFIX_BYTES].copy_from_slice(&token.0.to_be_bytes());
        }
    }
    out
}

fn write_prefix(table: TableId, index: IndexNumber, token: Token, out: &mut Vec<u8>) {
    out.extend_from_slice(&table.0.to_be_bytes());
    out.extend_from_slice(&index.0.to_be_bytes());
    out.extend_from_slice(&token.0.to_be_bytes());
}

/// Returns the key range of the rows with partition key hashes from `first` to `last`, both inclusive.
pub fn token_bounds(table: TableId, index: IndexNumber, first: Token, last: Token) -> Bounds {
    let (mut start, mut end) = (Vec::with_capacity(TOKEN_PREFIX_BYTES), Vec::with_capacity(TOKEN_PREFIX_BYTES));
    write_prefix(table, index, first, &mut start);
    write_prefix(table, index, last, &mut end);
    (start, prefix_end(&end))
}

/// Returns the key range of the rows with positions from `first` to `last`, both inclusive.
pub fn position_bounds(table: TableId, index: IndexNumber, first: &KeyPosition, last: &KeyPosition) -> Bounds {
    let prefix = |position: &KeyPosition, key: &[u8]| {
        let mut out = Vec::with_capacity(TOKEN_PREFIX_BYTES + key.len());
        write_prefix(table, index, position.token(), &mut out);
        out.extend_from_slice(key);
        out
    };
    (prefix(first, first.key()), prefix_end(&prefix(last, last.key_as_last())))
}

/// Returns the key range of one item collection.
pub fn hash_bounds(table: TableId, index: IndexNumber, hash: &KeyPart) -> Bounds {
    prefix_bounds(hash_prefix(table, index, hash))
}

/// Returns the range of all row keys that start with `prefix`.
pub fn prefix_bounds(prefix: Vec<u8>) -> Bounds {
    let end = prefix_end(&prefix);
    (prefix, end)
}

/// Returns the smallest key that is greater than all keys starting with `prefix`, or `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Returns the smallest key that is greater than `row_key`. A paginated read resumes there.
pub fn successor(row_key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(row_key.len() + 1);
    next.extend_from_slice(row_key);
    next.push(0);
    next
}

/// A decoded row key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowKey {
    /// The table that the row belongs to.
    pub table: TableId,
    /// 0 for an item, or the number of a local secondary index.
    pub index: IndexNumber,
    /// The hash of the partition key.
    pub token: Token,
    /// One value for each key type passed to the decoder: the partition key, the sort key and, in a local secondary
    /// index, the table's sort key.
    pub parts: Vec<KeyPart>,
}

/// Decodes a row key whose attribute values have the given `types`. Validates the whole key, including the partition
/// key hash.
pub fn decode_row_key(row_key: &[u8], types: &[KeyType]) -> Result<RowKey, KeyError> {
    decode_compound_row_key(row_key, types, 1)
}

/// Like [`decode_row_key`], for a partition key that consists of the first `hash_parts` attribute values.
pub fn decode_compound_row_key(row_key: &[u8], types: &[KeyType], hash_parts: usize) -> Result<RowKey, KeyError> {
    let mut rest = row_key;
    let table = TableId(u64::from_be_bytes(take(&mut rest)?));
    let index = IndexNumber(u16::from_be_bytes(take(&mut rest)?));
    let token = Token(u64::from_be_bytes(take(&mut rest)?));
    let parts = types.iter().map(|key_type| KeyPart::decode(*key_type, &mut rest)).collect::<Result<Vec<_>, _>>()?;
    if !rest.is_empty() {
        return Err(KeyError::TrailingBytes);
    }
    let hash = parts.get(..hash_parts).filter(|hash| !hash.is_empty()).ok_or(KeyError::NoParts)?;
    if Token::of_all(hash) != token {
        return Err(KeyError::WrongToken);
    }
    Ok(RowKey { table, index, token, parts })
}

fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], KeyError> {
    let (bytes, rest) = input.split_first_chunk::<N>().ok_or(KeyError::Truncated)?;
    *input = rest;
    Ok(*bytes)
}
