//! Checks the integrity of a stored partition: each row on its own, and all rows against the counters.
//!
//! The check changes nothing. It reports each problem as a sentence, and keeps the first [`FINDINGS_MAX`] of them.

mod across;
mod global;
mod summary;

pub use across::{IndexComparison, compare_index};
pub use summary::{FeedSummary, Summary};

use bytes::Bytes;
use stator_catalog::{LocalIndex, SystemTable, TableDescription};
use stator_changelog::decode_record;
use stator_commands::{global_indexes::Backfill, items::IndexCount};
use stator_item::{IndexNumber, Item, Key, KeyPart, KeyType, key, row, size};
use stator_messages::{KeySpace, Reader};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    changes::{change_sequence, changes_bounds},
    expiry,
    items::{COLLECTION_SIZES, EXPIRIES, MESSAGES, collection_row_key, encode_collection_size, every_items_bounds},
    local_index::index_entry_of_row,
    visit_all,
};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Maximum number of findings kept for one partition. Further findings are only counted.
pub const FINDINGS_MAX: usize = 20;

/// The result of an integrity check: the number of rows checked, and the problems found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckReport {
    /// Number of items checked.
    pub items: u64,
    /// Number of secondary index entries checked.
    pub index_entries: u64,
    /// Number of rows checked in the TTL expiry index.
    pub expiries: u64,
    /// Number of change records checked.
    pub changes: u64,
    /// Descriptions of the first [`FINDINGS_MAX`] problems.
    pub findings: Vec<String>,
    /// Total number of problems, including those beyond [`FINDINGS_MAX`].
    pub findings_count: u64,
}

impl CheckReport {
    /// Records a problem. Its description is built only if fewer than [`FINDINGS_MAX`] are recorded.
    pub fn add_finding(&mut self, finding: impl FnOnce() -> String) {
        self.findings_count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding());
        }
    }
}

/// Checks all rows of a partition. Returns an error if the rows could not be read to the end.
pub fn check(state: &Summary<'_>, rows: &dyn ReadRows) -> Result<CheckReport, ReadError> {
    let mut report = CheckReport::default();
    match state.description {
        _ if state.is_retired => {}
        Some(table) if table.global_index_by_id(state.table).is_some() => {
            global::check_entries(state, table, rows, &mut report)?;
        }
        Some(table) => {
            let mut totals = check_items(state, table, rows, &mut report)?;
            if table.name == SystemTable::MESSAGES.name() {
                let reader = Reader { space: KeySpace { table: table.id }, rows };
                let bytes = reader.stored_bytes(state.span.tokens())?;
                totals.by_index.insert(MESSAGES, IndexCount { index: MESSAGES, items: 0, bytes });
            }
            check_indexes(state, table, totals.collections, rows, &mut report)?;
            check_expiries(state, table, totals.expiries, rows, &mut report)?;
            check_counts(state, &totals, &mut report);
        }
        // The rows of a build are incomplete, and an import keeps its sorted runs in place of the change log.
        None if state.is_being_built => return Ok(report),
        // A partition must have no rows before it has received its table's definition, or after the table is deleted.
        _ => check_empty(state, rows, &mut report)?,
    }
    check_changes(state, rows, &mut report)?;
    Ok(report)
}

/// Totals computed from the stored rows: items and bytes per index, and item collection sizes.
#[derive(Default)]
struct RowTotals {
    by_index: BTreeMap<IndexNumber, IndexCount>,
    collection: Option<(Vec<u8>, u64)>,
    collections: u64,
    /// Number of items whose row in the TTL expiry index was found.
    expiries: u64,
}

impl RowTotals {
    fn add(&mut self, index: IndexNumber, bytes: u64) {
        let count = self.by_index.entry(index).or_insert(IndexCount { index, ..IndexCount::default() });
        count.items += 1;
        count.bytes += bytes;
    }
}

fn check_items(
    state: &Summary<'_>,
    table: &TableDescription,
    rows: &dyn ReadRows,
    report: &mut CheckReport,
) -> Result<RowTotals, ReadError> {
    let span = state.span;
    let bounds = span.bounds(table.id, IndexNumber::ITEMS);
    let mut totals = RowTotals::default();
    visit_all(rows, FamilyKind::Items, &bounds, |row_key, stored| {
        report.items += 1;
        check_item((row_key, stored), table, rows, &mut totals, report)?;
        check_expiry((row_key, stored), state, rows, &mut totals, report)
    })?;
    end_collection(&mut totals, rows, report)?;
    Ok(totals)
}

