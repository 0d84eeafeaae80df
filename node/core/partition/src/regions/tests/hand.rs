//! One partition of the first region, for which the test plays the two others.

use super::*;
use crate::regions::feeds::SentTo;

pub(super) const OWN: RegionId = REGIONS[0];
pub(super) const ONE: RegionId = REGIONS[1];
pub(super) const OTHER: RegionId = REGIONS[2];

pub(super) fn lies_in(version: u64, to: &[RegionId], lost: &[RegionId]) -> Replicate {
    Replicate { version, region: OWN, to: to.iter().copied().collect(), lost: lost.iter().copied().collect() }
}

pub(super) fn sent(leader: &Leader, region: RegionId) -> SentTo {
    leader.replica.state.parts.regions.sent_to(region).expect("the region is known").clone()
}

/// Within the last copy that was begun.
pub(super) fn moved(
    leader: &Leader,
    region: RegionId,
    to: u64,
    watermark_ms: Option<u64>,
    copied: Backfill,
) -> MoveRegionFeed {
    MoveRegionFeed { region, to: SequenceNumber(to), watermark_ms, copy: sent(leader, region).copy, copied }
}

pub(super) fn advance(leader: &mut Leader, region: RegionId, to: u64, watermark_ms: Option<u64>, copied: Backfill) {
    let moved = moved(leader, region, to, watermark_ms, copied);
    tell(leader, moved);
}

/// From now on the table lies in both others, which have their copies.
pub(super) fn join(leader: &mut Leader) {
    tell(leader, lies_in(1, &[ONE, OTHER], &[]));
    for region in [ONE, OTHER] {
        advance(leader, region, 0, None, Backfill::Done);
    }
}

pub(super) fn joined() -> Leader {
    let mut leader = Leader::of(table(false, false));
    join(&mut leader);
    leader
}

/// All that is behind the region's cursor.
pub(super) fn next_for(region: RegionId) -> ReadRegionFeed {
    ReadRegionFeed { region, after: None, copied: None, bytes_max: u64::MAX }
}

/// A put or a delete, as the first write of that millisecond in a region.
pub(super) fn written(line: &str, wall_ms: u64, region: RegionId) -> ItemVersion {
    let (key, item) = match command(line) {
        Command::Put(put) => (put.key, Some(put.item)),
        Command::Delete(delete) => (delete.key, None),
        other => panic!("{other:?}"),
    };
    ItemVersion { key, version: Timestamp { wall_ms, counter: 0, node: region.0 }, item, by: ChangedBy::Client }
}
