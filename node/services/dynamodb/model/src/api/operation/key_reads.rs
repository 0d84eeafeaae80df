//! The state machine that reads one page of a PartiQL SELECT from a list of keys and key ranges.
//!
//! Consecutive primary keys are read concurrently, with the same commands as BatchGetItem. A range is read like a
//! Query, and only after the reads before it, because they determine how much of the page is left. Each key and each
//! range is rounded up to capacity units separately.

use super::{
    BatchCommand, RoutedCommand,
    attributes::{check_hash_size, check_range_size},
    page_members::IndexView,
    paging::{PAGE_BYTES_MAX, Template, shorten, write_position},
    query::{KeySelection, check_range_condition, key_value},
    select::{SelectOptions, decode, token_error, token_mismatch},
    start_key, unexpected_reply,
};
use crate::{
    api::{capacity::ConsumedCapacity, error_table::ApiError},
    partiql::KeyRange,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{
    Command, Refusal, Reply,
    items::{Get, GetReply, ItemsAs, Page, PageRange, PageReply, Position},
};
use stator_expression::Condition;
use stator_item::{Key, KeyPart, KeyPosition, TableId, row::item_encoding};

/// Maximum number of primary keys that are read concurrently.
const CONCURRENT_KEYS_MAX: u64 = 25;

/// One page of a SELECT by keys, in progress. Until [`is_complete`](KeyReads::is_complete), send the commands of
/// [`gets`](KeyReads::gets) and pass their outcomes to [`absorb_gets`](KeyReads::absorb_gets). If there are none, send
/// [`page`](KeyReads::page) and pass its reply to [`absorb_page`](KeyReads::absorb_page).
#[derive(Clone, PartialEq, Debug)]
pub struct KeyReads<'s> {
    ranges: Vec<KeyRange<'s>>,
    template: Template,
    table: &'s TableDescription,
    view: IndexView<'s>,
    /// The index in `ranges` of the range to read next, or of the range in which the page ended.
    next: usize,
    /// The last key that was read in the range `next`, if any.
    after: Option<Position>,
    /// The position at which that range continues in another partition, and the bytes read of it before there.
    rest: Option<(KeyPosition, u64)>,
    state: State,
    items_left: Option<u64>,
    bytes_left: u64,
    items: Vec<Bytes>,
    consumed: ConsumedCapacity,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Reading,
    /// The page is full. One more read finds out whether any entry follows.
    CheckingEnd,
    /// The page is full, and the next page resumes at `after`.
    Full,
}

