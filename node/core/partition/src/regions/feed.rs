//! What another region is to be sent next: the newest state of each item that was written here, not every write. So nothing is wrong about
//! sending it again, a region that was away for a week costs one scan, and the first copy of a table is made the same way.

use super::{
    ItemVersion,
    feeds::{Regions, SentTo, no_such_feed},
    is_of, tombstones, version_of,
};
use crate::{
    change_log::changes_after,
    command::{Answer, Read, answered},
    global_indexes::Backfill,
    items::{item_row_key, key_of_record, key_of_row},
    reply::{Refusal, Reply},
    rows::{Direction, FamilyKind, ReadError, ReadRows, TOMBSTONES, visit_until},
    state::{PartitionState, ReadState},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_changelog::{ChangeRecord, ChangedBy, SequenceNumber};
use stator_item::{IndexNumber, Key, RegionId, Timestamp, key, row};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Stored bytes of items in one page of a copy, unless the request allows fewer.
const PAGE_BYTES_MAX: u64 = 256 * 1024;

/// What a region is to be sent next: behind `after` or, without one, behind its cursor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadRegionFeed {
    pub region: RegionId,
    pub after: Option<SequenceNumber>,
    /// How far the copy has come that is under way, if the asker knows better than the partition.
    pub copied: Option<(u64, Backfill)>,
    pub bytes_max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionFeed {
    /// Of the records up to `up_to`, and of the copy. No item comes twice from the records.
    pub items: Vec<ItemVersion>,
    /// The region has everything up to there.
    pub after: SequenceNumber,
    pub up_to: SequenceNumber,
    /// Number of the copy, and how far it has come with these items.
    pub copy: u64,
    pub copied: Backfill,
    /// When the first of the records was written, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// There is more behind.
    pub more: bool,
    /// Once the region has these items, whatever it does not have has a version of this time or later, in milliseconds since 1970.
    /// `None`: that is not known now.
    pub watermark_ms: Option<u64>,
}

answered!(ReadRegionFeed, RegionFeed(Box<RegionFeed>));

impl Read for ReadRegionFeed {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.parts.transactions.has_intents = state.parts.transactions.has_intents();
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(read(self, state, table, rows)?.map(|feed| Reply::RegionFeed(Box::new(feed)))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

fn read(
    asked: &ReadRegionFeed,
    state: &ReadState,
    table: &TableDescription,
    rows: &dyn ReadRows,
) -> Result<Result<RegionFeed, Refusal>, ReadError> {
    let regions = &state.parts.regions;
    let (Some(own), Some(sent)) = (regions.region(), regions.sent_to(asked.region)) else {
        return Ok(Err(no_such_feed()));
    };
    // The place of an earlier leader may lie before the cursor, or before what is kept.
    let after = asked.after.unwrap_or(sent.cursor).max(sent.cursor);
    let records = changes_after(after, asked.bytes_max, state, rows)?;
    let up_to = records.last().map_or(after, |record| record.sequence);
    let mut items = items_to_send((own, regions), table, &records, rows)?;
    let copied = match &asked.copied {
        Some((copy, copied)) if *copy == sent.copy => copied.clone().max(sent.copied.clone()),
        _ => sent.copied.clone(),
    };
    let copied = match copied {
        Backfill::UpTo(behind) => copy((own, sent), table, (&behind, asked.bytes_max), state, rows, &mut items)?,
        Backfill::Done => Backfill::Done,
    };
    let more = up_to < state.progress.last_change || copied != Backfill::Done;
    // Writes of a transaction have versions of when it was decided, which may be over.
    let is_settled = !more && !state.parts.transactions.has_intents;
    Ok(Ok(RegionFeed {
        items,
        after,
        watermark_ms: is_settled.then_some(regions.floor_ms()),
        up_to,
        copy: sent.copy,
        more,
        copied,
        oldest_ms: records.first().map(|record| record.created_ms),
    }))
}

/// The newest version of each item in `records` that no other region will send: the writes of this region, and those of
/// regions that have left. A write of such a region can arrive after the copy that its departure started.
fn items_to_send(
    (own, regions): (RegionId, &Regions),
    table: &TableDescription,
    records: &[ChangeRecord],
    rows: &dyn ReadRows,
) -> Result<Vec<ItemVersion>, ReadError> {
    let mut items = BTreeMap::new();
    for record in records {
        let version = version_of(own, record.timestamp);
        // An item that expired here is deleted elsewhere by nobody in particular.
        let by = ChangedBy::at(record.by.hops());
        if is_of(own, version) {
            let key = key_of_record(table, record)?;
            items.insert(key.clone(), ItemVersion { key, version, item: record.new_image.clone(), by });
        } else if is_orphaned(own, regions, version) {
            // The watermark does not cover this write, so an outdated image could bring a deleted item back.
            let current = current_version(own, table, &key_of_record(table, record)?, rows)?;
            if let Some(item) = current.filter(|item| item.version == version) {
                items.insert(item.key.clone(), ItemVersion { by, ..item });
            }
        }
    }
    Ok(items.into_values().collect())
}

/// Whether `version` was written by another region that has no replica any more.
fn is_orphaned(own: RegionId, regions: &Regions, version: Timestamp) -> bool {
    !is_of(own, version) && regions.sent_to(RegionId(version.node)).is_none()
}

/// The item with that key, or its tombstone.
fn current_version(
    own: RegionId,
    table: &TableDescription,
    key: &Key,
    rows: &dyn ReadRows,
) -> Result<Option<ItemVersion>, ReadError> {
    let item_key = item_row_key(table, key);
    let tombstone_key = tombstones::row_key(&item_key);
    for row_key in [item_key, tombstone_key] {
        if let Some(stored) = rows.get(&row_key)? {
            return item_of_row(own, table, &row_key, &stored).map(Some);
        }
    }
    Ok(None)
}

/// Adds the next page of a copy: items, then tombstones. Returns how far it has come.
fn copy(
    (own, sent): (RegionId, &SentTo),
    table: &TableDescription,
    (behind, bytes_max): (&Bytes, u64),
    state: &ReadState,
    rows: &dyn ReadRows,
    items: &mut Vec<ItemVersion>,
) -> Result<Backfill, ReadError> {
    let tokens = state.progress.tokens;
    let (mut bytes, mut full_at) = (0, None);
    for index in [IndexNumber::ITEMS, TOMBSTONES] {
        let mut bounds = key::token_bounds(table.id, index, tokens.first, tokens.last);
        if bounds.1.as_ref().is_some_and(|end| behind[..] >= end[..]) {
            continue;
        }
        if behind[..] >= bounds.0[..] {
            bounds.0 = key::successor(behind);
            if is(Mutant::ResumeCopyAtNextToken) {
                bounds.0.truncate(key::TOKEN_PREFIX_BYTES);
                bounds.0.extend([u8::MAX; 8]);
            }
        }
        visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
            let item = item_of_row(own, table, row_key, stored)?;
            // The tombstone of an expiry has its item's old version, so its time does not show whether it was sent.
            let may_be_unsent = item.item.is_none() || item.version.wall_ms >= sent.copied_from_ms;
            let is_sent_here =
                is_of(own, item.version) && may_be_unsent || is_orphaned(own, &state.parts.regions, item.version);
            if sent.copied_from_ms == 0 || is_sent_here {
                items.push(item);
            }
            bytes += (row_key.len() + stored.len()) as u64;
            if bytes >= bytes_max.min(PAGE_BYTES_MAX) {
                full_at = Some(Bytes::copy_from_slice(row_key));
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if let Some(row_key) = full_at {
            return Ok(Backfill::UpTo(row_key));
        }
    }
    Ok(Backfill::Done)
}

fn item_of_row(
    own: RegionId,
    table: &TableDescription,
    row_key: &[u8],
    stored: &[u8],
) -> Result<ItemVersion, ReadError> {
    let key = key_of_row(table, row_key).ok_or_else(|| ReadError::damaged("row key", "it is no item's"))?;
    let (version, item) = match tombstones::is_tombstone(row_key) {
        true => (tombstones::version(stored)?, None),
        false => {
            let row = row::split_row(stored)?;
            (row.header.written, Some(Bytes::copy_from_slice(row.encoded_item)))
        }
    };
    Ok(ItemVersion { key, version: version_of(own, version), item, by: ChangedBy::Client })
}
