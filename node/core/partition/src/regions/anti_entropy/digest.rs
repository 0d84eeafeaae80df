//! Digests of the items in a range of keys.
//!
//! A digest covers the key, version and attributes of each live item whose version is before a cutoff time (the
//! watermark). It leaves out tombstones, because regions drop them at different times, and because two regions that
//! expire the same item give it different versions.

use super::not_replicated;
use crate::{
    command::{Answer, Read},
    regions::version_of,
    state::ReadState,
};
use bytes::Bytes;
use stator_commands::{
    Refusal, Reply,
    regions::anti_entropy::{BUCKETS, Detail, Digest, KeyRange, ReadDigest, Tombstone, item_hash, key_hash, position},
};
use stator_item::{IndexNumber, RegionId, TableId, row};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    items::{TOMBSTONES, key_of_row},
    tombstones, visit_until,
};
use std::ops::ControlFlow;

/// Bytes added to each row's size, so that a byte limit also bounds the number of rows.
const ROW_OVERHEAD_BYTES: u64 = 64;

impl Read for ReadDigest {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        if let Err(refusal) = state.table() {
            return Ok(Err(refusal));
        }
        let Some(own) = state.parts.regions.region() else { return Ok(Err(not_replicated())) };
        let (span, mut range) = (state.progress.span, self.range.clone());
        if !span.contains(range.first_position()) {
            return Ok(Err(Refusal::StaleEpoch { current: state.progress.epoch }));
        }
        if range.end.as_ref().is_some_and(|end| *end <= range.start) {
            return Ok(Err(Refusal::Invalid("the range of a digest is empty".to_owned())));
        }
        range.shorten(span.last.next().map(|next| next.to_bytes().into()));
        let mut digest = Digest::default();
        if self.detail == Detail::SumsAndTombstones {
            read_tombstones(self, state, rows, &mut range, &mut digest)?;
        }
        read_items(self, (state, own), rows, &mut range, &mut digest)?;
        if let Some(end) = &range.end {
            digest.tombstones.retain(|tombstone| *position(&tombstone.row_key) < end[..]);
        }
        digest.end = range.end;
        Ok(Ok(Reply::Digest(Box::new(digest))))
    }
}

fn read_tombstones(
    read: &ReadDigest,
    state: &ReadState,
    rows: &dyn ReadRows,
    range: &mut KeyRange,
    digest: &mut Digest,
) -> Result<(), ReadError> {
    let below_ms = read.watermark_ms.min(state.parts.regions.needed_from_ms(state.progress.span));
    digest.bytes_read += scan(read, rows, (state.progress.table, TOMBSTONES), range, |row_key, stored| {
        let version = tombstones::version(stored)?;
        if version.wall_ms < below_ms {
            digest.tombstones.push(Tombstone { row_key: Bytes::copy_from_slice(row_key), version });
        }
        Ok(())
    })?;
    Ok(())
}

fn read_items(
    read: &ReadDigest,
    (state, own): (&ReadState, RegionId),
    rows: &dyn ReadRows,
    range: &mut KeyRange,
    digest: &mut Digest,
) -> Result<(), ReadError> {
    if !matches!(read.detail, Detail::Keys(_)) {
        digest.sums = vec![0; BUCKETS];
    }
    digest.bytes_read += scan(read, rows, (state.progress.table, IndexNumber::ITEMS), range, |row_key, stored| {
        let row = row::split_row(stored)?;
        if row.header.written.wall_ms >= read.watermark_ms {
            digest.too_new += 1;
            return Ok(());
        }
        digest.compared += 1;
        let key_hash = key_hash(row_key);
        let bucket = key_hash as usize % BUCKETS;
        let hash = || item_hash(key_hash, version_of(own, row.header.written), row.encoded_item);
        match read.detail {
            Detail::Keys(buckets) if buckets >> bucket & 1 == 0 => {}
            Detail::Keys(_) => {
                let key = state.description.as_deref().and_then(|table| key_of_row(table, row_key));
                digest.keys.push((key.ok_or_else(|| ReadError::damaged("row key", "not a valid item key"))?, hash()));
            }
            Detail::Sums | Detail::SumsAndTombstones => {
                digest.sums[bucket] = digest.sums[bucket].wrapping_add(hash());
            }
        }
        Ok(())
    })?;
    Ok(())
}

/// Visits rows up to the byte limit, truncates `range` at the first unvisited row, and returns the bytes read.
fn scan(
    read: &ReadDigest,
    rows: &dyn ReadRows,
    (table, index): (TableId, IndexNumber),
    range: &mut KeyRange,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), ReadError>,
) -> Result<u64, ReadError> {
    let mut bytes = 0;
    visit_until(rows, FamilyKind::Items, &range.bounds(table, index), Direction::Forward, |row_key, stored| {
        if bytes >= read.bytes_max.max(1) {
            range.end = Some(Bytes::copy_from_slice(position(row_key)));
            return Ok(ControlFlow::Break(()));
        }
        bytes += (row_key.len() + stored.len()) as u64 + ROW_OVERHEAD_BYTES;
        visit(row_key, stored).map(|()| ControlFlow::Continue(()))
    })?;
    Ok(bytes)
}