impl<'s> KeyReads<'s> {
    /// Fails if a range has an invalid key value, or if the `NextToken` does not fit the ranges.
    pub(super) fn begin(
        ranges: Vec<KeyRange<'s>>,
        template: Template,
        table: &'s TableDescription,
        view: IndexView<'s>,
        options: &SelectOptions,
    ) -> Result<KeyReads<'s>, ApiError> {
        let mut reads = KeyReads {
            ranges,
            template,
            table,
            view,
            next: 0,
            after: None,
            rest: None,
            state: State::Reading,
            items_left: options.items_max,
            bytes_left: PAGE_BYTES_MAX,
            items: Vec::new(),
            consumed: ConsumedCapacity::default(),
        };
        for range in &reads.ranges {
            reads.check(range)?;
        }
        if let Some((index, key)) = &options.resumed {
            let range = *reads.ranges.get(*index).ok_or_else(token_mismatch)?;
            let hash = vec![reads.hash(&range)?];
            let selection = KeySelection { hash, equal: Vec::new(), range: range.range.condition() };
            let position = start_key::of_query(key, table, &view).map_err(token_error)?;
            start_key::check_boundaries(&position, &selection, &view).map_err(token_error)?;
            (reads.next, reads.after) =
                if reads.is_primary_key(&range) { (index + 1, None) } else { (*index, Some(position)) };
        }
        Ok(reads)
    }

    fn check(&self, range: &KeyRange<'_>) -> Result<(), ApiError> {
        check_hash_size(&[self.hash(range)?])?;
        let Some(attribute) = self.view.ranges().first() else { return Ok(()) };
        match range.range.single_value() {
            Some(value) => check_range_size(&[key_value(value, attribute)?]),
            None => range.range.condition().map_or(Ok(()), |condition| check_range_condition(&condition, attribute)),
        }
    }

    fn hash(&self, range: &KeyRange<'_>) -> Result<KeyPart, ApiError> {
        key_value(range.hash, self.view.hash().first().ok_or_else(ApiError::internal)?)
    }

    /// Returns whether the range is one primary key of the table. A key of an index may have several items.
    fn is_primary_key(&self, range: &KeyRange<'_>) -> bool {
        !self.template.reads_index() && (self.view.ranges().is_empty() || range.range.single_value().is_some())
    }

    /// Returns whether no item of the range can follow the one at `position`.
    fn is_last_key(&self, range: &KeyRange<'_>, position: &Position) -> bool {
        let last = range.range.last_value(self.template.backward).and_then(KeyPart::from_value);
        self.is_primary_key(range) || !self.template.reads_index() && last.is_some() && last == position.key.range
    }

    fn primary_key(&self, range: &KeyRange<'_>) -> Option<Key> {
        if !self.is_primary_key(range) {
            return None;
        }
        Some(Key {
            hash: KeyPart::from_value(range.hash)?,
            range: range.range.single_value().and_then(KeyPart::from_value),
        })
    }

    fn remaining(&self) -> &[KeyRange<'s>] {
        self.ranges.get(self.next..).unwrap_or_default()
    }

    /// Returns whether the page needs no further reads.
    pub fn is_complete(&self) -> bool {
        self.state == State::Full || self.remaining().is_empty()
    }

    /// Like [`Paging::shorten`](super::Paging::shorten).
    pub fn shorten(&mut self, items_max: u64) -> bool {
        shorten(&mut self.items_left, items_max)
    }

    /// Returns whether the page has a `NextToken`.
    pub fn has_next_page(&self) -> bool {
        self.after.is_some() && !self.remaining().is_empty()
    }

    /// Returns the id of the table or global index that is being read.
    pub fn table_id(&self) -> TableId {
        self.template.table_id(self.table)
    }

    /// Returns the number of keys and ranges that the page may still read.
    pub fn remaining_count(&self) -> usize {
        self.remaining().len()
    }

    /// Returns a position in or near each key and range that the page may still read, in reading order.
    pub fn remaining_positions(&self) -> impl Iterator<Item = KeyPosition> {
        self.remaining().iter().filter_map(|range| {
            let sort_key = range.range.single_value().and_then(KeyPart::from_value);
            Some(KeyPosition::of(&[KeyPart::from_value(range.hash)?], sort_key.as_slice()))
        })
    }

    /// Returns the commands that read the next primary keys: as many as fit the page if each has an item of
    /// `item_bytes`, which is 0 if the size is unknown. Returns none if a range comes next.
    ///
    /// The commands fetch whole items, so that the filter and the projection are not copied for each key.
    pub fn gets(&self, item_bytes: usize) -> Vec<BatchCommand> {
        let by_size = self.bytes_left.div_ceil(item_bytes.max(1) as u64);
        let count = self.items_left.unwrap_or(u64::MAX).min(by_size).min(CONCURRENT_KEYS_MAX);
        let command = |key: Key| BatchCommand {
            table: self.table.id,
            position: key.position(),
            consistency: self.template.consistency,
            command: Command::Get(Get { key, projection: None }),
        };
        self.remaining().iter().take(count as usize).map_while(|range| self.primary_key(range)).map(command).collect()
    }

    /// Adds the outcomes of [`gets`](KeyReads::gets), which must be in order. Ignores those after the end of the page.
    pub fn absorb_gets(&mut self, outcomes: Vec<Result<Reply, Refusal>>) -> Result<(), ApiError> {
        for outcome in outcomes {
            if self.is_complete() {
                break;
            }
            let Reply::Get(GetReply { item, read_bytes }) = outcome? else { return Err(unexpected_reply()) };
            self.template.add_consumed(read_bytes, &[], &mut self.consumed);
            let mut stopped = None;
            if let Some(item) = item {
                self.add_item(item)?;
                self.spend(1, read_bytes);
                if self.items_left == Some(0) || self.bytes_left == 0 {
                    let key = self.remaining().first().and_then(|range| self.primary_key(range));
                    stopped = key.map(|key| Position { key, index_range: None, index_key: Vec::new() });
                }
            }
            self.advance(stopped);
        }
        Ok(())
    }

    /// Filters and projects a whole item, as a partition does for the items of a range.
    fn add_item(&mut self, encoded: Bytes) -> Result<(), ApiError> {
        let Template { filter, projection, .. } = &self.template;
        if filter.is_none() && projection.is_none() {
            self.items.push(encoded);
            return Ok(());
        }
        let item = decode(&encoded)?;
        if filter.as_ref().is_none_or(|filter| filter.evaluate(&item)) {
            self.items.push(projection.as_ref().map_or(encoded, |it| item_encoding(&it.project(&item)).into()));
        }
        Ok(())
    }

    /// Returns the command that reads the next range or key like a Query. Fails if the page is complete.
    pub fn page(&self) -> Result<RoutedCommand, ApiError> {
        let next = self.remaining().first().ok_or_else(ApiError::internal)?;
        let (hash, range) = (self.hash(next)?, next.range.condition());
        let range = match self.view.global {
            Some(_) => PageRange::Compound { hash: vec![hash], equal: Vec::new(), range },
            None => PageRange::Hash { hash, range },
        };
        let mut page = self.template.page(range, self.after.clone(), self.items_left, self.bytes_left);
        page.from = self.rest.map(|(position, _)| Box::new(position));
        let position = page.keys().query_start().ok_or_else(ApiError::internal)?;
        let bounds = self.view.ranges().first().and_then(|attribute| next.range.filter(&attribute.name));
        page.filter = Condition::all(page.filter.take().into_iter().chain(bounds));
        if self.state == State::CheckingEnd {
            page = Page { items_max: Some(1), items_as: ItemsAs::Count, fetch_items: false, ..page };
        }
        Ok(RoutedCommand { position, command: Command::Page(page) })
    }

    /// Returns the bytes that earlier partitions have read of the range that [`page`](KeyReads::page) continues.
    pub fn range_bytes(&self) -> u64 {
        self.rest.map_or(0, |(_, bytes)| bytes)
    }

    /// Adds the reply to [`page`](KeyReads::page).
    pub fn absorb_page(&mut self, reply: PageReply) {
        let range_bytes = self.range_bytes() + reply.read_bytes;
        self.rest = reply.rest.map(|position| (*position, range_bytes));
        if self.state == State::CheckingEnd {
            if self.rest.is_none() {
                self.state = State::Full;
                self.next += usize::from(reply.scanned_count == 0);
            }
            return;
        }
        self.spend(reply.scanned_count, reply.read_bytes + reply.fetched_bytes.iter().sum::<u64>());
        self.items.extend(reply.items);
        // Only a local index fetches items, and its range is in one partition.
        if self.rest.is_none() {
            self.template.add_consumed(range_bytes, &reply.fetched_bytes, &mut self.consumed);
            self.advance(reply.stopped);
        }
    }

    fn spend(&mut self, items: u64, bytes: u64) {
        self.items_left = self.items_left.map(|left| left.saturating_sub(items));
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }

    /// Moves on to the next range, unless the page became full at the position `stopped`.
    ///
    /// A page that ends with the statement's last key has no `NextToken`, as in DynamoDB. In a local index, only
    /// another read shows whether a key has more entries.
    fn advance(&mut self, stopped: Option<Position>) {
        let last = if let [last] = self.remaining() { Some(*last) } else { None };
        let is_index_key = |last: KeyRange<'_>| self.view.index.is_some() && last.range.single_value().is_some();
        let is_exhausted = |position: &Position| last.is_some_and(|last| self.is_last_key(&last, position));
        if stopped.as_ref().is_none_or(is_exhausted) {
            self.next += 1;
        } else if self.ranges.len() > 1 && last.is_some_and(is_index_key) {
            self.state = State::CheckingEnd;
        } else {
            self.state = State::Full;
        }
        self.after = stopped;
    }

    /// Returns the items collected so far, filtered and projected.
    pub(super) fn items(&self) -> &[Bytes] {
        &self.items
    }

    /// Returns the capacity consumed so far. Even a statement that allows no key costs as much as one empty read.
    pub(super) fn consumed(&self) -> ConsumedCapacity {
        let mut consumed = self.consumed.clone();
        if consumed == ConsumedCapacity::default() {
            self.template.add_consumed(0, &[], &mut consumed);
        }
        consumed
    }

    /// Returns the index of the range in which the page ended, and `LastEvaluatedKey` as JSON. Returns `None` if
    /// nothing is left to read.
    pub(super) fn last_key(&self) -> Option<(usize, Vec<u8>)> {
        let position = self.after.as_ref().filter(|_| !self.remaining().is_empty())?;
        let mut key = Vec::new();
        write_position(&self.template.key_attributes(position, self.table), &mut key);
        Some((self.next, key))
    }
}
