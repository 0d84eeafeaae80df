//! Reads the next batch to replicate to another region. A batch holds the latest state of each locally written item
//! rather than every write. Resending is therefore harmless, a region that was unreachable for a week catches up with
//! one scan, and the initial table copy works the same way.

use super::{
    feeds::{RegionCursor, Regions, no_such_feed},
    is_written_by, version_of,
};
use crate::{
    change_log::changes_after,
    command::{Answer, Read},
    state::{PartitionState, ReadState},
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_changelog::{ChangeRecord, ChangedBy};
use stator_commands::{
    Refusal, Reply,
    global_indexes::Backfill,
    regions::{ItemVersion, ReadRegionFeed, RegionFeed},
};
use stator_item::{IndexNumber, Key, RegionId, Timestamp, key, row};
use stator_mutants::{Mutant, is};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    items::{TOMBSTONES, item_row_key, key_of_record, key_of_row},
    tombstones, visit_until,
};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Maximum stored bytes in one page when the table is copied to another region. The request may set a lower limit.
const PAGE_BYTES_MAX: u64 = 256 * 1024;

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
    request: &ReadRegionFeed,
    state: &ReadState,
    table: &TableDescription,
    rows: &dyn ReadRows,
) -> Result<Result<RegionFeed, Refusal>, ReadError> {
    let regions = &state.parts.regions;
    let (Some(own), Some(sent)) = (regions.region(), regions.sent_to(request.region)) else {
        return Ok(Err(no_such_feed()));
    };
    // Never start before the region's saved position in the change log. The requested position may come from a previous
    // leader, and its records may already be deleted.
    let after = request.after.unwrap_or(sent.cursor).max(sent.cursor);
    let records = changes_after(after, request.bytes_max, state, rows)?;
    let up_to = records.last().map_or(after, |record| record.sequence);
    let mut items = items_to_send((own, state), table, &records, rows)?;
    let copied = match &request.copied {
        Some((copy, copied)) if *copy == sent.copy => copied.clone().max(sent.copied.clone()),
        _ => sent.copied.clone(),
    };
    let copied = match copied {
        Backfill::UpTo(last_key) => copy((own, sent), table, (&last_key, request.bytes_max), state, rows, &mut items)?,
        Backfill::Done => Backfill::Done,
    };
    let more = up_to < state.progress.last_change || copied != Backfill::Done;
    // While a transaction has intents in this partition, send no watermark (the time up to which the other region has
    // all writes). The transaction's writes will be versioned with its commit time, which may be in the past.
    // A retired partition sends none either, because its successors have the intents and the later writes.
    let is_resolved = !more && !state.parts.transactions.has_intents && !state.is_retired();
    Ok(Ok(RegionFeed {
        items,
        after,
        watermark_ms: is_resolved.then_some(regions.floor_ms()),
        up_to,
        copy: sent.copy,
        more,
        copied,
        oldest_ms: records.first().map(|record| record.created_ms),
    }))
}

/// Returns the newest version of each item in `records` that this region must replicate: its own writes, and the writes
/// of regions that have left the global table. No other region will send those. The table is copied to the remaining
/// regions when a region leaves, but that is not enough: the departed region's writes can still arrive after the copy.
fn items_to_send(
    (own, state): (RegionId, &ReadState),
    table: &TableDescription,
    records: &[ChangeRecord],
    rows: &dyn ReadRows,
) -> Result<Vec<ItemVersion>, ReadError> {
    let mut items = BTreeMap::new();
    for record in records {
        let version = version_of(own, record.timestamp);
        // Replicate only one fact about who made the write: the number of Lambda invocations that led to it. A local
        // TTL deletion therefore appears in other regions as an ordinary delete.
        let by = ChangedBy::from(record.by.lineage());
        let is_forwarded = is_orphaned(own, &state.parts.regions, version);
        // A retired partition has no items with which to compare a forwarded write. The sender asks the successors.
        if is_written_by(own, version) || is_forwarded && state.is_retired() {
            let key = key_of_record(table, record)?;
            items.insert(key.clone(), ItemVersion { key, version, item: record.new_image.clone(), by });
        } else if is_forwarded {
            // Forward a write of a region that has left the global table only if it is still the item's current
            // version. Tombstones may be dropped before such a write arrives, so an outdated version could resurrect a
            // deleted item.
            let current = current_version(own, table, &key_of_record(table, record)?, rows)?;
            if let Some(item) = current.filter(|item| item.version == version) {
                items.insert(item.key.clone(), ItemVersion { by, ..item });
            }
        }
    }
    Ok(items.into_values().collect())
}

/// Returns whether `version` was written by another region that no longer has a replica of the table.
fn is_orphaned(own: RegionId, regions: &Regions, version: Timestamp) -> bool {
    !is_written_by(own, version) && regions.sent_to(RegionId(version.node)).is_none()
}

/// Returns the stored item for `key`, or else its tombstone.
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

/// While the table is being copied to another region, appends the next page to `items`: items first, then tombstones.
/// Returns the new progress.
fn copy(
    (own, sent): (RegionId, &RegionCursor),
    table: &TableDescription,
    (last_key, bytes_max): (&Bytes, u64),
    state: &ReadState,
    rows: &dyn ReadRows,
    items: &mut Vec<ItemVersion>,
) -> Result<Backfill, ReadError> {
    let span = state.progress.span;
    let (mut bytes, mut full_at) = (0, None);
    for index in [IndexNumber::ITEMS, TOMBSTONES] {
        let mut bounds = span.bounds(table.id, index);
        if bounds.1.as_ref().is_some_and(|end| last_key[..] >= end[..]) {
            continue;
        }
        if last_key[..] >= bounds.0[..] {
            bounds.0 = key::successor(last_key);
            if is(Mutant::ResumeCopyAtNextToken) {
                bounds.0.truncate(key::TOKEN_PREFIX_BYTES);
                bounds.0.extend([u8::MAX; 8]);
            }
        }
        visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
            let item = item_of_row(own, table, row_key, stored)?;
            // Always send tombstones, because a tombstone's timestamp does not show whether it was already sent. When
            // TTL deletes an item, the tombstone keeps the timestamp of the item's version.
            let may_be_unsent = item.item.is_none() || item.version.wall_ms >= sent.copied_from_ms;
            let is_sent_here = is_written_by(own, item.version) && may_be_unsent
                || is_orphaned(own, &state.parts.regions, item.version);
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
    let key = key_of_row(table, row_key).ok_or_else(|| ReadError::damaged("row key", "not a valid item key"))?;
    let (version, item) = match tombstones::is_tombstone(row_key) {
        true => (tombstones::version(stored)?, None),
        false => {
            let row = row::split_row(stored)?;
            (row.header.written, Some(Bytes::copy_from_slice(row.encoded_item)))
        }
    };
    Ok(ItemVersion { key, version: version_of(own, version), item, by: ChangedBy::Client })
}
