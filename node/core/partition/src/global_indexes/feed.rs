//! The source's end: how far each index has the table's changes, and the next ones to bring to it.
//!
//! During a backfill every batch also has a page of items, however many records wait. The page shows the items as they
//! are now, so it may be newer than the batch's records. Later batches replay the records in between, and the last
//! record that touches an index row leaves it as the page did. Until then the index may hold outdated rows, so the
//! backfill is done only when the records have caught up with its last page.

use super::entry::{self, BackfillEntry, IndexRow};
use crate::{
    change_log::changes_after,
    command::{Answer, Read, answered},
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

/// The smallest size at which a page of a backfill ends, in stored bytes of items.
const PAGE_BYTES_MIN: u64 = 256 * 1024;

/// How much of what was there before the index has come into it. Only rises.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Backfill {
    /// Items up to this row key; empty: none.
    UpTo(Bytes),
    Done,
}

/// The next of what an index is to be brought.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Feed {
    pub begun: SequenceNumber,
    /// The records behind `after` and up to `up_to` are in `changes`, whole.
    pub after: SequenceNumber,
    pub up_to: SequenceNumber,
    /// In the order of their records.
    pub changes: Vec<IndexRow>,
    /// The partition's last record when this was read.
    pub last_change: SequenceNumber,
    /// Rows of items as they stand at `last_change`, and how far the backfill has come with them.
    pub page: Option<(Vec<IndexRow>, Backfill)>,
    /// Items of the page that are left out, as what they have of the index's key cannot be one.
    pub unfit: u64,
    /// When the first of the records was written.
    pub oldest: Option<Timestamp>,
    /// There is more behind.
    pub more: bool,
}

/// How an index stands at one source.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FeedStatus {
    pub index: TableId,
    /// Everything up to there has reached all partitions of the index, for sure.
    pub cursor: SequenceNumber,
    pub backfill: Backfill,
}

/// What is to be brought to a global index next: behind `after` or, without one, behind its cursor. Only the node that
/// leads the partition asks, so neither this nor [`Feed`] is stored or sent to another node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReadFeed {
    pub index: TableId,
    pub after: Option<SequenceNumber>,
    /// How far the backfill has come, if the session is ahead of the saved state.
    pub backfill: Option<Backfill>,
    /// The records end when they or their index rows reach this size. So does the page, but not below 256 KiB.
    pub bytes_max: u64,
}

answered!(ReadFeed, Feed(Box<Feed>));

impl Read for ReadFeed {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(read(self, state, table, rows)?.map(|feed| Reply::Feed(Box::new(feed)))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

fn read(
    asked: &ReadFeed,
    state: &ReadState,
    table: &TableDescription,
    rows: &dyn ReadRows,
) -> Result<Result<Feed, Refusal>, ReadError> {
    let gone = || Refusal::Invalid("this partition does not feed the index".to_owned());
    let Some(index) = table.global_index_by_id(asked.index) else { return Ok(Err(gone())) };
    let Some(feed) = state.parts.feeds.get(index.id) else { return Ok(Err(gone())) };
    let after = asked.after.unwrap_or(feed.cursor);
    if after < feed.cursor || after.next() < state.contiguous_from {
        // The asker's place is that of an earlier leader; the cursor is beyond it.
        return Ok(Err(Refusal::Invalid("the feed has gone on from there".to_owned())));
    }
    let records = changes_after(after, asked.bytes_max, state, rows)?;
    let (mut changes, mut up_to, mut bytes) = (Vec::new(), after, 0);
    for record in &records {
        let of_record = entry::changes(table, index, record)?;
        bytes += of_record.iter().map(|row| row.bytes() as u64).sum::<u64>();
        changes.extend(of_record);
        up_to = record.sequence;
        if bytes >= asked.bytes_max {
            break;
        }
    }
    let (page, unfit) = match asked.backfill.as_ref().unwrap_or(&feed.backfill).max(&feed.backfill) {
        Backfill::UpTo(row_key) => {
            let (page, unfit) = page(table, index, row_key, asked.bytes_max.max(PAGE_BYTES_MIN), state, rows)?;
            (Some(page), unfit)
        }
        Backfill::Done => (None, 0),
    };
    let (oldest, last_change) = (records.first().map(|record| record.timestamp), state.progress.last_change);
    let more = up_to < last_change || page.as_ref().is_some_and(|(_, backfill)| *backfill != Backfill::Done);
    Ok(Ok(Feed { begun: feed.begun, after, up_to, changes, last_change, page, unfit, oldest, more }))
}

/// The next page of a backfill, and how many of its items are unfit.
fn page(
    table: &TableDescription,
    index: &GlobalIndex,
    behind: &Bytes,
    bytes_max: u64,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<((Vec<IndexRow>, Backfill), u64), ReadError> {
    let (tokens, sequence) = (state.progress.tokens, state.progress.last_change);
    let mut bounds = key::token_bounds(table.id, IndexNumber::ITEMS, tokens.first, tokens.last);
    if !behind.is_empty() {
        bounds.0 = key::successor(behind);
    }
    if stator_mutants::is(Mutant::SkipRangeInBackfill) {
        let middle = Token(tokens.first.0 + (tokens.last.0 - tokens.first.0) / 2);
        bounds.0 = key::token_bounds(table.id, IndexNumber::ITEMS, middle, tokens.last).0;
    }
    let (mut page, mut unfit, mut last, mut bytes) = (Vec::new(), 0, Backfill::Done, 0);
    visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
        let mut item_bytes = row_key.len() + stored.len();
        match entry::row_of_item(table, index, sequence, stored)? {
            BackfillEntry::Entry(row) => {
                // A row repeats its keys, so it can be larger than its item.
                item_bytes = item_bytes.max(row.bytes());
                page.push(row);
            }
            BackfillEntry::Nothing => {}
            BackfillEntry::Unfit => unfit += 1,
        }
        bytes += item_bytes as u64;
        if bytes >= bytes_max {
            last = Backfill::UpTo(Bytes::copy_from_slice(row_key));
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(((page, last), unfit))
}
