//! Commands with which the backup archive reads a partition's items and changes, and each backup chain's progress.

use crate::{
    change_log::changes_after,
    command::{Answer, Read},
    regions, resize,
    state::{PartitionState, ReadState},
    transactions::UnfinishedTransaction,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_changelog::{ChangeKind, ChangeRecord, ChangedBy};
use stator_commands::{
    Refusal, Reply,
    archive::{
        ArchiveLog, ArchiveStatus, BaseSnapshotPage, Changes, DescribeArchive, DescribeArchiveLog, ItemChange,
        ReadBaseSnapshot, ReadChanges, Row,
    },
};
use stator_item::{IndexNumber, Timestamp, key, row};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    items::{item_row_key, key_of_record},
    visit_until,
};
use std::ops::ControlFlow;

/// Length in bytes of the row key prefix before the partition key hash: the table id and the index number.
const BEFORE_TOKEN_BYTES: usize = key::TOKEN_PREFIX_BYTES - size_of::<u64>();

impl Read for ReadBaseSnapshot {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let table = match state.table() {
            Ok(table) => table,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let span = state.progress.span;
        let (first, end) = span.bounds(table.id, IndexNumber::ITEMS);
        let start = key::successor(&[&first[..BEFORE_TOKEN_BYTES], &self.after[..]].concat()).max(first);
        let mut page = BaseSnapshotPage {
            rows: Vec::new(),
            written_ms: Vec::new(),
            is_last: true,
            read_at: state.progress.last_change,
        };
        if end.as_ref().is_some_and(|end| start >= *end) {
            return Ok(Ok(Reply::CopyPage(page)));
        }
        let mut bytes = 0;
        visit_until(rows, FamilyKind::Items, &(start, end), Direction::Forward, |row_key, stored| {
            let row = row::split_row(stored)?;
            let item = Bytes::copy_from_slice(row.encoded_item);
            let written = row.header.written;
            page.written_ms
                .push(written.wall_ms | if is_foreign(written, state) { BaseSnapshotPage::FOREIGN } else { 0 });
            page.rows.push(Row { key: from_token(row_key), item });
            bytes += (row_key.len() + stored.len()) as u64;
            page.is_last = bytes < self.bytes_max;
            Ok(if page.is_last { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(Ok(Reply::CopyPage(page)))
    }
}

fn from_token(row_key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(row_key.get(BEFORE_TOKEN_BYTES..).unwrap_or_default())
}

impl Read for ReadChanges {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let table = match state.table() {
            Ok(_) if self.after.0.saturating_add(1) < state.contiguous_from.0 => Err(Refusal::Trimmed),
            table => table,
        };
        let table = match table {
            Ok(table) => table,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let records = changes_after(self.after, self.bytes_max, state, rows)?;
        let up_to = records.last().map_or(self.after, |record| record.sequence);
        let changed = records.into_iter().filter(|record| record.kind != ChangeKind::Touch);
        let changes = changed.map(|record| item_change(record, table, state)).collect::<Result<_, _>>()?;
        Ok(Ok(Reply::Changes(Changes { changes, up_to })))
    }
}

fn item_change(record: ChangeRecord, table: &TableDescription, state: &ReadState) -> Result<ItemChange, ReadError> {
    let key = key_of_record(table, &record)?;
    let (key, at_ms) = (from_token(&item_row_key(table, &key)), change_time_ms(&record, state));
    Ok(ItemChange { key, at_ms, old: record.old_image, new: record.new_image })
}

/// Returns the time of a change for the archive, in milliseconds since the Unix epoch.
///
/// Normally this is the write's version timestamp, so that all items of a transaction have the time of its commit
/// decision. In a global table, the versions of expiries, backdated writes and writes from other regions only order
/// conflicting writes, and may be much older than the change. These changes get the time at which they were applied.
///
/// If a write replaces an item whose version is in the future, the write gets an even higher version. That version is
/// later than the commit decision, so a restore may contain only part of the write's transaction (see
/// `docs/design/archive.md`).
fn change_time_ms(record: &ChangeRecord, state: &ReadState) -> u64 {
    if is_foreign(record.timestamp, state)
        || record.by == ChangedBy::TimeToLive
        || record.origin == ChangeRecord::BACKDATED
    {
        record.created_ms
    } else {
        record.timestamp.wall_ms.min(record.created_ms)
    }
}

fn is_foreign(version: Timestamp, state: &ReadState) -> bool {
    state.parts.regions.region().is_some_and(|own| !regions::is_written_by(own, version))
}

impl Read for DescribeArchive {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        DescribeArchiveLog.prepare(state, read);
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        Ok(DescribeArchiveLog.read(state, rows)?.map(|reply| match reply {
            Reply::ArchiveLog(log) => Reply::Archive(Box::new(log.status)),
            other => other,
        }))
    }
}

impl Read for DescribeArchiveLog {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        let status = ArchiveStatus {
            chains: state.parts.archive.chains.clone(),
            stored_ms: None,
            items: state.counts().first().map_or(0, |count| count.items),
            are_indexes_caught_up: !crate::parts::Part::has_pending_work(&state.parts.feeds, state.last_change()),
        };
        let successors = resize::successors(state).iter().map(|one| (one.id, one.span)).collect();
        let (last_change, barrier_ms) = (state.last_change(), state.parts.archive.barrier_ms);
        let has_intents =
            state.unfinished_transactions().any(|one| matches!(one, UnfinishedTransaction::Intent { .. }));
        read.parts.archive = Some(Box::new(ArchiveLog { status, last_change, barrier_ms, has_intents, successors }));
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        if let Err(refusal) = state.table() {
            return Ok(Err(refusal));
        }
        let mut log = state.parts.archive.clone().unwrap_or_default();
        // Use the backup chain (a base snapshot plus later changes) that has archived the most recent change. Prefer
        // chains whose snapshot is complete: a new chain has archived nothing yet, but its change log position already
        // starts at the latest change.
        let positions =
            log.status.chains.values().map(|cursor| (cursor.snapshot_consistent_at().is_some(), cursor.log.up_to));
        if let Some((_, stored)) = positions.max() {
            let unstored = changes_after(stored, 1, state, rows)?;
            log.status.stored_ms = unstored.first().map(|record| change_time_ms(record, state).saturating_sub(1));
        }
        Ok(Ok(Reply::ArchiveLog(log)))
    }
}
