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
