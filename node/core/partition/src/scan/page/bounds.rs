//! Computes this partition's part of the row keys that a Query or Scan page selects.

use crate::scan::OwnedRange;
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal,
    items::{Page, PageRange},
};
use stator_item::{Bounds, KeyPosition};

/// Returns the row keys to read, and the position at which a Query continues after them. The range is empty if its
/// start is not before its end.
pub(super) fn of(
    page: &Page,
    table: &TableDescription,
    owned: OwnedRange,
) -> Result<(Bounds, Option<KeyPosition>), Refusal> {
    let (keys, stale) = (page.keys(), Refusal::StaleEpoch { current: owned.epoch });
    let bounds = keys.bounds(owned.table, table.global_index_by_id(owned.table).map(|index| index.hash.len()))?;
    if let PageRange::Span(span) = &page.range {
        return if owned.contains(**span) { Ok((bounds, None)) } else { Err(stale) };
    }
    let (start, end) = keys.ends(&bounds);
    if !owned.span.contains(start) {
        return Err(stale);
    }
    let Some(rest) = keys.rest(&owned.span, end) else { return Ok((bounds, None)) };
    let (own_start, own_end) = owned.span.bounds(owned.table, page.index);
    Ok(((bounds.0.max(own_start), bounds.1.into_iter().chain(own_end).min()), Some(rest)))
}
