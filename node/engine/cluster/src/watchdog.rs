//! Detects this node's impairments (full or stalled disk, wrong clock), and transfers its leaderships to healthier
//! nodes.

use crate::{
    heartbeat::Heartbeats, host::Host, impairments::Impairment, members::transfer_leadership_to_any, metrics::Metrics,
};
use futures::{StreamExt, stream};
use stator_catalog::{decommission::is_leaving, placement::target};
use stator_consensus::Activity;
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a disk still counts as stalled after a slow sync. This keeps Raft leadership from moving back to the node
/// between two slow syncs.
const STALL_COOLDOWN: Duration = Duration::from_secs(10);
/// Maximum number of concurrent leadership transfers.
const CONCURRENT_TRANSFERS_MAX: usize = 32;

pub(crate) struct Watchdog {
    pub host: Arc<Host>,
    pub heartbeats: Arc<Heartbeats>,
    pub metrics: Arc<Metrics>,
}

impl Watchdog {
    /// Runs the watchdog until the node stops. Each check has its own loop, so that a check that blocks on a hung disk
    /// does not delay the others.
    pub async fn run(self) {
        futures::join!(self.watch_syncs_and_clock(), self.watch_space(), self.shed_leaderships());
    }

    async fn watch_syncs_and_clock(&self) {
        let deps = &self.host.deps;
        let mut stalled_until = Duration::ZERO;
        loop {
            let now = deps.environment.clock.elapsed();
            if deps.groups.is_stalled() {
                stalled_until = now + STALL_COOLDOWN;
            }
            self.set(Impairment::DiskStalled, now < stalled_until);
            self.set(Impairment::ClockWrong, self.host.clock.read().is_wrong());
            deps.environment.sleep(CHECK_INTERVAL).await;
        }
    }

    async fn watch_space(&self) {
        let deps = &self.host.deps;
        loop {
            let rows = deps.rows.clone();
            let is_full = deps.environment.blocking(move || rows.is_nearly_full()).await == Some(true);
            self.set(Impairment::DiskFull, is_full);
            deps.groups.set_short_of_space(is_full);
            deps.environment.sleep(2 * CHECK_INTERVAL).await;
        }
    }

    fn set(&self, impairment: Impairment, is_impaired: bool) {
        self.metrics.impaired.get_or_create(&[("reason", impairment.name())]).set(is_impaired.into());
        if !self.host.impairments.set(self.host.node, impairment, is_impaired) {
            return;
        }
        match impairment {
            _ if !is_impaired => {
                tracing::info!(reason = impairment.name(), "a disk or clock problem on this node has cleared")
            }
            Impairment::ClockWrong => {
                tracing::warn!(
                    "this machine's clock is wrong: correct it. Until then, the node uses the other nodes' time"
                )
            }
            Impairment::DiskFull => {
                tracing::warn!(
                    "the disk is nearly full: free up space. Until then, all writes except deletes are rejected"
                )
            }
            Impairment::DiskStalled => {
                tracing::warn!(
                    "a disk sync took more than a second; transferring leadership to other nodes where possible"
                )
            }
        }
    }

    async fn shed_leaderships(&self) {
        loop {
            self.host.deps.environment.sleep(CHECK_INTERVAL).await;
            let successors = self.healthier_nodes();
            if successors.is_empty() {
                continue;
            }
            let mut led = self.host.led_groups();
            led.sort_by_key(|group| group.activity() != Activity::Active);
            stream::iter(led)
                .for_each_concurrent(CONCURRENT_TRANSFERS_MAX, |group| {
                    let successors = self.without_removed(group.partition(), successors.clone());
                    async move { transfer_leadership_to_any(group, &successors).await }
                })
                .await;
        }
    }

    /// Leaves out the nodes that a pending membership change removes from the partition. Such a node would transfer the
    /// leadership back, and the change would never finish. A stalled disk blocks all writes, so then any node will do.
    fn without_removed(&self, partition: PartitionId, mut nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let catalog = self.host.client.copy.catalog();
        if let Some(description) = catalog.plan(partition).and(catalog.partition(partition))
            && !self.host.impairments.of(self.host.node).contains(&Impairment::DiskStalled)
        {
            nodes.retain(|node| target(&catalog, description).iter().any(|member| member.node == *node));
        }
        nodes
    }

    /// Returns the live nodes that are better suited to lead than this one. A node that is being decommissioned ranks
    /// last, because a Raft group cannot remove its own leader.
    fn healthier_nodes(&self) -> BTreeSet<NodeId> {
        let catalog = self.host.client.copy.catalog();
        let rank = |node: NodeId| (is_leaving(&catalog, node), self.host.impairments.of(node).pop_last());
        let own = rank(self.host.node);
        self.heartbeats.alive().into_iter().filter(|other| rank(*other) < own).collect()
    }
}

#[cfg(test)]
mod tests;
