//! Finds what impairs this node, and hands its leaderships to nodes that are better off.

use crate::{heartbeat::Heartbeats, host::Host, impairments::Impairment, members::hand_over_to_any, metrics::Metrics};
use futures::{StreamExt, stream};
use stator_catalog::decommission::is_leaving;
use stator_consensus::Activity;
use stator_item::NodeId;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A disk that has stalled counts as such for this long, so that leaderships do not come back between two slow syncs.
const STALLED_FOR: Duration = Duration::from_secs(10);
/// Leaderships that are handed over at once.
const AT_ONCE_MAX: usize = 32;

pub(crate) struct Watchdog {
    pub host: Arc<Host>,
    pub heartbeats: Arc<Heartbeats>,
    pub metrics: Arc<Metrics>,
}

impl Watchdog {
    /// Runs for as long as the node does. Each part has a loop of its own, as the others may wait for a disk that hangs.
    pub async fn run(self) {
        futures::join!(self.watch_syncs_and_clock(), self.watch_space(), self.shed_leaderships());
    }

    async fn watch_syncs_and_clock(&self) {
        let parts = &self.host.parts;
        let mut stalled_until = Duration::ZERO;
        loop {
            let now = parts.environment.clock.elapsed();
            if parts.groups.is_stalled() {
                stalled_until = now + STALLED_FOR;
            }
            self.set(Impairment::DiskStalled, now < stalled_until);
            self.set(Impairment::ClockWrong, self.host.clock.read().is_wrong());
            parts.environment.sleep(LOOK_EVERY).await;
        }
    }

    async fn watch_space(&self) {
        let parts = &self.host.parts;
        loop {
            let rows = parts.rows.clone();
            let is_full = parts.environment.blocking(move || rows.is_nearly_full()).await == Some(true);
            self.set(Impairment::DiskFull, is_full);
            parts.groups.set_short_of_space(is_full);
            parts.environment.sleep(2 * LOOK_EVERY).await;
        }
    }

    fn set(&self, impairment: Impairment, is_so: bool) {
        self.metrics.impaired.get_or_create(&[("reason", impairment.name())]).set(is_so.into());
        if !self.host.impairments.set(self.host.node, impairment, is_so) {
            return;
        }
        match impairment {
            _ if !is_so => tracing::info!(reason = impairment.name(), "this node is no longer impaired"),
            Impairment::ClockWrong => {
                tracing::warn!("this machine's clock is wrong: set it. The node goes by the others' meanwhile")
            }
            Impairment::DiskFull => {
                tracing::warn!("the disk is nearly full: make room. Writes but deletes are refused meanwhile")
            }
            Impairment::DiskStalled => {
                tracing::warn!("the disk takes more than a second for a sync; other nodes lead where they can")
            }
        }
    }

    async fn shed_leaderships(&self) {
        loop {
            self.host.parts.environment.sleep(LOOK_EVERY).await;
            let successors = self.better_off();
            if successors.is_empty() {
                continue;
            }
            let mut led = self.host.led_groups();
            led.sort_by_key(|group| group.activity() != Activity::Active);
            stream::iter(led).for_each_concurrent(AT_ONCE_MAX, |group| hand_over_to_any(group, &successors)).await;
        }
    }

    /// The living nodes that are fitter to lead than this one. A leaving node comes last, as a group cannot drop the member that
    /// leads it.
    fn better_off(&self) -> BTreeSet<NodeId> {
        let catalog = self.host.client.copy.catalog();
        let rank = |node: NodeId| (is_leaving(&catalog, node), self.host.impairments.of(node).pop_last());
        let own = rank(self.host.node);
        self.heartbeats.alive().into_iter().filter(|other| rank(*other) < own).collect()
    }
}

#[cfg(test)]
mod tests;