fn check_item(
    (row_key, stored): (&[u8], &[u8]),
    table: &TableDescription,
    rows: &dyn ReadRows,
    totals: &mut RowTotals,
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let (item_key, item) = match read_item(row_key, stored, table) {
        Ok(read) => read,
        Err(reason) => {
            report.add_finding(|| format!("item at {}: {reason}", hex(row_key)));
            return Ok(());
        }
    };
    let mut collection_bytes = size::item_size(&item) as u64;
    totals.add(IndexNumber::ITEMS, collection_bytes);
    for index in &table.local_indexes {
        let stored = Bytes::copy_from_slice(stored);
        let Some((entry_key, entry, entry_bytes)) = index_entry_of_row(table, index, &item_key, &stored)? else {
            continue;
        };
        totals.add(index.number, entry_bytes);
        collection_bytes += entry_bytes;
        if rows.get(&entry_key)?.as_deref().and_then(without_header) != Some((entry_bytes as usize, &entry[..])) {
            report.add_finding(|| {
                format!("item at {}: its entry in the index {} is missing or wrong", hex(row_key), index.name)
            });
        }
    }
    if table.local_indexes.is_empty() {
        return Ok(());
    }
    let collection = collection_row_key(table, &item_key);
    match &mut totals.collection {
        Some((current, bytes)) if *current == collection => *bytes += collection_bytes,
        _ => {
            end_collection(totals, rows, report)?;
            totals.collection = Some((collection, collection_bytes));
        }
    }
    Ok(())
}

/// Checks an item's row in the TTL expiry index. The row is optional if the backfill has not reached the item yet.
fn check_expiry(
    (row_key, stored): (&[u8], &[u8]),
    state: &Summary<'_>,
    rows: &dyn ReadRows,
    totals: &mut RowTotals,
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let Some((attribute, backfill)) = state.expiry_index else { return Ok(()) };
    let Ok(row::Row { encoded_item, .. }) = row::split_row(stored) else { return Ok(()) };
    let Some(due) = expiry::row_of(attribute, &state.span, row_key, encoded_item)? else {
        return Ok(());
    };
    let is_indexed = match backfill {
        Backfill::Done => true,
        Backfill::UpTo(last) => row_key <= &last[..],
    };
    match rows.get(&due.key)? {
        Some(found) if due.value.as_ref() == Some(&found) => totals.expiries += 1,
        None if !is_indexed => {}
        _ => {
            report.add_finding(|| format!("item at {}: its row in the expiry index is missing or wrong", hex(row_key)))
        }
    }
    Ok(())
}

/// Decodes a row's key and item, and checks that the item's key attributes match the row key.
fn read_item(row_key: &[u8], stored: &[u8], table: &TableDescription) -> Result<(Key, Item), String> {
    let types: Vec<KeyType> =
        [&table.key.hash].into_iter().chain(&table.key.range).map(|attribute| attribute.key_type).collect();
    let decoded = key::decode_row_key(row_key, &types).map_err(|error| error.to_string())?;
    let (_, item) = row::decode_row(stored).map_err(|error| error.to_string())?;
    let names = [&table.key.hash].into_iter().chain(&table.key.range).map(|attribute| &attribute.name);
    for (name, part) in names.zip(&decoded.parts) {
        if item.get(name).and_then(KeyPart::from_value).as_ref() != Some(part) {
            return Err(format!("its attribute {name} does not match its row key"));
        }
    }
    let mut parts = decoded.parts.into_iter();
    let hash = parts.next().ok_or("its row key has no key attributes")?;
    Ok((Key { hash, range: parts.next() }, item))
}

/// Returns an index entry's size and encoding without the row header. Headers are not compared, because an unchanged
/// entry has an older header than its item.
fn without_header(stored: &[u8]) -> Option<(usize, &[u8])> {
    row::split_row(stored).ok().map(|row| (row.item_bytes, row.encoded_item))
}

fn end_collection(totals: &mut RowTotals, rows: &dyn ReadRows, report: &mut CheckReport) -> Result<(), ReadError> {
    let Some((row_key, bytes)) = totals.collection.take() else { return Ok(()) };
    totals.collections += 1;
    let stored = rows.get(&row_key)?;
    if stored.as_deref() != Some(&encode_collection_size(bytes)[..]) {
        report.add_finding(|| {
            format!("item collection {}: its stored size differs from the {bytes} bytes of its items", hex(&row_key))
        });
    }
    Ok(())
}

