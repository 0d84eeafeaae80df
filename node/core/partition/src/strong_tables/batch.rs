//! Reads a shared table's changes for a replica table, and the pages with which a replica table is made equal again.

use crate::{
    change_log::changes_after,
    command::{Answer, Read, Write},
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
    regions::{RegionsChange, nothing_copied},
    state::ReadState,
};
use bytes::Bytes;
use stator_catalog::{KeySpan, TableDescription};
use stator_changelog::{ChangeRecord, ChangedBy};
use stator_commands::{
    Refusal, Reply,
    global_indexes::Backfill,
    strong_tables::{
        ChangeBatch, Continuation, ItemChange, KeyRange, LISTED_KEYS_MAX, ListKeys, NextBatch, ReadChangeBatch,
        RestartCopy,
    },
};
use stator_item::{IndexNumber, Key, key, row};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    items::{item_row_key, key_of_record, key_of_row},
    visit_until,
};
use std::ops::ControlFlow;

impl Read for ReadChangeBatch {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let request = &self.0;
        let (table, sent) = match (state.table(), state.parts.regions.sent_to(request.region)) {
            (Ok(table), Some(sent)) => (table, sent),
            (Err(refusal), _) => return Ok(Err(refusal)),
            (_, None) => return Ok(Err(Refusal::Invalid("the region has no replica table".to_owned()))),
        };
        let after = request.after.unwrap_or(sent.cursor).max(sent.cursor);
        let records = changes_after(after, request.bytes_max, state, rows)?;
        let up_to = records.last().map_or(after, |record| record.sequence);
        let known = request.copied.iter().filter(|(copy, _)| *copy == sent.copy).map(|(_, copied)| copied);
        let mut copied = known.fold(&sent.copied, Ord::max).clone();
        let continuation = if copied == nothing_copied() { Continuation::Restart } else { Continuation::After(after) };
        let mut page = None;
        // The rows show the items as of the last change, so a page cannot go with an earlier one.
        if let Backfill::UpTo(last_key) = &copied
            && up_to == state.progress.last_change
        {
            let (range, items) = read_page(table, last_key, request.bytes_max, state, rows)?;
            copied =
                range.last.as_ref().map_or(Backfill::Done, |last| Backfill::UpTo(item_row_key(table, last).into()));
            page = Some((range, items));
        }
        let change = |record: &ChangeRecord| {
            let (key, item) = (key_of_record(table, record)?, record.new_image.clone());
            Ok(ItemChange { sequence: record.sequence, key, item, by: record.by })
        };
        let changes = records.iter().map(change).collect::<Result<_, ReadError>>()?;
        let batch = ChangeBatch { span: state.progress.span, continuation, up_to, changes, page };
        Ok(Ok(Reply::NextBatch(Box::new(NextBatch { batch, copy: sent.copy, copied }))))
    }
}

/// Reads the items after the row `last_key`, until they have `bytes_max` bytes.
fn read_page(
    table: &TableDescription,
    last_key: &[u8],
    bytes_max: u64,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<(KeyRange, Vec<ItemChange>), ReadError> {
    let after = if last_key.is_empty() { None } else { Some(key_of(table, last_key)?) };
    let (mut range, mut items, mut bytes) = (KeyRange { after, last: None }, Vec::new(), 0);
    visit_items(table, (state.progress.span, &range.clone()), rows, |key, stored| {
        let item = Some(Bytes::copy_from_slice(row::split_row(stored)?.encoded_item));
        bytes += (key.hash.size() + key.range.as_ref().map_or(0, |range| range.size()) + stored.len()) as u64;
        range.last = (bytes >= bytes_max).then(|| key.clone());
        items.push(ItemChange { sequence: state.progress.last_change, key, item, by: ChangedBy::Client });
        Ok(range.last.is_none())
    })?;
    Ok((range, items))
}

impl Read for ListKeys {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let (table, mut keys) = match state.table() {
            Ok(table) => (table, Vec::new()),
            Err(refusal) => return Ok(Err(refusal)),
        };
        if let Some(span) = self.span.intersection(&state.progress.span) {
            visit_items(table, (span, &self.range), rows, |key, _| {
                keys.push(key);
                Ok(keys.len() < LISTED_KEYS_MAX)
            })?;
        }
        Ok(Ok(Reply::Keys(keys)))
    }
}

/// Calls `visit` with the key and the row of each item that is in both `span` and `range`, until it returns `false`.
fn visit_items(
    table: &TableDescription,
    (span, range): (KeySpan, &KeyRange),
    rows: &dyn ReadRows,
    mut visit: impl FnMut(Key, &[u8]) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let following = |key: &Key| key::successor(&item_row_key(table, key));
    let (start, end) = span.bounds(table.id, IndexNumber::ITEMS);
    let start = range.after.iter().map(following).fold(start, Ord::max);
    let end = range.last.iter().map(following).chain(end).min();
    if end.as_ref().is_some_and(|end| *end <= start) {
        return Ok(());
    }
    visit_until(rows, FamilyKind::Items, &(start, end), Direction::Forward, |row_key, stored| {
        Ok(if visit(key_of(table, row_key)?, stored)? { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })
}

fn key_of(table: &TableDescription, row_key: &[u8]) -> Result<Key, ReadError> {
    key_of_row(table, row_key).ok_or_else(|| ReadError::damaged("row key", "not a valid item key"))
}

impl Write for RestartCopy {
    fn evaluate(&self, ctx: &EvalContext<'_>, _reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        Ok(ctx.done(Ok(Some(PartChange::Regions(RegionsChange::Copy(self.region))))))
    }
}
