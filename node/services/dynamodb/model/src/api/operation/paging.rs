//! The state machine that runs one Query or Scan across partitions. It decides which page to request next and when to
//! stop.
//!
//! It stops at `Limit`, after the item that reaches 1 MB, at the end of the requested range, or soon after a Scan has
//! read [`SCAN_PARTITIONS_MAX`] partitions.

mod sparse;

pub use sparse::SCAN_PARTITIONS_MAX;

use super::model::ReadConsistency;
use crate::api::{
    capacity::{CapacityDetail, ConsumedCapacity, read_units},
    error_table::ApiError,
};
use bytes::Bytes;
use stator_aws::render::{self, Object};
use stator_catalog::{KeySpan, TableDescription};
use stator_commands::{
    Command,
    items::{ItemsAs, Page, PageKeys, PageRange, PageReply, Position},
};
use stator_expression::{Condition, Projection};
use stator_item::{IndexNumber, KeyPosition, TableId, Value, json::write_value_json};

/// Maximum total size of the items that one Query or Scan request evaluates.
pub(super) const PAGE_BYTES_MAX: u64 = 1 << 20;

/// The settings shared by all page reads that one Query or Scan sends to partitions.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Template {
    pub index: IndexNumber,
    /// The global index to read, if any, and its number of hash key attributes.
    pub global: Option<(TableId, usize)>,
    pub backward: bool,
    pub filter: Option<Condition>,
    pub projection: Option<Projection>,
    pub fetch_items: bool,
    pub items_as: ItemsAs,
    pub given_table: String,
    pub consistency: ReadConsistency,
    pub capacity: CapacityDetail,
}

/// A Query or Scan in progress. While [`next_position`](Paging::next_position) returns a position, send
/// [`page`](Paging::page) to the partition that owns it and pass the reply to [`absorb`](Paging::absorb). Then call
/// [`render`](Paging::render).
#[derive(Clone, PartialEq, Debug)]
pub struct Paging {
    template: Template,
    read_range: PageRange,
    /// The position at which reading continues, or `None` if the request is complete.
    next: Option<KeyPosition>,
    /// The key position after which reading resumes in the next partition to read.
    after: Option<Position>,
    items_left: Option<u64>,
    bytes_left: u64,
    found: PageReply,
    partitions_read: usize,
    /// The keys that were read last, if they had no items.
    empty: Option<KeySpan>,
}

/// An error that prevents a Query or Scan from starting.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum PagingError {
    /// `ExclusiveStartKey` is invalid for this request. Holds DynamoDB's error message.
    StartKey(String),
    Other(ApiError),
}

impl PagingError {
    pub(super) fn start_key(text: impl Into<String>) -> PagingError {
        PagingError::StartKey(text.into())
    }
}

impl From<ApiError> for PagingError {
    fn from(error: ApiError) -> PagingError {
        PagingError::Other(error)
    }
}

impl From<PagingError> for ApiError {
    fn from(error: PagingError) -> ApiError {
        match error {
            PagingError::StartKey(text) => ApiError::Validation(text),
            PagingError::Other(error) => error,
        }
    }
}

impl Paging {
    pub(super) fn new(
        template: Template,
        read_range: PageRange,
        after: Option<Position>,
        items_max: Option<u64>,
    ) -> Paging {
        let (index, backward) = (template.index, template.backward);
        let next = match (&read_range, &after) {
            // A local index orders the entries of a token by its own sort key, not by the item's position.
            (PageRange::Span(_), Some(after)) if index != IndexNumber::ITEMS => {
                Some(after.key.position().token().start())
            }
            (PageRange::Span(_), Some(after)) => Some(after.key_position(template.hash_parts())),
            (PageRange::Span(span), None) => Some(span.first),
            (range, after) => PageKeys { index, range, after: after.as_ref(), from: None, backward }.query_start(),
        };
        Paging {
            template,
            read_range,
            next,
            after,
            items_left: items_max,
            bytes_left: PAGE_BYTES_MAX,
            found: PageReply::default(),
            partitions_read: 0,
            empty: None,
        }
    }

    /// Returns a position of the partition to read next, or `None` if the request is complete.
    pub fn next_position(&self) -> Option<KeyPosition> {
        self.next
    }

    /// Returns the id of the table or global index that is being read.
    pub fn table_id(&self, table: &TableDescription) -> TableId {
        self.template.table_id(table)
    }

