//! Time to live (TTL): deletes expired items, and adds the items that existed before TTL was enabled to the
//! [expiry index](stator_rows::expiry).

mod evaluate;
mod state;
#[cfg(test)]
mod tests;

pub use state::Expiries;

use crate::{
    command::{Answer, Read},
    state::ReadState,
};
use bytes::Bytes;
use stator_commands::{
    Refusal, Reply,
    expiry::{ExpiryBackfillPage, INDEX_ITEMS_MAX, ReadUnindexed},
    global_indexes::Backfill,
};
use stator_item::{IndexNumber, key, row};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, expiry::expiry_second, visit_until};
use std::ops::ControlFlow;

/// A page of the TTL backfill ends once its row keys reach this total size in bytes.
const INDEX_BYTES_MAX: usize = 256 * 1024;
/// Maximum stored bytes of items that one page of the TTL backfill scans.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

impl Read for ReadUnindexed {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(_) => Ok(read_unindexed(state, rows)?.map(|page| Reply::Unindexed(Box::new(page)))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// Reads the next page of the TTL backfill, starting after the items that are already indexed.
fn read_unindexed(state: &ReadState, rows: &dyn ReadRows) -> Result<Result<ExpiryBackfillPage, Refusal>, ReadError> {
    let Some(expiries) = state.parts.expiries.expiry_index() else {
        return Ok(Err(Refusal::Invalid("TTL is not enabled in this partition".to_owned())));
    };
    let attribute = expiries.attribute.clone();
    let Backfill::UpTo(last_key) = &expiries.backfill else {
        return Ok(Ok(ExpiryBackfillPage { attribute, row_keys: Vec::new(), backfill: Backfill::Done }));
    };
    let span = state.progress.span;
    let mut bounds = span.bounds(state.progress.table, IndexNumber::ITEMS);
    if !last_key.is_empty() {
        bounds.0 = key::successor(last_key);
    }
    let mut page = ExpiryBackfillPage { attribute, row_keys: Vec::new(), backfill: Backfill::Done };
    let (mut key_bytes, mut bytes) = (0, 0);
    visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |item, stored| {
        if expiry_second(&page.attribute, row::split_row(stored)?.encoded_item)?.is_some() {
            key_bytes += item.len();
            page.row_keys.push(Bytes::copy_from_slice(item));
        }
        bytes += item.len() + stored.len();
        let is_full = page.row_keys.len() >= INDEX_ITEMS_MAX || key_bytes >= INDEX_BYTES_MAX || bytes >= PAGE_BYTES_MAX;
        if is_full {
            page.backfill = Backfill::UpTo(Bytes::copy_from_slice(item));
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Ok(page))
}
