//! Detects this node's impairments (such as a full or stalled disk), and transfers its leaderships to healthier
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
/// A disk counts as slow once writes have had to wait for this long without a break.
const SLOW_AFTER: Duration = Duration::from_secs(1);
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
        let (mut stalled_until, mut delayed_since) = (Duration::ZERO, None);
        loop {
            let now = deps.environment.clock.elapsed();
            delayed_since = (!deps.rows.write_delay().is_zero()).then(|| delayed_since.unwrap_or(now));
            let is_slow = delayed_since.is_some_and(|since| now >= since + SLOW_AFTER);
            if is_slow || deps.groups.is_stalled() {
                stalled_until = now + STALL_COOLDOWN;
            }
            self.set(Impairment::DiskStalled, now < stalled_until);
            self.set(Impairment::DiskSlow, is_slow);
            self.set(Impairment::DiskDamaged, self.host.impairments.disk(self.host.node).has_damaged_file);
            self.set(Impairment::ClockWrong, self.host.clock.read().is_wrong());
            deps.environment.sleep(CHECK_INTERVAL).await;
        }
    }

    async fn watch_space(&self) {
        let deps = &self.host.deps;
        loop {
            let rows = deps.rows.clone();
            let measure = move || (rows.is_nearly_full(), !rows.space().has_room());
            let (is_full, lacks_room) = deps.environment.blocking(measure).await.unwrap_or_default();
            self.host.impairments.update_disk(self.host.node, |disk| disk.lacks_room = lacks_room);
            self.set(Impairment::DiskFull, is_full);
            // A damaged segment is deleted once its entries are purged, so keep none for lagging followers.
            let is_log_damaged = self.host.log.files().is_some_and(|files| files.may_have_damage());
            deps.groups.set_short_of_space(is_full || is_log_damaged);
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
            Impairment::DiskDamaged => tracing::warn!("a file is damaged; rebuilding the replicas that need it"),
            Impairment::DiskSlow => tracing::warn!("flushes or compactions cannot keep up; slowing down writes"),
            Impairment::DiskStalled => {
                tracing::warn!(
                    "the disk has stalled for a second; transferring leadership to other nodes where possible"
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