/// Checks that there are no surplus rows for local index entries or for item collection sizes. Comparing row counts is
/// enough, because every required row has already been looked up.
fn check_indexes(
    state: &Summary<'_>,
    table: &TableDescription,
    collections: u64,
    rows: &dyn ReadRows,
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    for LocalIndex { number, name, .. } in &table.local_indexes {
        let stored = count_rows(state, table, *number, rows)?;
        report.index_entries += stored;
        let recorded = state.counts.iter().flatten().find(|count| count.index == *number).map(|count| count.items);
        if let Some(recorded) = recorded.filter(|recorded| *recorded != stored) {
            report.add_finding(|| format!("index {name} has {stored} entries, and its counter says {recorded}"));
        }
    }
    let sizes = count_rows(state, table, COLLECTION_SIZES, rows)?;
    if sizes != collections && !table.local_indexes.is_empty() {
        report.add_finding(|| format!("there are {collections} item collections, but {sizes} stored sizes"));
    }
    Ok(())
}

/// Checks for surplus rows in the TTL expiry index. Comparing counts suffices, because every item's row has already
/// been looked up.
fn check_expiries(
    state: &Summary<'_>,
    table: &TableDescription,
    indexed_items: u64,
    rows: &dyn ReadRows,
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let stored = count_rows(state, table, EXPIRIES, rows)?;
    report.expiries += stored;
    if stored != indexed_items {
        report.add_finding(|| {
            format!("{indexed_items} items are indexed by expiry, but the expiry index has {stored} rows")
        });
    }
    Ok(())
}

fn check_counts(state: &Summary<'_>, totals: &RowTotals, report: &mut CheckReport) {
    for recorded in state.counts.iter().flatten().copied() {
        let index = recorded.index;
        let found = totals.by_index.get(&index).copied().unwrap_or(IndexCount { index, ..IndexCount::default() });
        if recorded != found {
            report.add_finding(|| {
                format!(
                    "index number {}: the counters say {} items of {} bytes, but the stored items add up to {} items \
                     of {} bytes",
                    index.0, recorded.items, recorded.bytes, found.items, found.bytes
                )
            });
        }
    }
}

fn count_rows(
    state: &Summary<'_>,
    table: &TableDescription,
    index: IndexNumber,
    rows: &dyn ReadRows,
) -> Result<u64, ReadError> {
    let span = state.span;
    let bounds = span.bounds(table.id, index);
    let mut count = 0;
    rows.scan(FamilyKind::Items, &bounds, Direction::Forward, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(count)
}

fn check_empty(state: &Summary<'_>, rows: &dyn ReadRows, report: &mut CheckReport) -> Result<(), ReadError> {
    let mut found = None;
    for bounds in every_items_bounds(state.table, state.span) {
        rows.scan(FamilyKind::Items, &bounds, Direction::Forward, &mut |row_key, _| {
            found = Some(hex(row_key));
            ControlFlow::Break(())
        })?;
    }
    if let Some(row_key) = found {
        report.add_finding(|| format!("the partition has no table, but contains a row at {row_key}"));
    }
    Ok(())
}

fn check_changes(state: &Summary<'_>, rows: &dyn ReadRows, report: &mut CheckReport) -> Result<(), ReadError> {
    let recorded = &state.kept_changes;
    // Returns the sequence number of the first retained record at or after `from`.
    let next_kept =
        |from: u64| recorded.iter().find(|(_, last)| from <= last.0).map_or(from, |(first, _)| from.max(first.0));
    let mut expected = next_kept(0);
    let bounds = changes_bounds(state.partition);
    rows.scan(FamilyKind::Changes, &bounds, Direction::Forward, &mut |row_key, stored| {
        report.changes += 1;
        let sequence = change_sequence(row_key);
        if sequence.map(|sequence| sequence.0) != Some(expected) {
            report.add_finding(|| format!("change record at {}: expected sequence number {expected}", hex(row_key)));
        }
        if let Some(sequence) = sequence {
            expected = next_kept(sequence.0 + 1);
            if let Err(error) = decode_record(sequence, stored) {
                report.add_finding(|| format!("change record {}: {error}", sequence.0));
            }
        }
        ControlFlow::Continue(())
    })?;
    let kept: u64 = recorded.iter().map(|(first, last)| last.0 - first.0 + 1).sum();
    if kept != report.changes {
        let found = report.changes;
        report.add_finding(|| format!("the change log has {found} records, and its counters say {kept}"));
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
