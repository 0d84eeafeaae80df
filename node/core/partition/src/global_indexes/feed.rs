//! The table partition's side: reads the next batch of changes to deliver to a global index.
//!
//! During a backfill, every batch also contains a page of items, no matter how many records are waiting. The page
//! contains the current items, so it may be newer than the batch's records. Later batches replay the records in
//! between, and the last record that touches an index row restores the value that the page wrote. Until then the index
//! may hold outdated rows, so the backfill is done only when the records have caught up with its last page.

use crate::{
    change_log::changes_after,
    command::{Answer, Read},
    state::ReadState,
};
use bytes::Bytes;
use stator_catalog::{GlobalIndex, TableDescription};
use stator_commands::{
    Refusal, Reply,
    global_indexes::{Backfill, Feed, ReadFeed},
};
use stator_item::{IndexNumber, key};
use stator_mutants::Mutant;
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    global_index::{self, BackfillEntry, IndexRow},
    visit_until,
};
use std::ops::ControlFlow;

/// Lower bound for the size limit of a backfill page, in stored bytes of items.
const PAGE_BYTES_MIN: u64 = 256 * 1024;

impl Read for ReadFeed {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(read(self, state, table, rows)?.map(|feed| Reply::Feed(Box::new(feed)))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

fn read(
    request: &ReadFeed,
    state: &ReadState,
    table: &TableDescription,
    rows: &dyn ReadRows,
) -> Result<Result<Feed, Refusal>, ReadError> {
    let not_fed = || Refusal::Invalid("this partition does not feed the index".to_owned());
    let Some(index) = table.global_index_by_id(request.index) else { return Ok(Err(not_fed())) };
    let Some(feed) = state.parts.feeds.get(index.id) else { return Ok(Err(not_fed())) };
    let after = request.after.unwrap_or(feed.cursor);
    if after < feed.cursor || after.next() < state.contiguous_from {
        // The requested change log position is stale and comes from an earlier leader. The index is known to have
        // received later changes already.
        return Ok(Err(Refusal::Invalid("the index's cursor is already past the requested position".to_owned())));
    }
    let records = changes_after(after, request.bytes_max, state, rows)?;
    let (mut changes, mut up_to, mut bytes) = (Vec::new(), after, 0);
    for record in &records {
        let of_record = global_index::changes(table, index, record)?;
        bytes += of_record.iter().map(|row| row.bytes() as u64).sum::<u64>();
        changes.extend(of_record);
        up_to = record.sequence;
        if bytes >= request.bytes_max {
            break;
        }
    }
    let (page, key_violations) = match request.backfill.as_ref().unwrap_or(&feed.backfill).max(&feed.backfill) {
        Backfill::UpTo(row_key) => {
            let (page, key_violations) =
                page(table, index, row_key, request.bytes_max.max(PAGE_BYTES_MIN), state, rows)?;
            (Some(page), key_violations)
        }
        Backfill::Done => (None, 0),
    };
    let (oldest, last_change) = (records.first().map(|record| record.timestamp), state.progress.last_change);
    let more = up_to < last_change || page.as_ref().is_some_and(|(_, backfill)| *backfill != Backfill::Done);
    Ok(Ok(Feed {
        start_sequence: feed.start_sequence,
        delivered: feed.delivered.clone(),
        after,
        up_to,
        changes,
        last_change,
        page,
        key_violations,
        oldest,
        more,
    }))
}

/// Returns the next backfill page, and the number of its items that were omitted because of an invalid index key.
fn page(
    table: &TableDescription,
    index: &GlobalIndex,
    last_key: &Bytes,
    bytes_max: u64,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<((Vec<IndexRow>, Backfill), u64), ReadError> {
    let (span, sequence) = (state.progress.span, state.progress.last_change);
    let mut bounds = span.bounds(table.id, IndexNumber::ITEMS);
    if !last_key.is_empty() {
        bounds.0 = key::successor(last_key);
    }
    if stator_mutants::is(Mutant::SkipRangeInBackfill) {
        bounds.0 =
            key::position_bounds(table.id, IndexNumber::ITEMS, &span.middle().unwrap_or(span.last), &span.last).0;
    }
    let (mut page, mut key_violations, mut last, mut bytes) = (Vec::new(), 0, Backfill::Done, 0);
    visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
        let mut item_bytes = row_key.len() + stored.len();
        match global_index::row_of_item(table, index, sequence, stored)? {
            BackfillEntry::Entry(row) => {
                // Count the larger of the item's size and the index row's size. The index row can be larger because it
                // stores its keys twice.
                item_bytes = item_bytes.max(row.bytes());
                page.push(row);
            }
            BackfillEntry::NotIndexed => {}
            BackfillEntry::KeyViolation => key_violations += 1,
        }
        bytes += item_bytes as u64;
        if bytes >= bytes_max {
            last = Backfill::UpTo(Bytes::copy_from_slice(row_key));
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(((page, last), key_violations))
}
