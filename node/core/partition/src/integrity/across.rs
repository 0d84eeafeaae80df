//! Compares a global index with its table, for the partitions of both that are on one node. Every item must have its
//! index entry, and every entry its item.
//!
//! Replication lag is tolerated: an item is skipped if the index partition has not received its latest change, or if
//! the backfill has not reached it. If one of two replicas lags so far that they cannot be compared, the pair is
//! skipped and counted.
//!
//! Memory is bounded: the check holds one row at a time, and a hash for each item with undelivered changes. A table
//! partition with more than `pending_items_max` such items is skipped.

use crate::integrity::{CheckReport, FeedSummary, Summary, hex, without_header};
use bytes::Bytes;
use stator_catalog::{GlobalIndex, TableDescription};
use stator_changelog::{ChangeRecord, SequenceNumber, decode_record};
use stator_commands::global_indexes::Backfill;
use stator_item::{IndexNumber, Item, Key, KeyPart, TableId, key, row};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    changes::{change_key, change_sequence, changes_bounds},
    global_index::{self, Entry},
    items::item_row_key,
    visit_all, visit_until,
};
use std::{collections::BTreeMap, ops::ControlFlow};
use xxhash_rust::xxh3::xxh3_64;

/// The result of comparing a global index with its table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexComparison {
    /// The number of items and index entries compared, and the problems found.
    pub report: CheckReport,
    /// Number of (table partition, index partition) pairs that could not be compared.
    pub skipped_pairs: u64,
}

/// A partition's state, and the store that contains its rows.
type Stored<'s> = (Summary<'s>, &'s dyn ReadRows);

/// A table partition, with the position that each index partition has reached in its change log.
struct Source<'s> {
    state: &'s Summary<'s>,
    rows: &'s dyn ReadRows,
    table: &'s TableDescription,
    index: &'s GlobalIndex,
    feed: FeedSummary<'s>,
    /// For each index partition, the last change record that it has received, or `None` if the two partitions cannot be
    /// compared.
    positions: Vec<Option<SequenceNumber>>,
    /// Maps the hash of an item's row key to the item's last change record. Contains only items that changed after the
    /// lowest of `positions`.
    pending_items: BTreeMap<u64, SequenceNumber>,
}

