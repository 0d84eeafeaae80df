//! Tombstones are dropped based on watermarks rather than age: only when every other region has received the tombstone
//! and has sent all of its own older writes. A region that is rolled back sends such writes again. So a partition
//! records up to which time it has dropped tombstones, and ignores older writes of items that it does not have.

use super::feeds::{RegionCursor, RegionsChange};
use crate::{
    command::Write,
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
};
use stator_catalog::{KeySpan, TableDescription};
use stator_commands::{
    Refusal, Reply,
    global_indexes::Backfill,
    regions::{
        Watermark,
        anti_entropy::{DropVerifiedTombstones, KEYS_MAX, Tombstone},
    },
};
use stator_item::{KeyPosition, RegionId, key};
use stator_rows::{ReadError, RowWrite, tombstones};
use std::collections::BTreeMap;

/// Maximum number of key ranges for which another region's replication progress is stored. There can be many, because
/// that region may partition the table differently and split its partitions.
const RANGES_MAX: usize = 4_096;

/// Times in milliseconds since 1970, by range of partition key hashes. Where ranges overlap, the latest time applies.
pub(super) type RangeTimes = Vec<(KeySpan, u64)>;
/// For each other region, the times before which all its writes have been received.
pub(super) type Watermarks = BTreeMap<RegionId, RangeTimes>;

impl Write for Watermark {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let state = reader.state();
        let is_known = state.parts.regions.sent_to(self.region).is_some();
        let concerns = self.span.intersection(&state.span()).is_some();
        Ok(ctx.done(Ok((is_known && concerns).then_some(PartChange::Regions(RegionsChange::RecordWatermark(*self))))))
    }
}

/// Records the time before which all of a region's writes to a key range have been received (its watermark). Replaces
/// the earlier watermarks that the new one covers.
pub(super) fn record(watermarks: &mut Watermarks, Watermark { region, span, up_to_ms }: Watermark) {
    raise(watermarks.entry(region).or_default(), span, up_to_ms);
}

/// Raises the time of `span` to at least `up_to_ms`.
pub(super) fn raise(times: &mut RangeTimes, span: KeySpan, up_to_ms: u64) {
    if times.iter().any(|(range, ms)| span.intersection(range) == Some(span) && *ms >= up_to_ms) {
        return;
    }
    times.retain(|(range, ms)| span.intersection(range) != Some(*range) || *ms > up_to_ms);
    if times.len() < RANGES_MAX {
        times.push((span, up_to_ms));
    }
}

/// Returns the time of `position`, or 0 if it has none.
pub(super) fn time_at(times: &[(KeySpan, u64)], position: KeyPosition) -> u64 {
    times.iter().filter(|(range, _)| range.contains(position)).map(|(_, ms)| *ms).max().unwrap_or(0)
}

/// Returns the time before which all of a region's writes to `span` have been received, or 0 if that is
/// unknown for any part of the range.
fn received_up_to_ms(of_region: &[(KeySpan, u64)], span: KeySpan) -> u64 {
    let mut starts = vec![span.first];
    for (range, _) in of_region {
        let next = range.last.next();
        starts.extend([Some(range.first), next].into_iter().flatten().filter(|start| span.contains(*start)));
    }
    // It is enough to check the replication progress at the positions in `starts`, because no range begins or ends
    // between them.
    starts.iter().map(|start| time_at(of_region, *start)).min().unwrap_or(0)
}

/// Returns a cutoff time in milliseconds since 1970. Tombstones whose version is older than that are no longer needed.
pub(super) fn needed_from_ms(sent: &BTreeMap<RegionId, RegionCursor>, watermarks: &Watermarks, span: KeySpan) -> u64 {
    let of_region = |(region, sent): (&RegionId, &RegionCursor)| {
        let has_ms = if sent.copied == Backfill::Done { sent.watermark_ms } else { 0 };
        has_ms.min(watermarks.get(region).map_or(0, |of_region| received_up_to_ms(of_region, span)))
    };
    sent.iter().map(of_region).min().unwrap_or(0)
}

impl Write for DropVerifiedTombstones {
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        self.tombstones.iter().map(|tombstone| tombstone.row_key.to_vec()).collect()
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        if self.tombstones.len() > KEYS_MAX {
            return Ok(ctx.refused(Refusal::Invalid("the command contains too many tombstones".to_owned())));
        }
        let state = reader.state();
        let span = state.span();
        let is_current = reader.replicas_version() <= Some(self.replicas_version);
        let needed_from_ms = if is_current { state.parts.regions.needed_from_ms(span) } else { 0 };
        let (mut effects, mut dropped_up_to_ms) = (Effects::default(), 0);
        // The partition that listed the tombstones may have been split since, so some may belong to a sibling.
        let is_own = |row_key: &[u8]| key::row_key_position(row_key).is_ok_and(|(_, position)| span.contains(position));
        for Tombstone { row_key, version } in &self.tombstones {
            if !tombstones::is_tombstone(row_key) || !is_own(row_key) || version.wall_ms >= needed_from_ms {
                continue;
            }
            // Reread the tombstone, because the item may have been written and deleted again since it was listed.
            let Some(stored) = reader.row(row_key)? else { continue };
            if tombstones::version(&stored)? == *version {
                effects.rows.push(RowWrite { key: row_key.clone(), value: None });
                dropped_up_to_ms = dropped_up_to_ms.max(version.wall_ms + 1);
            }
        }
        if self.tombstones.is_empty() {
            dropped_up_to_ms = needed_from_ms;
        }
        effects.parts.push(PartChange::Regions(RegionsChange::RecordDropped(dropped_up_to_ms)));
        let dropped = effects.rows.len() as u64;
        Ok(((dropped_up_to_ms > 0).then_some(effects), ctx.timestamp, Ok(Reply::TombstonesDropped(dropped))))
    }
}
