//! Checks the integrity of a global index partition: each entry on its own, and all entries against the counters.
//! Whether the entries match the items can only be checked together with the table's partitions.

use crate::integrity::{CheckReport, Summary, hex};
use stator_catalog::{GlobalIndex, TableDescription};
use stator_commands::items::IndexCount;
use stator_item::{IndexNumber, KeyPart, row, size};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, global_index::parse_row_key};
use std::ops::ControlFlow;

pub(super) fn check_entries(
    state: &Summary<'_>,
    table: &TableDescription,
    rows: &dyn ReadRows,
    report: &mut CheckReport,
) -> Result<(), ReadError> {
    let Some(index) = table.global_index_by_id(state.table) else { return Ok(()) };
    let span = state.span;
    let bounds = span.bounds(index.id, IndexNumber::ITEMS);
    let mut found = IndexCount::default();
    rows.scan(FamilyKind::Items, &bounds, Direction::Forward, &mut |row_key, stored| {
        report.index_entries += 1;
        found.items += 1;
        match entry_bytes(row_key, stored, table, index) {
            Ok(bytes) => found.bytes += bytes,
            Err(reason) => report.add_finding(|| format!("entry at {}: {reason}", hex(row_key))),
        }
        ControlFlow::Continue(())
    })?;
    let recorded = state.counts.iter().flatten().find(|count| count.index == IndexNumber::ITEMS);
    if let Some(recorded) = recorded.filter(|recorded| **recorded != found) {
        report.add_finding(|| {
            format!(
                "index {}: the counters say {} entries of {} bytes, but there are {} entries of {} bytes",
                index.name, recorded.items, recorded.bytes, found.items, found.bytes
            )
        });
    }
    Ok(())
}

/// Returns an index entry's size in bytes, or an error if its key attributes do not match its row key.
fn entry_bytes(row_key: &[u8], stored: &[u8], table: &TableDescription, index: &GlobalIndex) -> Result<u64, String> {
    let (index_key, item_key) = parse_row_key(table, index, row_key).map_err(|error| error.to_string())?;
    let (_, entry) = row::decode_row(stored).map_err(|error| error.to_string())?;
    let parts = index_key.iter().chain([&item_key.hash]).chain(&item_key.range);
    let attributes = index.key().chain([&table.key.hash]).chain(&table.key.range);
    for (attribute, part) in attributes.zip(parts) {
        if entry.get(&attribute.name).and_then(KeyPart::from_value).as_ref() != Some(part) {
            return Err(format!("its attribute {} does not match its row key", attribute.name));
        }
    }
    Ok(size::item_size(&entry) as u64)
}