/// Compares the given partitions of a table (`sources`) with the given partitions of one of its global indexes
/// (`receivers`). Table partitions that are closed or do not know the index are ignored. Each partition is given
/// with the store of its rows.
pub fn compare_index(
    index: TableId,
    sources: &[Stored<'_>],
    receivers: &[Stored<'_>],
    pending_items_max: usize,
) -> Result<IndexComparison, ReadError> {
    let mut comparison = IndexComparison::default();
    let mut known = Vec::new();
    for source in sources {
        known.extend(Source::of(source, index, receivers, pending_items_max)?);
    }
    comparison.skipped_pairs =
        known.iter().flat_map(|source| &source.positions).filter(|position| position.is_none()).count() as u64;
    for source in &known {
        source.check_items(receivers, &mut comparison.report)?;
    }
    for (number, receiver) in receivers.iter().enumerate() {
        check_entries(&known, (number, receiver), &mut comparison.report)?;
    }
    Ok(comparison)
}

impl<'s> Source<'s> {
    fn of(
        (state, rows): &'s Stored<'s>,
        index: TableId,
        receivers: &[Stored<'_>],
        pending_items_max: usize,
    ) -> Result<Option<Source<'s>>, ReadError> {
        let Some(table) = state.description else { return Ok(None) };
        let (Some(index), Some(feed)) = (table.global_index_by_id(index), state.feeds.get(&index).copied()) else {
            return Ok(None);
        };
        // The replicas cannot be compared if the index replica lacks records that the table replica has trimmed.
        let position = |(receiver, _): &Stored<'_>| {
            receiver.position(state, feed).filter(|position| position.next() >= state.contiguous_from)
        };
        let positions = receivers.iter().map(position).collect();
        let mut source = Source { state, rows: *rows, table, index, feed, positions, pending_items: BTreeMap::new() };
        if !source.find_changes(pending_items_max)? {
            source.pending_items.clear();
            source.positions.fill(None);
        }
        Ok(Some(source))
    }

    /// Collects the items whose latest change at least one index partition has not received. Returns `false` if there
    /// are too many.
    fn find_changes(&mut self, items_max: usize) -> Result<bool, ReadError> {
        let Some(lowest) = self.positions.iter().flatten().min() else { return Ok(true) };
        let (state, table) = (self.state, self.table);
        let mut bounds = changes_bounds(state.partition);
        bounds.0 = change_key(state.partition, lowest.next()).to_vec();
        let pending_items = &mut self.pending_items;
        visit_until(self.rows, FamilyKind::Changes, &bounds, Direction::Forward, |row_key, stored| {
            // Skip damaged records: the partition's own integrity check reports them.
            let Some(sequence) = change_sequence(row_key) else { return Ok(ControlFlow::Continue(())) };
            let Ok(record) = decode_record(sequence, stored) else { return Ok(ControlFlow::Continue(())) };
            if let Some(item) = changed_item(table, &record)? {
                pending_items.insert(item, sequence);
            }
            Ok(if pending_items.len() > items_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(self.pending_items.len() <= items_max)
    }

    /// Returns whether the index partition has received the item's latest change, and so must match the item.
    fn must_agree(&self, receiver: usize, row_key: &[u8]) -> bool {
        let Some(position) = self.positions[receiver] else { return false };
        self.pending_items.get(&xxh3_64(row_key)).is_none_or(|changed| *changed <= position)
    }

    fn is_backfilled(&self, row_key: &[u8]) -> bool {
        match self.feed.backfill {
            Backfill::Done => true,
            Backfill::UpTo(last) => row_key <= &last[..],
        }
    }

    fn entry(&self, stored: &[u8]) -> Result<Option<Entry>, ReadError> {
        let encoded = Bytes::copy_from_slice(row::split_row(stored)?.encoded_item);
        global_index::entry(self.table, self.index, &row::decode_item(&encoded)?, &encoded)
    }

    /// Checks that every item that belongs in the index has a correct entry there.
    fn check_items(&self, receivers: &[Stored<'_>], report: &mut CheckReport) -> Result<(), ReadError> {
        let span = self.state.span;
        let bounds = span.bounds(self.table.id, IndexNumber::ITEMS);
        visit_all(self.rows, FamilyKind::Items, &bounds, |row_key, stored| {
            self.check_item((row_key, stored), receivers, report)
        })
    }

    fn check_item(
        &self,
        (row_key, stored): (&[u8], &[u8]),
        receivers: &[Stored<'_>],
        report: &mut CheckReport,
    ) -> Result<(), ReadError> {
        // Skip rows that cannot be decoded: the partition's own integrity check reports them.
        let Ok(Some(entry)) = self.entry(stored) else { return Ok(()) };
        let (_, position) =
            key::row_key_position(&entry.row_key).map_err(|error| ReadError::damaged("row key", error))?;
        let Some(number) = receivers.iter().position(|(receiver, _)| receiver.span.contains(position)) else {
            return Ok(());
        };
        if !self.must_agree(number, row_key) || !self.is_backfilled(row_key) {
            return Ok(());
        }
        report.items += 1;
        let found = receivers[number].1.get(&entry.row_key)?;
        let finding = match found.as_deref().map(without_header) {
            Some(Some(found)) if found == (entry.size, &entry.encoded[..]) => return Ok(()),
            Some(_) => "does not match the item",
            None => "is missing",
        };
        report
            .add_finding(|| format!("item at {}: its entry in the index {} {finding}", hex(row_key), self.index.name));
        Ok(())
    }
}

/// Checks that every entry in an index partition belongs to an item of the table.
fn check_entries(
    sources: &[Source<'_>],
    (number, (receiver, rows)): (usize, &Stored<'_>),
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let Some(source) = sources.first() else { return Ok(()) };
    let span = receiver.span;
    let bounds = span.bounds(source.index.id, IndexNumber::ITEMS);
    visit_all(*rows, FamilyKind::Items, &bounds, |row_key, _| check_entry(sources, number, row_key, report))
}

fn check_entry(
    sources: &[Source<'_>],
    receiver: usize,
    row_key: &[u8],
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let Some(first) = sources.first() else { return Ok(()) };
    // Skip keys that cannot be decoded: the partition's own integrity check reports them.
    let Ok((_, item_key)) = global_index::parse_row_key(first.table, first.index, row_key) else { return Ok(()) };
    let position = item_key.position();
    let Some(source) = sources.iter().find(|source| source.state.span.contains(position)) else {
        return Ok(());
    };
    let item = item_row_key(source.table, &item_key);
    // Also skip the item if, according to this replica of the table, the backfill has not reached it yet. Its index
    // entry may then be newer than the item stored in this replica.
    if !source.must_agree(receiver, &item) || !source.is_backfilled(&item) {
        return Ok(());
    }
    report.index_entries += 1;
    let stored = source.rows.get(&item)?;
    let entry = stored.map(|stored| source.entry(&stored)).transpose()?.flatten();
    if entry.is_none_or(|entry| entry.row_key != row_key) {
        let name = &source.index.name;
        report.add_finding(|| format!("index {name}: the entry at {} belongs to no item", hex(row_key)));
    }
    Ok(())
}

/// Returns the hash of the row key of the item that a change record affects.
fn changed_item(table: &TableDescription, record: &ChangeRecord) -> Result<Option<u64>, ReadError> {
    let Some(image) = record.new_image.as_ref().or(record.old_image.as_ref()) else { return Ok(None) };
    let item = row::decode_item(image)?;
    Ok(key_of(table, &item).map(|key| xxh3_64(&item_row_key(table, &key))))
}

fn key_of(table: &TableDescription, item: &Item) -> Option<Key> {
    let part = |name: &str| item.get(name).and_then(KeyPart::from_value);
    let hash = part(&table.key.hash.name)?;
    let range = match &table.key.range {
        Some(attribute) => Some(part(&attribute.name)?),
        None => None,
    };
    Some(Key { hash, range })
}
