//! The replication state of the sources and successors of splits and merges.

use super::{RegionCursor, Regions, RegionsState, nothing_copied, watermarks};
use crate::parts::ApplyContext;
use stator_changelog::SequenceNumber;
use stator_commands::{
    global_indexes::Backfill,
    regions::{Replicate, Watermark},
};
use std::sync::Arc;

impl Regions {
    pub(super) fn update_cursors(&mut self, update: impl FnMut(&mut RegionCursor)) {
        self.0.iter_mut().flat_map(|regions| Arc::make_mut(regions).sent.values_mut()).for_each(update);
    }

    /// Returns the state of a successor whose change log begins after `last_change`. It resumes a copy at the same row
    /// key, even if that is past all its items, because the tombstones follow the items.
    pub(super) fn continued_after(&self, last_change: SequenceNumber) -> Regions {
        let mut successor = self.clone();
        successor.update_cursors(|sent| sent.cursor = last_change);
        successor
    }

    /// Combines the states of a merge's sources, which have the same regions and fence. The result has the lower
    /// version, so that it accepts a `Replicate` that reached only one source.
    pub(super) fn merged_with(&self, other: &Regions) -> Regions {
        let (Some(one), Some(other)) = (&self.0, &other.0) else { return Regions(self.0.clone().or(other.0.clone())) };
        let (version, floor_ms) = (one.version.min(other.version), one.floor_ms.max(other.floor_ms));
        let mut merged = RegionsState { version, floor_ms, ..RegionsState::clone(one) };
        for (region, sent) in &other.sent {
            merged.sent.entry(*region).and_modify(|merged| merged.merge(sent));
        }
        for (&region, received) in &other.watermarks {
            for &(span, up_to_ms) in received {
                watermarks::record(&mut merged.watermarks, Watermark { region, span, up_to_ms });
            }
        }
        for &(span, up_to_ms) in &other.dropped {
            watermarks::raise(&mut merged.dropped, span, up_to_ms);
        }
        Regions(Some(Arc::new(merged)))
    }

    /// Stops sending to the regions that have left. A new region gets all items from the successors.
    pub(super) fn replicate_when_retired(&mut self, replicate: &Replicate, at: &mut ApplyContext<'_>) {
        let Some(mut regions) = self.0.as_deref().cloned() else { return };
        regions.sent.retain(|region, _| replicate.to.contains(region));
        self.put(RegionsState { version: replicate.version, ..regions }, at);
    }
}

impl RegionCursor {
    /// Restarts the copy if either source has not finished its own, because one row key cannot mark both positions.
    fn merge(&mut self, other: &RegionCursor) {
        let unfinished = [&*self, other].into_iter().filter(|sent| sent.copied != Backfill::Done);
        if let Some(copied_from_ms) = unfinished.map(|sent| sent.copied_from_ms).min() {
            (self.copied, self.copied_from_ms) = (nothing_copied(), copied_from_ms);
        }
        self.watermark_ms = self.watermark_ms.min(other.watermark_ms);
    }
}