    /// Builds the command that reads the next page from the partition that owns
    /// [`next_position`](Paging::next_position). `partition` is that partition's span, which only a Scan needs.
    pub fn page(&self, partition: KeySpan) -> Command {
        let range = match self.remaining_span() {
            Some(rest) => PageRange::Span(Box::new(rest.intersection(&partition).unwrap_or(rest))),
            None => self.read_range.clone(),
        };
        let page = self.template.page(range, self.after.clone(), self.items_left, self.bytes_left);
        Command::Page(Page { from: self.found.rest.clone(), ..page })
    }

    /// Returns the span that a Scan may still read, or `None` for a Query.
    pub fn remaining_span(&self) -> Option<KeySpan> {
        let PageRange::Span(span) = &self.read_range else { return None };
        Some(KeySpan { first: self.next.unwrap_or(span.first).max(span.first), last: span.last })
    }

    /// Returns the size in bytes of the items or index entries evaluated so far.
    pub fn read_bytes(&self) -> u64 {
        self.found.read_bytes
    }

    /// Adds a page to the results and advances the read position. `partition` is the span that was passed to
    /// [`page`](Paging::page).
    pub fn absorb(&mut self, partition: KeySpan, reply: PageReply) {
        self.count_partition(partition, reply.scanned_count);
        let found = &mut self.found;
        found.items.extend(reply.items);
        found.count += reply.count;
        found.scanned_count += reply.scanned_count;
        found.read_bytes += reply.read_bytes;
        let fetched_bytes: u64 = reply.fetched_bytes.iter().sum();
        found.fetched_bytes.extend(reply.fetched_bytes);
        (found.stopped, found.rest) = (reply.stopped, reply.rest);
        self.items_left = self.items_left.map(|left| left.saturating_sub(reply.scanned_count));
        self.bytes_left = self.bytes_left.saturating_sub(reply.read_bytes + fetched_bytes);
        self.after = None;
        self.next = match &self.read_range {
            _ if self.found.stopped.is_some() => None,
            // Move on to the next partition. The item and byte limits are not reached yet, because otherwise the
            // partition would have ended the page early.
            PageRange::Hash { .. } | PageRange::Compound { .. } => self.found.rest.as_deref().copied(),
            PageRange::Span(span) => partition.last.next().filter(|next| *next <= span.last),
        };
    }

    /// Makes the page end after `items_max` items, and before its `Limit`. Returns `false` if that is already 1.
    pub fn shorten(&mut self, items_max: u64) -> bool {
        shorten(&mut self.items_left, items_max)
    }

    /// Returns whether the page has a `LastEvaluatedKey`.
    pub fn has_next_page(&self) -> bool {
        self.found.stopped.is_some()
    }

    /// Returns the items collected so far.
    pub fn items(&self) -> &[Bytes] {
        &self.found.items
    }

    /// Returns the number of items that passed the filter, and the number evaluated.
    pub fn counts(&self) -> (u64, u64) {
        (self.found.count, self.found.scanned_count)
    }

    /// Returns whether the request reads a secondary index.
    pub fn reads_index(&self) -> bool {
        self.template.reads_index()
    }

    /// Returns how much consumed capacity the response reports.
    pub fn capacity(&self) -> CapacityDetail {
        self.template.capacity
    }

    /// Returns whether the response contains items, and not only their count.
    pub fn returns_items(&self) -> bool {
        self.template.items_as != ItemsAs::Count
    }

    /// Returns `LastEvaluatedKey` as JSON, or `None` if nothing is left to read.
    pub(super) fn last_key(&self, table: &TableDescription) -> Option<Vec<u8>> {
        let mut key = Vec::new();
        write_position(&self.last_key_attributes(table)?, &mut key);
        Some(key)
    }

    /// Writes the response body. The body consists of the chunks appended to `written`, followed by `out`.
    pub fn render(&self, table: &TableDescription, written: &mut Vec<Bytes>, out: &mut Vec<u8>) {
        let PageReply { items, count, scanned_count, .. } = &self.found;
        debug_assert!(
            self.template.items_as != ItemsAs::Encoded,
            "items in the item encoding cannot be rendered as JSON"
        );
        let mut object = Object::begin(out);
        if self.template.capacity != CapacityDetail::None {
            let out = object.member("ConsumedCapacity");
            self.consumed().write_json(&self.template.given_table, table, self.template.capacity, out);
        }
        render::integer(*count, object.member("Count"));
        if self.template.items_as == ItemsAs::Json {
            let out = object.member("Items");
            out.push(b'[');
            if let Some((first, others)) = items.split_first() {
                written.push(std::mem::take(out).into());
                // Each item's JSON starts with a separating comma, so drop the comma of the first item.
                written.push(first.slice(first.len().min(1)..));
                written.extend_from_slice(others);
            }
            out.push(b']');
        }
        if let Some(attributes) = self.last_key_attributes(table) {
            write_position(&attributes, object.member("LastEvaluatedKey"));
        }
        render::integer(*scanned_count, object.member("ScannedCount"));
        object.end();
    }

