//! Distinguishes a slow membership change from a stalled one.

use stator_item::ReplicaId;
use std::{collections::BTreeMap, time::Duration};

/// The progress of the snapshot transfers of one membership change. Times are on this node's monotonic clock.
pub(super) struct PlanProgress {
    /// The most bytes that each replica has received in one transfer. Only bytes beyond that count as progress, so a
    /// transfer that keeps failing at the same offset and restarting counts as stalled.
    high_water_marks: BTreeMap<ReplicaId, u64>,
    advanced_at: Duration,
}

impl PlanProgress {
    pub fn new(now: Duration) -> PlanProgress {
        PlanProgress { high_water_marks: BTreeMap::new(), advanced_at: now }
    }

    /// Records that the replica has received `bytes` in its current snapshot transfer.
    pub fn observe(&mut self, replica: ReplicaId, bytes: u64, now: Duration) {
        let mark = self.high_water_marks.entry(replica).or_default();
        if bytes > *mark {
            (*mark, self.advanced_at) = (bytes, now);
        }
    }

    pub fn stalled_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.advanced_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_snapshot_transfer_counts_as_stalled_until_it_gets_further_than_before() {
        let hours = |count: u64| Duration::from_secs(count * 3_600);
        let mut progress = PlanProgress::new(hours(0));
        for (hour, replica, bytes, stalled_hours) in [
            (1, 1, 0, 1),
            (2, 1, 500, 0),
            (3, 1, 500, 1),
            // The transfer has restarted.
            (4, 1, 100, 2),
            (5, 1, 501, 0),
            (6, 2, 1, 0),
        ] {
            progress.observe(ReplicaId(replica), bytes, hours(hour));
            assert_eq!(progress.stalled_for(hours(hour)), hours(stalled_hours), "in hour {hour}");
        }
    }
}
