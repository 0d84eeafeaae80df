//! Tracks the clocks of linked regions as last reported to this node. Writes to global tables get their timestamps from
//! the majority of these clocks.

use parking_lot::RwLock;
use stator_environment::{Clock, agreed_ms};
use stator_item::RegionId;
use std::{collections::BTreeMap, time::Duration};

/// Each region's last reported Unix time in milliseconds, with this node's monotonic time at that moment. The estimate
/// keeps advancing while a region is unreachable, and does not depend on the local wall clock.
#[derive(Default)]
pub struct RegionClocks(RwLock<BTreeMap<RegionId, (u64, Duration)>>);

impl RegionClocks {
    /// Records that the region's clock showed at most `wall_ms` when this node's monotonic clock showed `at`.
    pub fn record(&self, region: RegionId, wall_ms: u64, at: Duration) {
        self.0.write().insert(region, (wall_ms, at));
    }

    /// Removes the clocks of regions that are no longer linked.
    pub fn retain(&self, is_linked: impl Fn(RegionId) -> bool) {
        self.0.write().retain(|region, _| is_linked(*region));
    }

    /// Returns the latest time that a majority of the known clocks, including this node's, have reached. Returns `None`
    /// if no other region's clock is known.
    pub(crate) fn agreed_ms(&self, own: &dyn Clock) -> Option<u64> {
        let others = Some(self.0.read()).filter(|others| !others.is_empty())?;
        let now = own.elapsed();
        let estimates = others.values().map(|(ms, at)| ms.saturating_add(now.saturating_sub(*at).as_millis() as u64));
        agreed_ms(estimates.chain([own.wall_ms()]).collect(), others.len() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SECOND, environment, region, sleep};

    #[tokio::test(start_paused = true)]
    async fn agreed_time_is_the_latest_time_that_a_majority_of_region_clocks_has_reached() {
        let (clocks, own) = (RegionClocks::default(), environment().clock);
        let record = |number, ahead_ms| {
            clocks.record(region(number), own.wall_ms().saturating_add_signed(ahead_ms), own.elapsed())
        };
        let ahead_ms = || clocks.agreed_ms(&*own).map(|ms| ms as i64 - own.wall_ms() as i64);
        assert_eq!(ahead_ms(), None);
        for (number, reported_ms, agreed_ms) in [(1, 700, 0), (2, 500, 500), (1, -300, 0), (2, -900, -300)] {
            record(number, reported_ms);
            sleep(SECOND).await;
            assert_eq!(ahead_ms(), Some(agreed_ms));
        }
        clocks.retain(|linked| linked == region(2));
        assert_eq!(ahead_ms(), Some(-900));
        clocks.retain(|_| false);
        assert_eq!(ahead_ms(), None);
    }
}
