//! What the clocks of linked regions show, as far as this node has heard: writes of global tables are stamped by what most of them say.

use parking_lot::RwLock;
use stator_environment::{Clock, agreed_ms};
use stator_item::RegionId;
use std::{collections::BTreeMap, time::Duration};

/// Of each region its time in milliseconds since 1970, and this node's elapsed clock then. So it runs on while the region is away, and
/// whatever the wall clock does here.
#[derive(Default)]
pub struct RegionClocks(RwLock<BTreeMap<RegionId, (u64, Duration)>>);

impl RegionClocks {
    /// The region's clock showed no more than that when this node's elapsed clock showed `at`.
    pub fn note(&self, region: RegionId, wall_ms: u64, at: Duration) {
        self.0.write().insert(region, (wall_ms, at));
    }

    /// Forgets regions that are not linked any more.
    pub fn retain(&self, is_linked: impl Fn(RegionId) -> bool) {
        self.0.write().retain(|region, _| is_linked(*region));
    }

    /// The latest time that more than half of the known clocks have reached, this node's among them. `None`: no other one is known.
    pub(crate) fn agreed_ms(&self, own: &dyn Clock) -> Option<u64> {
        let others = Some(self.0.read()).filter(|others| !others.is_empty())?;
        let now = own.elapsed();
        let shown = others.values().map(|(ms, at)| ms.saturating_add(now.saturating_sub(*at).as_millis() as u64));
        agreed_ms(shown.chain([own.wall_ms()]).collect(), others.len() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SECOND, environment, region, sleep};

    #[tokio::test(start_paused = true)]
    async fn the_agreed_time_is_that_of_most_clocks_as_they_run_on() {
        let (clocks, own) = (RegionClocks::default(), environment().clock);
        let note = |number, ahead_ms| {
            clocks.note(region(number), own.wall_ms().saturating_add_signed(ahead_ms), own.elapsed())
        };
        let ahead_ms = || clocks.agreed_ms(&*own).map(|ms| ms as i64 - own.wall_ms() as i64);
        assert_eq!(ahead_ms(), None);
        for (number, noted_ms, agreed_ms) in [(1, 700, 0), (2, 500, 500), (1, -300, 0), (2, -900, -300)] {
            note(number, noted_ms);
            sleep(SECOND).await;
            assert_eq!(ahead_ms(), Some(agreed_ms));
        }
        clocks.retain(|linked| linked == region(2));
        assert_eq!(ahead_ms(), Some(-900));
        clocks.retain(|_| false);
        assert_eq!(ahead_ms(), None);
    }
}
