//! Positions in the key order of a table or global index. Commands are routed by them, and partitions begin at them.
//!
//! See `docs/design/resize.md`, "Splitting a partition key".

use super::{KeyPart, Token};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::fmt;

/// The length of a position's prefix of the encoded key.
const KEY_BYTES: usize = 120;
const LOWEST: [u8; KEY_BYTES] = [0; KEY_BYTES];
const HIGHEST: [u8; KEY_BYTES] = [u8::MAX; KEY_BYTES];

/// A token and the first [`KeyPosition::KEY_BYTES`] bytes that follow it in a row key, padded with zeros.
///
/// Positions are ordered like the rows, but rows whose keys differ only later have the same position. A position
/// contains table data, so `Debug` prints only its token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyPosition {
    token: Token,
    key: [u8; KEY_BYTES],
}

impl Token {
    /// Returns the lowest position with this token.
    pub const fn start(self) -> KeyPosition {
        KeyPosition { token: self, key: LOWEST }
    }

    /// Returns the highest position with this token.
    pub const fn end(self) -> KeyPosition {
        KeyPosition { token: self, key: HIGHEST }
    }
}

impl KeyPosition {
    /// The number of bytes of an encoded key that determine its position.
    pub const KEY_BYTES: usize = KEY_BYTES;
    /// The lowest position.
    pub const MIN: KeyPosition = Token::MIN.start();
    /// The highest position.
    pub const MAX: KeyPosition = Token::MAX.end();

    /// Returns the position of the encoded key `key`, or of a prefix of one, within `token`.
    pub fn new(token: Token, key: &[u8]) -> KeyPosition {
        let (mut position, length) = (token.start(), key.len().min(KEY_BYTES));
        position.key[..length].copy_from_slice(&key[..length]);
        position
    }

    /// Returns the position of the row with the partition key `hash`, whose key continues with `rest`.
    pub fn of(hash: &[KeyPart], rest: &[KeyPart]) -> KeyPosition {
        let mut encoded = Vec::with_capacity(hash.iter().chain(rest).map(KeyPart::encoded_capacity).sum());
        hash.iter().for_each(|part| part.encode_into(&mut encoded));
        let token = Token::of_encoded(&encoded);
        rest.iter().for_each(|part| part.encode_into(&mut encoded));
        KeyPosition::new(token, &encoded)
    }

    /// Returns the position of a row key without its table id and index number. The bytes may end anywhere.
    pub fn from_bytes(bytes: &[u8]) -> KeyPosition {
        let (start, key) = bytes.split_at(bytes.len().min(size_of::<u64>()));
        let mut token = [0; size_of::<u64>()];
        token[..start.len()].copy_from_slice(start);
        KeyPosition::new(Token(u64::from_be_bytes(token)), key)
    }

    /// Returns the token and the key without its padding. A row is at or after this position exactly if its key, from
    /// the token on, is at least these bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.token.0.to_be_bytes()[..], self.key()].concat()
    }

    /// Returns the token.
    pub fn token(&self) -> Token {
        self.token
    }

    /// Returns the key without its padding.
    pub fn key(&self) -> &[u8] {
        self.key_without(&LOWEST)
    }

    /// Returns the key with its padding. Whatever follows the token and these bytes in a row key is at this position.
    pub fn padded_key(&self) -> &[u8] {
        &self.key
    }

    /// Returns whether this is the lowest position of its token.
    pub fn is_token_start(&self) -> bool {
        self.key == LOWEST
    }

    /// Returns the next higher position, or `None` after the highest.
    pub fn next(&self) -> Option<KeyPosition> {
        let Some(at) = self.key.iter().rposition(|byte| *byte != u8::MAX) else {
            return Some(Token(self.token.0.checked_add(1)?).start());
        };
        let mut next = *self;
        next.key[at] += 1;
        next.key[at + 1..].fill(0);
        Some(next)
    }

    /// Returns the next lower position, or `None` before the lowest.
    pub fn previous(&self) -> Option<KeyPosition> {
        let Some(at) = self.key.iter().rposition(|byte| *byte != 0) else {
            return Some(Token(self.token.0.checked_sub(1)?).end());
        };
        let mut previous = *self;
        previous.key[at] -= 1;
        previous.key[at + 1..].fill(u8::MAX);
        Some(previous)
    }

    /// Returns the position with the shortest key that is above `lower` and not above this one.
    pub fn shortest_above(&self, lower: &KeyPosition) -> KeyPosition {
        if lower.token != self.token {
            return self.token.start();
        }
        let common = self.key.iter().zip(&lower.key).take_while(|(own, other)| own == other).count();
        KeyPosition::new(self.token, &self.key[..KEY_BYTES.min(common + 1)])
    }

    /// Returns the key without the trailing bytes that it shares with `padding`.
    fn key_without(&self, padding: &[u8; KEY_BYTES]) -> &[u8] {
        if self.key == *padding {
            return &[];
        }
        &self.key[..self.key.iter().rposition(|byte| *byte != padding[0]).map_or(0, |last| last + 1)]
    }

    /// Returns the shortest key prefix of which this is the highest position.
    pub(super) fn key_as_last(&self) -> &[u8] {
        self.key_without(&HIGHEST)
    }
}

