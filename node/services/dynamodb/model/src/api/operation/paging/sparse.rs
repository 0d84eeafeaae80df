//! Ends the page of a Scan that has read many partitions without filling up, so that it makes progress within its
//! deadline however many are empty.
//!
//! `LastEvaluatedKey` must be a key, and the next page starts at its token. So the page ends at the next item, or at a
//! key that no item has and whose token is in the empty partitions just read.

use super::{Paging, Template};
use bytes::Bytes;
use stator_catalog::{KeyAttribute, KeySpan, TableDescription};
use stator_commands::items::{PageReply, Position};
use stator_item::{Key, KeyPart, KeyType, Number, Token};

/// The number of partitions after which a page of a Scan ends as soon as it can.
pub const SCAN_PARTITIONS_MAX: usize = 128;
/// A key is sought in a range of this many tokens, which has one key in 4,096.
const WIDTH_MIN: u64 = 1 << 52;
/// If none of this many keys is in the range, the page reads another partition.
const CANDIDATES_MAX: u64 = 1 << 16;
/// The number of keys that are tried for the end of an injected empty page.
const GAP_CANDIDATES_MAX: u64 = 1 << 10;

impl Paging {
    pub(super) fn count_partition(&mut self, partition: KeySpan, scanned_count: u64) {
        self.partitions_read += 1;
        // The previous page may have returned items of the token at which this one began.
        let after_start = self.next.and_then(|start| start.token().end().next());
        let first = self.empty.map(|empty| empty.first).or(after_start).filter(|_| scanned_count == 0);
        self.empty = first.map(|first| KeySpan { first, last: partition.last });
    }

    /// Ends the page, now or at the next item, if it has read [`SCAN_PARTITIONS_MAX`] partitions. Call it after each
    /// [`absorb`](Paging::absorb).
    pub fn limit_partitions(&mut self, table: &TableDescription) {
        if self.next.is_none() || self.partitions_read < SCAN_PARTITIONS_MAX || self.remaining_span().is_none() {
            return;
        }
        self.items_left = Some(1);
        let Some(empty) = self.empty.filter(|empty| empty.token_count() > u128::from(WIDTH_MIN)) else {
            return;
        };
        // The next page reads the partitions after the key again.
        let empty = KeySpan { first: Token(empty.last.token().0 - WIDTH_MIN).start(), ..empty };
        let hash_parts = self.template.hash_parts();
        let mut candidates = (0..CANDIDATES_MAX).map(|number| self.template.numbered_position(table, number));
        if let Some(position) = candidates.find(|position| empty.contains(position.key_position(hash_parts))) {
            (self.found.stopped, self.next) = (Some(position), None);
        }
    }

    /// Empties the page of a Scan that began at the token `start` and ended at its first item, by ending it at a key
    /// whose token is between the two. Does nothing if it finds no such key.
    pub fn end_before_only_item(&mut self, table: &TableDescription, start: Token) {
        let is_only_item = self.items_left == Some(0) && (self.found.count, self.found.scanned_count) == (1, 1);
        let Some(item) = self.found.stopped.as_ref().filter(|_| is_only_item && self.remaining_span().is_some()) else {
            return;
        };
        let token = |position: &Position| position.key_position(self.template.hash_parts()).token();
        let end = token(item);
        let mut candidates = (0..GAP_CANDIDATES_MAX).map(|number| self.template.numbered_position(table, number));
        if let Some(position) = candidates.find(|position| start < token(position) && token(position) < end) {
            self.found = PageReply { stopped: Some(position), ..PageReply::default() };
        }
    }
}

impl Template {
    /// Returns the position at which all key attributes have `number` as their value, each in its own type.
    fn numbered_position(&self, table: &TableDescription, number: u64) -> Position {
        let part = |attribute: &KeyAttribute| match attribute.key_type {
            KeyType::String => KeyPart::String(number.to_string()),
            KeyType::Number => KeyPart::Number(Number::from_u64(number)),
            KeyType::Binary => KeyPart::Binary(Bytes::copy_from_slice(&number.to_be_bytes())),
        };
        let global = self.global.and_then(|(index, _)| table.global_index_by_id(index));
        Position {
            key: Key { hash: part(&table.key.hash), range: table.key.range.as_ref().map(part) },
            index_range: table.local_index_numbered(self.index).map(|index| part(&index.range)),
            index_key: global.into_iter().flat_map(|index| index.key()).map(part).collect(),
        }
    }
}
