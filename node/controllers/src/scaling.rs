//! Application Auto Scaling's job: the catalog's leader looks every minute at what was consumed of the capacities that are
//! registered as scalable targets, and changes those that should have more units or fewer (`stator_catalog::scaling`).
//!
//! What was consumed is counted by the nodes and remembered by the leader alone: a new one begins to look anew, and so takes
//! nothing away for a quarter of an hour. A capacity outside of its target's bounds is changed at once.

use crate::settings::Settings;
use futures::future::join_all;
use stator_catalog::{CapacityKind, Catalog, Change, ScalableDimension, ScalingChange, scaling::decide};
use stator_cluster::Node;
use stator_item::{NodeId, TableId};
use stator_replica::ConsumedHalves;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Averages that are remembered of a capacity.
const SAMPLES_MAX: usize = 15;
/// How long one change may take.
const CHANGE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct AutoScaling {
    node: Arc<Node>,
    look_every: Duration,
    memory: Memory,
}

/// What the leader of the catalog knows of consumption.
#[derive(Default)]
struct Memory {
    /// When was looked last, on this node's elapsed clock.
    looked: Option<Duration>,
    /// What each node had counted then.
    counted: BTreeMap<NodeId, BTreeMap<TableId, ConsumedHalves>>,
    /// Units a second, on the average between two looks, the latest last.
    samples: BTreeMap<ScalableDimension, VecDeque<f64>>,
}

impl AutoScaling {
    pub fn new(node: &Arc<Node>, settings: &Settings) -> AutoScaling {
        AutoScaling { node: node.clone(), look_every: settings.scaling_look_every, memory: Memory::default() }
    }

    /// Runs for as long as the node does; works only while this node leads the catalog and anything is to be scaled.
    pub async fn run(mut self) {
        let environment = self.node.environment().clone();
        let mut changes = self.node.catalog_changes();
        let mut next = environment.clock.elapsed() + self.look_every;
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
                next = now + self.look_every;
            }
            let catalog = self.node.catalog();
            if !self.node.leads_catalog() || catalog.scalable_targets().next().is_none() {
                self.memory = Memory::default();
                continue;
            }
            if is_due {
                self.look(&catalog, now).await;
            }
            self.scale(&catalog).await;
        }
    }

    async fn look(&mut self, catalog: &Catalog, now: Duration) {
        let nodes = self.node.alive();
        let asked = nodes.iter().map(|node| async { (*node, self.node.consumed_on(*node).await) });
        let told: Vec<_> = join_all(asked).await;
        let counted = told.into_iter().filter_map(|(node, counted)| Some((node, counted?))).collect();
        self.memory.learn(counted, now, catalog);
    }

    async fn scale(&self, catalog: &Catalog) {
        let now_ms = self.node.environment().clock.wall_ms();
        for (dimension, target) in catalog.scalable_targets() {
            let Some(from) = catalog.provisioned(&dimension) else { continue };
            let samples: Vec<f64> = self.memory.samples.get(&dimension).into_iter().flatten().copied().collect();
            let Some(scaling) = decide(target, from, &samples, now_ms) else { continue };
            let change = ScalingChange::Scale { dimension, from, to: scaling.to, cause: scaling.cause };
            if let Err(error) = self.node.change(Change::Scaling(change), self.node.deadline(CHANGE_MAX)).await {
                tracing::info!(?dimension, %error, "a capacity could not be changed now");
            }
        }
    }
}

impl Memory {
    /// Takes what nodes have counted since their start. A node that has started again begins at nothing; one that is heard of
    /// for the first time says nothing about the time before.
    fn learn(
        &mut self,
        counted: BTreeMap<NodeId, BTreeMap<TableId, ConsumedHalves>>,
        now: Duration,
        catalog: &Catalog,
    ) {
        let mut consumed: BTreeMap<(TableId, CapacityKind), u64> = BTreeMap::new();
        for (node, tables) in &counted {
            let Some(before) = self.counted.get(node) else { continue };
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
        let since = self.looked.replace(now).map(|then| now.saturating_sub(then).as_secs_f64());
        self.counted.extend(counted);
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
