//! What the archive reads of a partition: its items, its changes, and how far each chain has them.

use super::ChainCursor;
use crate::{
    change_log::changes_after,
    command::{Answer, Read, answered},
    items::{item_row_key, key_of_record},
    regions,
    reply::Reply,
    rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until},
    state::{PartitionState, ReadState},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, archive::ChainId};
use stator_changelog::{ChangeKind, ChangeRecord, ChangedBy, SequenceNumber};
use stator_item::{IndexNumber, Timestamp, key, row};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Bytes of a row key before its token: table and index.
const BEFORE_TOKEN_BYTES: usize = key::TOKEN_PREFIX_BYTES - size_of::<u64>();

/// An item, apart from any table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// Its row key from the token on: so the rows of all partitions have one order.
    pub key: Bytes,
    /// As `stator_item::row` encodes items.
    pub item: Bytes,
}

/// What happened to an item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemChange {
    /// As in a [`Row`].
    pub key: Bytes,
    /// In milliseconds since 1970. The same for all items of a transaction, so it may fall along a log.
    pub at_ms: u64,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

impl ItemChange {
    /// Of its key and images.
    pub fn bytes(&self) -> usize {
        self.key.len() + [&self.old, &self.new].into_iter().flatten().map(Bytes::len).sum::<usize>()
    }
}

/// The next items behind a key, as they are now. Ends with the one that makes `bytes_max` full.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadCopy {
    pub after: Bytes,
    pub bytes_max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyPage {
    pub rows: Vec<Row>,
    /// When each was last written, in milliseconds since 1970, with the bit [`CopyPage::FOREIGN`].
    pub written_ms: Vec<u64>,
    pub is_last: bool,
    /// The partition's last record then.
    pub read_at: SequenceNumber,
}

impl CopyPage {
    /// Set in `written_ms` if another region wrote the item. It arrived here at some unknown later time.
    pub const FOREIGN: u64 = 1 << 63;
}

/// The changes behind a record. Ends with the one that makes `bytes_max` full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadChanges {
    pub after: SequenceNumber,
    pub bytes_max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Changes {
    pub changes: Vec<ItemChange>,
    pub up_to: SequenceNumber,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowArchive;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveStatus {
    pub chains: BTreeMap<ChainId, ChainCursor>,
    /// A time before all changes that some chain lacks, in milliseconds since 1970; `None`: there are none.
    pub stored_ms: Option<u64>,
    pub items: u64,
    /// Whether the global indexes have all changes.
    pub are_indexes_whole: bool,
}

answered!(ReadCopy, CopyPage(CopyPage));
answered!(ReadChanges, Changes(Changes));
answered!(ShowArchive, Archive(Box<ArchiveStatus>));

impl Read for ReadCopy {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let table = match state.table() {
            Ok(table) => table,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let tokens = state.progress.tokens;
        let (first, end) = key::token_bounds(table.id, IndexNumber::ITEMS, tokens.first, tokens.last);
        let start = key::successor(&[&first[..BEFORE_TOKEN_BYTES], &self.after[..]].concat()).max(first);
        let mut page =
            CopyPage { rows: Vec::new(), written_ms: Vec::new(), is_last: true, read_at: state.progress.last_change };
        if end.as_ref().is_some_and(|end| start >= *end) {
            return Ok(Ok(Reply::CopyPage(page)));
        }
        let mut bytes = 0;
        visit_until(rows, FamilyKind::Items, &(start, end), Direction::Forward, |row_key, stored| {
            let row = row::split_row(stored)?;
            let item = Bytes::copy_from_slice(row.encoded_item);
            let written = row.header.written;
            page.written_ms.push(written.wall_ms | if is_foreign(written, state) { CopyPage::FOREIGN } else { 0 });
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
            Ok(_) if self.after.0.saturating_add(1) < state.contiguous_from.0 => Err(crate::Refusal::Trimmed),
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
    let (key, at_ms) = (from_token(&item_row_key(table, &key)), happened_ms(&record, state));
    Ok(ItemChange { key, at_ms, old: record.old_image, new: record.new_image })
}

/// A write happens at its version, so that all items of a transaction have the time of its decision. In a global table
/// some versions only order conflicting writes and may be much older than the change. Those changes happen when they
/// are applied: expiries, backdated writes, and writes of other regions. A version that was raised above one in the
/// future is later than the decision, so its transaction may be torn: `docs/design/archive.md`, "Cuts".
fn happened_ms(record: &ChangeRecord, state: &ReadState) -> u64 {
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
    state.parts.regions.region().is_some_and(|own| !regions::is_of(own, version))
}

impl Read for ShowArchive {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.parts.archive = Some(Box::new(ArchiveStatus {
            chains: state.parts.archive.chains.clone(),
            stored_ms: None,
            items: state.counts.get(&IndexNumber::ITEMS).map_or(0, |count| count.items),
            are_indexes_whole: !crate::parts::Part::is_waiting(&state.parts.feeds, state.last_change()),
        }));
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        if let Err(refusal) = state.table() {
            return Ok(Err(refusal));
        }
        let mut status = state.parts.archive.clone().unwrap_or_default();
        // Of the furthest chain among those with a whole copy, if there is one: a new chain begins at the last change, and has nothing.
        let standings = status.chains.values().map(|cursor| (cursor.copied_at().is_some(), cursor.log.up_to));
        if let Some((_, stored)) = standings.max() {
            let lacking = changes_after(stored, 1, state, rows)?;
            status.stored_ms = lacking.first().map(|record| happened_ms(record, state).saturating_sub(1));
        }
        Ok(Ok(Reply::Archive(status)))
    }
}
