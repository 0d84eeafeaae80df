//! Application Auto Scaling. Every minute, the catalog leader samples the consumed capacity of each scalable target and
//! adjusts its provisioned units (`stator_catalog::scaling`).
//!
//! The nodes count consumption, but only the leader keeps the samples. A new leader starts without any, so it does not
//! scale down for 15 minutes. A capacity outside its target's bounds is corrected immediately.

use crate::{JobSettings, decide::decide};
use futures::future::join_all;
use stator_catalog::{CapacityKind, Catalog, Change, ScalableDimension, ScalingChange};
use stator_cluster::Node;
use stator_item::{NodeId, TableId};
use stator_replica::ConsumedHalfUnits;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Number of consumption samples kept per scalable target.
const SAMPLES_MAX: usize = 15;
/// Timeout for one capacity change in the catalog.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct AutoScaling {
    node: Arc<Node>,
    sample_interval: Duration,
    history: ConsumptionHistory,
}

/// The catalog leader's in-memory history of consumed capacity.
#[derive(Default)]
struct ConsumptionHistory {
    /// When the last sample was taken, on this node's monotonic clock.
    sampled_at: Option<Duration>,
    /// Each node's consumption counters at the last sample.
    counters: BTreeMap<NodeId, BTreeMap<TableId, ConsumedHalfUnits>>,
    /// Each target's average consumed units per second in each sampling interval, oldest first.
    samples: BTreeMap<ScalableDimension, VecDeque<f64>>,
}

impl AutoScaling {
    pub fn new(node: &Arc<Node>, settings: &JobSettings) -> AutoScaling {
        AutoScaling {
            node: node.clone(),
            sample_interval: settings.scaling_interval,
            history: ConsumptionHistory::default(),
        }
    }

    /// Scales the registered targets while this node is the catalog leader. Runs until the node stops.
    pub async fn run(mut self) {
        let environment = self.node.environment().clone();
        let mut changes = self.node.catalog_changes();
        let mut next = environment.clock.elapsed() + self.sample_interval;
        loop {
            let left = next.saturating_sub(environment.clock.elapsed());
            tokio::select! {
                biased;
                () = environment.sleep(left) => {}
                changed = changes.changed() => if changed.is_err() { return },
            }
            let now = environment.clock.elapsed();
            let is_due = now >= next;
            if is_due {
                next = now + self.sample_interval;
            }
            let catalog = self.node.catalog();
            if !self.node.leads_catalog() || catalog.scalable_targets().next().is_none() {
                self.history = ConsumptionHistory::default();
                continue;
            }
            if is_due {
                self.sample(&catalog, now).await;
            }
            self.scale(&catalog).await;
        }
    }

    async fn sample(&mut self, catalog: &Catalog, now: Duration) {
        let nodes = self.node.alive();
        let requests = nodes.iter().map(|node| async { (*node, self.node.consumed_on(*node).await) });
        let responses: Vec<_> = join_all(requests).await;
        let counters = responses.into_iter().filter_map(|(node, counters)| Some((node, counters?))).collect();
        self.history.record(counters, now, catalog);
    }

    async fn scale(&self, catalog: &Catalog) {
        let now_ms = self.node.environment().clock.wall_ms();
        for (dimension, target) in catalog.scalable_targets() {
            let Some(from) = catalog.provisioned(&dimension) else { continue };
            let samples: Vec<f64> = self.history.samples.get(&dimension).into_iter().flatten().copied().collect();
            let Some(scaling) = decide(target, from, &samples, now_ms) else { continue };
            let change = ScalingChange::Scale { dimension, from, to: scaling.to, cause: scaling.cause };
            if let Err(error) = self.node.change(Change::Scaling(change), self.node.deadline(CHANGE_TIMEOUT)).await {
                tracing::info!(?dimension, %error, "could not change a provisioned capacity; will retry");
            }
        }
    }
}

impl ConsumptionHistory {
    /// Adds a sample from the nodes' cumulative counters. A counter that has decreased means that its node restarted at
    /// zero. A node's first report only sets its baseline.
    fn record(
        &mut self,
        counters: BTreeMap<NodeId, BTreeMap<TableId, ConsumedHalfUnits>>,
        now: Duration,
        catalog: &Catalog,
    ) {
        let mut consumed: BTreeMap<(TableId, CapacityKind), u64> = BTreeMap::new();
        for (node, tables) in &counters {
            let Some(before) = self.counters.get(node) else { continue };
            for (table_id, halves) in tables {
                let then = before.get(table_id).copied().unwrap_or_default();
                for (capacity_kind, then, now) in
                    [(CapacityKind::Read, then.read, halves.read), (CapacityKind::Write, then.write, halves.write)]
                {
                    *consumed.entry((*table_id, capacity_kind)).or_default() +=
                        if now >= then { now - then } else { now };
                }
            }
        }
        let since = self.sampled_at.replace(now).map(|then| now.saturating_sub(then).as_secs_f64());
        self.counters.extend(counters);
        self.samples.retain(|dimension, _| catalog.scalable_targets().any(|(known, _)| known == *dimension));
        let Some(seconds) = since.filter(|seconds| *seconds > 0.0) else { return };
        for (dimension, _) in catalog.scalable_targets() {
            let halves = consumed.get(&(dimension.table_id(), dimension.capacity_kind)).copied().unwrap_or_default();
            let samples = self.samples.entry(dimension).or_default();
            if samples.len() >= SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(halves as f64 / 2.0 / seconds);
        }
    }
}

#[cfg(test)]
mod tests;
