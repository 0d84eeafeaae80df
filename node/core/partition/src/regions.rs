//! Global tables: tables that are replicated across regions and accept writes in each of them. Every region is a
//! separate cluster. A partition reads its local writes from the change log (`ReadRegionFeed`) and applies the writes
//! of other regions (`Merge`).
//!
//! Guarantees: the greater of two versions of an item wins in every region, regardless of delivery order and
//! duplicates. Regions that have exchanged all writes therefore hold identical items. A deleted item leaves a
//! *tombstone* with its last version, so that an older write cannot resurrect it. A wrong clock in another region
//! affects only the versions of the items written there, never this partition's own timestamps.
//!
//! An item's version is a timestamp whose last component is the region that wrote it (the replica, in a single-region
//! table). Its time is the partition's time, unless that is ahead of the time the regions agree on. Version times can
//! therefore decrease, but never below the *floor*. The floor advances through the Raft log and guarantees to other
//! regions that no older write will follow.

pub mod anti_entropy;
mod feed;
mod feeds;
mod fence;
mod merge;
#[cfg(test)]
mod tests;
mod watermarks;

pub use feeds::{Regions, RegionsChange};

use crate::{evaluate::EvalReader, state::PartitionState};
use bytes::Bytes;
use stator_commands::{global_indexes::Backfill, regions::CLOCK_SKEW_MS_MAX, strong_tables::NO_REGION};
use stator_item::{RegionId, Timestamp};
use stator_mutants::{Mutant, is};
use stator_rows::{ReadError, tombstones};

/// Returns whether `region` wrote this item version. Versions from before the table became global count as written by
/// `region`.
pub(crate) fn is_written_by(region: RegionId, version: Timestamp) -> bool {
    version_of(region, version).node == region.0
}

/// Converts a stored version to the form that other regions see. Versions from before the table became global are
/// attributed to `region`.
pub(crate) fn version_of(region: RegionId, written: Timestamp) -> Timestamp {
    match written.node >> 31 {
        0 => Timestamp { node: region.0, ..written },
        _ => written,
    }
}

/// Returns the version with which a region deletes an expired item. The result is just above the item's version, so
/// that a write that extends the TTL in another region wins.
pub(crate) fn expiry_version(expired: Timestamp, region: RegionId) -> Timestamp {
    expired.next(0, region.0)
}

/// For a global table, adds the tombstone key of each row to `rows`, because writes also read the item's tombstone.
pub(crate) fn with_tombstones(mut rows: Vec<Vec<u8>>, state: &PartitionState) -> Vec<Vec<u8>> {
    if state.parts.regions.region().is_some() {
        let tombstones: Vec<_> = rows.iter().map(|row_key| tombstones::row_key(row_key)).collect();
        rows.extend(tombstones);
    }
    rows
}

/// Returns the initial progress of copying the table to another region. The copy tracks progress like an index
/// backfill, and covers the items first and then the tombstones.
pub(crate) fn nothing_copied() -> Backfill {
    Backfill::UpTo(Bytes::new())
}

impl EvalReader<'_> {
    /// Returns the local region if the table exchanges writes with other regions.
    pub(crate) fn region(&mut self) -> Option<RegionId> {
        self.sender().filter(|region| *region != NO_REGION)
    }

    /// Returns whether any region reads the change log. That is also the case in a shared table.
    pub(crate) fn is_replicated(&mut self) -> bool {
        self.sender().is_some()
    }

    fn sender(&mut self) -> Option<RegionId> {
        match self.in_flight().regions.region() {
            Some((region, entry)) => {
                self.depend_on(entry);
                region
            }
            None => self.state().parts.regions.sender(),
        }
    }

    /// Returns the item version for a write at `now`. The result is greater than `replaced`, and greater than the
    /// version with which any region's TTL would delete the replaced item.
    pub(crate) fn version(&mut self, now: Timestamp, replaced: Timestamp) -> Timestamp {
        let region = self.region();
        let node = region.map_or(now.node, |region| region.0);
        let version = Timestamp { node, wall_ms: self.version_ms(now), ..now };
        let superseded = if region.is_some() { expiry_version(replaced, RegionId(u32::MAX)) } else { replaced };
        if version > superseded { version } else { superseded.next(0, node) }
    }

    /// Returns the wall time to use in the version of a write at `now`. Normally this is the local time. If the local
    /// clock is too far ahead of the time that the regions agree on, the agreed time is used instead. It is raised to
    /// the partition's lower bound for new versions if necessary.
    fn version_ms(&self, now: Timestamp) -> u64 {
        let is_ahead = |agreed_ms: &u64| now.wall_ms.saturating_sub(*agreed_ms) > CLOCK_SKEW_MS_MAX;
        let Some(agreed_ms) = self.regions_ms.filter(|ms| is_ahead(ms) && !is(Mutant::TimestampFromOwnClock)) else {
            return now.wall_ms;
        };
        let floor_ms = self.state().parts.regions.floor_ms().max(self.in_flight().regions.floor_ms);
        agreed_ms.max(floor_ms).min(now.wall_ms)
    }

    /// Returns the version of the item's tombstone, or `Timestamp::MIN` if there is none or the table is not global.
    pub(crate) fn tombstone_version(&mut self, row_key: &[u8]) -> Result<Timestamp, ReadError> {
        if self.region().is_none() {
            return Ok(Timestamp::MIN);
        }
        let stored = self.row(&tombstones::row_key(row_key))?;
        stored.map_or(Ok(Timestamp::MIN), |stored| tombstones::version(&stored))
    }
}
