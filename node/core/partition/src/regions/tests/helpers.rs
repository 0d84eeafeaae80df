//! Helpers for tests with a single partition in the first region, where the test acts as the other two regions.

use super::*;
use crate::{regions::feeds::RegionCursor, test_helpers::send_write};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_commands::regions::ItemVersion;

pub(super) const OWN: RegionId = REGIONS[0];
pub(super) const ONE: RegionId = REGIONS[1];
pub(super) const OTHER: RegionId = REGIONS[2];

pub(super) fn replicate_to(version: u64, to: &[RegionId], lost: &[RegionId]) -> Replicate {
    Replicate { version, region: OWN, to: to.iter().copied().collect(), lost: lost.iter().copied().collect() }
}

pub(super) fn sent(leader: &Leader, region: RegionId) -> RegionCursor {
    leader.replica.state.parts.regions.sent_to(region).expect("the table should be replicated to the region").clone()
}

/// Returns a command that saves the progress of replication to a region, including how far the table's items have been
/// copied to it.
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
    send_write(leader, moved);
}

/// Starts replicating to both other regions and marks the initial copy of the table's items to each as complete.
pub(super) fn join(leader: &mut Leader) {
    send_write(leader, replicate_to(1, &[ONE, OTHER], &[]));
    for region in [ONE, OTHER] {
        advance(leader, region, 0, None, Backfill::Done);
    }
}

pub(super) fn joined() -> Leader {
    let mut leader = Leader::of(table(false, false));
    join(&mut leader);
    leader
}

/// Returns a request for all change records after the region's cursor.
pub(super) fn next_for(region: RegionId) -> ReadRegionFeed {
    ReadRegionFeed { region, after: None, copied: None, bytes_max: u64::MAX }
}

/// Returns the item version for a put or delete that is the first write in `region` at `wall_ms`.
pub(super) fn written(line: &str, wall_ms: u64, region: RegionId) -> ItemVersion {
    let (key, item) = match command(line) {
        Command::Put(put) => (put.key, Some(put.item)),
        Command::Delete(delete) => (delete.key, None),
        other => panic!("{other:?}"),
    };
    ItemVersion { key, version: Timestamp { wall_ms, counter: 0, node: region.0 }, item, by: ChangedBy::Client }
}

/// Returns a command that drops tombstones, whichever list of replicas the partition has.
pub(super) fn drop_command(tombstones: Vec<Tombstone>) -> DropVerifiedTombstones {
    DropVerifiedTombstones { tombstones, replicas_version: u64::MAX }
}