impl fmt::Debug for KeyPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match self.key {
            LOWEST => "start",
            HIGHEST => "end",
            _ => "inside",
        };
        write!(f, "{place} of token {:016x}", self.token.0)
    }
}

/// Omits the padding, which is 0xff in the last position of a partition, and zeros otherwise.
impl Serialize for KeyPosition {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let is_high = self.key[KEY_BYTES - 1] == u8::MAX;
        (self.token, is_high, self.key_without(if is_high { &HIGHEST } else { &LOWEST })).serialize(output)
    }
}

impl<'de> Deserialize<'de> for KeyPosition {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<KeyPosition, D::Error> {
        let (token, is_high, key) = <(Token, bool, Vec<u8>)>::deserialize(input)?;
        let mut position = if is_high { token.end() } else { token.start() };
        let start = position.key.get_mut(..key.len()).ok_or_else(|| D::Error::custom("a key position is too long"))?;
        start.copy_from_slice(&key);
        Ok(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        IndexNumber, Key, TableId,
        key::{position_bounds, row_key, row_key_position},
    };
    use proptest::{collection::vec, prelude::*, sample::select};

    /// Bytes of a few values, which often agree up to the end of a position.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let byte = || select(vec![0, 1, u8::MAX]);
        (byte(), select(vec![0, KEY_BYTES - 2]), vec(byte(), 0..5))
            .prop_map(|(fill, length, end)| [vec![fill; length], end].concat())
    }

    fn token() -> impl Strategy<Value = Token> {
        select(vec![0, 0xff, 0x100, u64::MAX]).prop_map(Token)
    }

    fn position() -> impl Strategy<Value = KeyPosition> {
        (token(), bytes(), any::<bool>()).prop_map(|(token, key, is_last)| {
            let position = KeyPosition::new(token, &key);
            position.previous().filter(|_| is_last).unwrap_or(position)
        })
    }

    proptest! {
        #[test]
        fn row_is_within_the_bounds_exactly_if_its_position_is(
            first in position(), last in position(), token in token(), key in bytes(),
        ) {
            let (start, end) = position_bounds(TableId(1), IndexNumber::ITEMS, &first, &last);
            let row = [&start[..10], &token.0.to_be_bytes()[..], &key[..]].concat();
            let (_, position) = row_key_position(&row).unwrap();
            prop_assert_eq!((row >= start, Some(row) < end), (position >= first, position <= last));
        }

        #[test]
        fn next_and_previous_positions_are_adjacent(position in position(), other in position()) {
            prop_assert_eq!(position.next().is_none(), position == KeyPosition::MAX);
            if let Some(next) = position.next() {
                prop_assert!(position < next && (other <= position || other >= next));
                prop_assert_eq!(next.previous(), Some(position));
            }
        }

        #[test]
        fn encodings_round_trip(position in position()) {
            prop_assert_eq!(KeyPosition::from_bytes(&position.to_bytes()), position);
            let encoded = postcard::to_allocvec(&position).unwrap();
            prop_assert_eq!(postcard::from_bytes::<KeyPosition>(&encoded).unwrap(), position);
        }

        #[test]
        fn shortest_position_above_another_separates_both(one in position(), other in position()) {
            let (lower, upper) = (one.min(other), one.max(other));
            let cut = upper.shortest_above(&lower);
            prop_assert!(lower == upper || lower < cut && cut <= upper);
        }

        #[test]
        fn item_has_the_position_of_its_row(hash in bytes(), range in bytes()) {
            let key = Key { hash: KeyPart::Binary(hash.into()), range: Some(KeyPart::Binary(range.into())) };
            let row = row_key(TableId(1), IndexNumber::ITEMS, &key);
            prop_assert_eq!(row_key_position(&row), Ok((TableId(1), key.position())));
        }
    }

    #[test]
    fn decoding_refuses_a_key_that_is_too_long() {
        let encoded = postcard::to_allocvec(&(Token(1), false, vec![1u8; KEY_BYTES + 1])).unwrap();
        assert!(postcard::from_bytes::<KeyPosition>(&encoded).is_err());
    }

    #[test]
    fn debug_output_omits_the_key() {
        assert_eq!(format!("{:?}", KeyPosition::new(Token(1), b"secret")), "inside of token 0000000000000001");
    }
}
