//! The table partition's side: reads the next batch of changes to deliver to a global index.
//!
//! During a backfill, every batch also contains a page of items, no matter how many records are waiting. The page
//! contains the current items, so it may be newer than the batch's records. Later batches replay the records in
//! between, and the last record that touches an index row restores the value that the page wrote. Until then the index
//! may hold outdated rows, so the backfill is done only when the records have caught up with its last page.

use super::entry::{self, BackfillEntry, IndexRow};
use crate::{
    change_log::changes_after,
    command::{Answer, Read, impl_ask},
    reply::{Refusal, Reply},
    rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until},
    state::ReadState,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalIndex, TableDescription};
use stator_changelog::SequenceNumber;
use stator_item::{IndexNumber, TableId, Timestamp, Token, key};
use stator_mutants::Mutant;
use std::ops::ControlFlow;

/// Lower bound for the size limit of a backfill page, in stored bytes of items.
const PAGE_BYTES_MIN: u64 = 256 * 1024;

/// The progress of a backfill, which processes the items that existed before an index was added. It never moves
/// backwards.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Backfill {
    /// The items up to this row key are processed. An empty key means that none are.
    UpTo(Bytes),
    /// All existing items are processed.
    Done,
}

/// The next batch of changes and backfill rows to deliver to a global index.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Feed {
    /// The partition's last change record before it learned of the index.
    pub start_sequence: SequenceNumber,
    /// `changes` contains all index changes of the records after this one, up to `up_to`.
    pub after: SequenceNumber,
    /// The last change record that the batch covers.
    pub up_to: SequenceNumber,
    /// The changed index rows, in the order of their change records.
    pub changes: Vec<IndexRow>,
    /// The partition's last change record when this batch was read.
    pub last_change: SequenceNumber,
    /// During a backfill: the index rows of a page of items as of `last_change`, and the backfill's progress after that
    /// page.
    pub page: Option<(Vec<IndexRow>, Backfill)>,
    /// Number of items omitted from the backfill page because their index key attributes are invalid.
    pub key_violations: u64,
    /// Timestamp of the batch's first change record.
    pub oldest: Option<Timestamp>,
    /// Whether more change records or backfill pages follow this batch.
    pub more: bool,
}

/// The progress of one global index in one table partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FeedStatus {
    /// The global index.
    pub index: TableId,
    /// All changes up to this record are known to have reached every partition of the index.
    pub cursor: SequenceNumber,
    /// The saved progress of the index's backfill.
    pub backfill: Backfill,
}

/// Reads the next batch to deliver to a global index. Only the partition's leader node sends this command, so neither
/// it nor [`Feed`] is stored or sent to another node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReadFeed {
    /// The global index to read changes for.
    pub index: TableId,
    /// The batch starts after this change record, or after the index's saved cursor if `None`.
    pub after: Option<SequenceNumber>,
    /// The backfill's progress, if the caller is ahead of the progress saved in the partition.
    pub backfill: Option<Backfill>,
    /// The batch ends when its records or their index rows reach this size in bytes. The limit also applies to the
    /// backfill page, with a minimum of 256 KiB.
    pub bytes_max: u64,
}

impl_ask!(ReadFeed, Feed(Box<Feed>));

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
        // The requested change log position dates from an earlier leader, and the saved cursor is already past it.
        return Ok(Err(Refusal::Invalid("the index's cursor is already past the requested position".to_owned())));
    }
    let records = changes_after(after, request.bytes_max, state, rows)?;
    let (mut changes, mut up_to, mut bytes) = (Vec::new(), after, 0);
    for record in &records {
        let of_record = entry::changes(table, index, record)?;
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
    let (tokens, sequence) = (state.progress.tokens, state.progress.last_change);
    let mut bounds = key::token_bounds(table.id, IndexNumber::ITEMS, tokens.first, tokens.last);
    if !last_key.is_empty() {
        bounds.0 = key::successor(last_key);
    }
    if stator_mutants::is(Mutant::SkipRangeInBackfill) {
        let middle = Token(tokens.first.0 + (tokens.last.0 - tokens.first.0) / 2);
        bounds.0 = key::token_bounds(table.id, IndexNumber::ITEMS, middle, tokens.last).0;
    }
    let (mut page, mut key_violations, mut last, mut bytes) = (Vec::new(), 0, Backfill::Done, 0);
    visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
        let mut item_bytes = row_key.len() + stored.len();
        match entry::row_of_item(table, index, sequence, stored)? {
            BackfillEntry::Entry(row) => {
                // An index row repeats its keys, so it can be larger than its item.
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