    /// Returns the read capacity consumed by the pages collected so far.
    pub fn consumed(&self) -> ConsumedCapacity {
        let mut consumed = ConsumedCapacity::default();
        self.template.add_consumed(self.found.read_bytes, &self.found.fetched_bytes, &mut consumed);
        consumed
    }

    /// Returns the attributes of `LastEvaluatedKey`, or `None` if nothing is left to read.
    pub fn last_key_attributes<'t>(&self, table: &'t TableDescription) -> Option<Vec<(&'t str, Value)>> {
        Some(self.template.key_attributes(self.found.stopped.as_ref()?, table))
    }
}

impl Template {
    /// Returns the id of the table or global index that is being read.
    pub(super) fn table_id(&self, table: &TableDescription) -> TableId {
        self.global.map_or(table.id, |(index, _)| index)
    }

    /// Returns the number of hash key attributes of the global index that is being read, if any.
    pub(super) fn hash_parts(&self) -> Option<usize> {
        self.global.map(|(_, count)| count)
    }

    pub(super) fn reads_index(&self) -> bool {
        self.global.is_some() || self.index != IndexNumber::ITEMS
    }

    pub(super) fn page(
        &self,
        range: PageRange,
        after: Option<Position>,
        items_max: Option<u64>,
        bytes_max: u64,
    ) -> Page {
        let Template { index, backward, fetch_items, items_as, .. } = *self;
        let (filter, projection) = (self.filter.clone(), self.projection.clone());
        Page {
            index,
            range,
            after,
            from: None,
            backward,
            items_max,
            bytes_max,
            filter,
            projection,
            fetch_items,
            items_as,
        }
    }

    /// Adds the cost of one read that evaluated `read_bytes`, and fetched items of these sizes from the table.
    pub(super) fn add_consumed(&self, read_bytes: u64, fetched_bytes: &[u64], consumed: &mut ConsumedCapacity) {
        let evaluated = read_units(read_bytes, self.consistency);
        if let Some((index, _)) = self.global {
            consumed.add_global_index(index, evaluated);
        } else if self.index == IndexNumber::ITEMS {
            consumed.table += evaluated;
        } else {
            consumed.add_index(self.index, evaluated);
        }
        for bytes in fetched_bytes {
            consumed.table += read_units(*bytes, self.consistency);
        }
    }

    /// Returns the attributes of the `LastEvaluatedKey` of a page that ends at `position`.
    pub(super) fn key_attributes<'t>(&self, position: &Position, table: &'t TableDescription) -> Vec<(&'t str, Value)> {
        let mut attributes = vec![(table.key.hash.name.as_str(), position.key.hash.to_value())];
        if let (Some(part), Some(attribute)) = (&position.key.range, &table.key.range) {
            attributes.push((&attribute.name, part.to_value()));
        }
        if let (Some(part), Some(index)) = (&position.index_range, table.local_index_numbered(self.index)) {
            attributes.push((&index.range.name, part.to_value()));
        }
        if let Some(index) = self.global.and_then(|(index, _)| table.global_index_by_id(index)) {
            let key = index.key().zip(&position.index_key);
            let index_only = key.filter(|(attribute, _)| !is_table_key(table, &attribute.name));
            attributes.extend(index_only.map(|(attribute, part)| (attribute.name.as_str(), part.to_value())));
        }
        attributes
    }
}

/// Lowers a page's limit to at most `items_max`, and returns whether it has changed.
pub(super) fn shorten(limit: &mut Option<u64>, items_max: u64) -> bool {
    let lower = limit.map_or(items_max, |limit| items_max.min(limit.saturating_sub(1))).max(1);
    limit.replace(lower) != Some(lower)
}

pub(super) fn write_position(attributes: &[(&str, Value)], out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    for (name, value) in attributes {
        write_value_json(value, object.member(name));
    }
    object.end();
}

/// Returns whether the attribute is part of the table's primary key.
pub(super) fn is_table_key(table: &TableDescription, name: &str) -> bool {
    std::iter::once(&table.key.hash).chain(&table.key.range).any(|attribute| attribute.name == name)
}
