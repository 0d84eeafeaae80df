//! Global tables: tables that lie in several regions, each a cluster of its own, and are written in all of them. A partition reads from its
//! change log what was written here ([`ReadRegionFeed`]), and takes what was written elsewhere ([`Merge`]).
//!
//! Guarantees: of two versions of an item the greater stays, in every region alike, in whatever order and however often they come. So
//! regions that have exchanged everything are equal, item by item. An item that is deleted leaves a *tombstone* with its last
//! version, so that no older write brings it back. A wrong clock elsewhere reaches the versions of the items that it touched, and never the
//! partition's own timestamps.
//!
//! An item's version is a timestamp whose last part is the region that wrote it. In a table of one region it is the replica instead.
//! Its time is the partition's, unless that is ahead of what the regions agree on. So it may fall, but never below the *floor*, which
//! rises through the log: other regions are promised that nothing older will come.

pub mod anti_entropy;
mod feed;
mod feeds;
mod fence;
mod merge;
#[cfg(test)]
mod tests;
pub(crate) mod tombstones;
mod watermarks;

pub use feed::{ReadRegionFeed, RegionFeed};
pub use feeds::{MoveRegionFeed, Regions, RegionsChange, ReleaseLog, ShowRegionFeeds};
pub use fence::FenceWrites;
pub use merge::{Conflict, MERGE_BYTES_MAX, MERGE_ITEMS_MAX, Merge, Merged};
pub use watermarks::{DropTombstones, OldTombstones, ReadOldTombstones, Watermark};

use crate::{command::answered, evaluate::Reading, global_indexes::Backfill, rows::ReadError, state::PartitionState};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_item::{Key, RegionId, Timestamp};
use stator_mutants::{Mutant, is};
use std::collections::BTreeSet;

/// From here on a region's clock is wrong. People may well write an item in two regions within less.
pub const CLOCKS_APART_MS_MAX: u64 = 1_000;

/// Bytes of change records that are kept for a region that does not take them. Beyond these it gets what has changed by a scan.
pub const LOG_BYTES_MAX: u64 = if cfg!(test) { 2 } else { 256 } * 1024 * 1024;

/// An item as one region knows it, for the others.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemVersion {
    pub key: Key,
    /// The same in all regions; its last part is the region that wrote the item. Of two versions the greater stays.
    pub version: Timestamp,
    /// The whole item, as `stator_item::row` encodes items; `None`: it was deleted.
    pub item: Option<Bytes>,
    pub by: ChangedBy,
}

/// Tells a partition in which other regions its table lies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replicate {
    /// Rises with every change; a lower or equal one changes nothing.
    pub version: u64,
    /// This cluster.
    pub region: RegionId,
    /// The others. None: from now on the table lies in this region alone, and its tombstones are dropped. Only `region`
    /// itself: there is no receiver for the moment, but the tombstones stay.
    pub to: BTreeSet<RegionId>,
    /// Regions that have left. Some of their writes may have reached only some of the others, so these copy all their
    /// items to each other.
    pub lost: BTreeSet<RegionId>,
}

/// How far a region has what was written in a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionFeedStatus {
    pub region: RegionId,
    /// It has everything that was there before the region was known, or before it was away for too long.
    pub is_filled: bool,
    /// It has all change records up to there.
    pub cursor: SequenceNumber,
    /// Of the partition.
    pub last_change: SequenceNumber,
    /// When the first change record was made that it lacks, in milliseconds since 1970.
    pub lacks_from_ms: Option<u64>,
}

impl RegionFeedStatus {
    /// Whether the region has all that was written up to a change.
    pub fn has(&self, up_to: SequenceNumber) -> bool {
        self.is_filled && self.cursor >= up_to
    }
}

answered!(Replicate, Done);

/// Whether a region wrote that version of an item; also before its table lay in several.
pub(crate) fn is_of(region: RegionId, version: Timestamp) -> bool {
    version_of(region, version).node == region.0
}

/// A version that stands in a row, as other regions know it: what was written before the table lay in several was written here.
pub(crate) fn version_of(region: RegionId, written: Timestamp) -> Timestamp {
    match written.node >> 31 {
        0 => Timestamp { node: region.0, ..written },
        _ => written,
    }
}

/// The version with which a region deletes an item that has expired. Elsewhere it may have been renewed by now: every later write is to win.
pub(crate) fn expiry_version(expired: Timestamp, region: RegionId) -> Timestamp {
    expired.next(0, region.0)
}

/// Adds the tombstones that writes of these rows' items read.
pub(crate) fn with_tombstones(mut rows: Vec<Vec<u8>>, state: &PartitionState) -> Vec<Vec<u8>> {
    if state.parts.regions.region().is_some() {
        let tombstones: Vec<_> = rows.iter().map(|row_key| tombstones::row_key(row_key)).collect();
        rows.extend(tombstones);
    }
    rows
}

/// How far a copy of all items has come is as for indexes; the items come first, then the tombstones.
pub(crate) fn nothing_copied() -> Backfill {
    Backfill::UpTo(Bytes::new())
}

impl Reading<'_> {
    /// This region, if the table lies in others, too.
    pub(crate) fn region(&mut self) -> Option<RegionId> {
        match self.in_flight().regions.region() {
            Some((region, entry)) => {
                self.saw(entry);
                region
            }
            None => self.state().parts.regions.region(),
        }
    }

    /// The version of an item that is written now: above the one that it replaces, and above that one's expiry in any region.
    pub(crate) fn version(&mut self, now: Timestamp, replaced: Timestamp) -> Timestamp {
        let region = self.region();
        let node = region.map_or(now.node, |region| region.0);
        let version = Timestamp { node, wall_ms: self.version_ms(now), ..now };
        let outdone = if region.is_some() { expiry_version(replaced, RegionId(u32::MAX)) } else { replaced };
        if version > outdone { version } else { outdone.next(0, node) }
    }

    /// The time in the version of what is written now.
    fn version_ms(&self, now: Timestamp) -> u64 {
        let is_ahead = |agreed_ms: &u64| now.wall_ms.saturating_sub(*agreed_ms) > CLOCKS_APART_MS_MAX;
        let Some(agreed_ms) = self.regions_ms.filter(|ms| is_ahead(ms) && !is(Mutant::StampByOwnClock)) else {
            return now.wall_ms;
        };
        let floor_ms = self.state().parts.regions.floor_ms().max(self.in_flight().regions.floor_ms);
        agreed_ms.max(floor_ms).min(now.wall_ms)
    }

    /// The version with which an item was deleted; the least one, if it never was or the table lies in one region.
    pub(crate) fn deleted(&mut self, row_key: &[u8]) -> Result<Timestamp, ReadError> {
        if self.region().is_none() {
            return Ok(Timestamp::MIN);
        }
        let stored = self.row(&tombstones::row_key(row_key))?;
        stored.map_or(Ok(Timestamp::MIN), |stored| tombstones::version(&stored))
    }
}
