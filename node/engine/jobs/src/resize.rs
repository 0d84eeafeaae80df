//! The background jobs of splits and merges. The catalog leader executes plans, splits tables whose capacity was
//! raised, and deletes retired partitions. Every node looks after the partitions that it leads.

mod upkeep;

pub(crate) use upkeep::run as run_upkeep;

use crate::{Settings, change_catalog, watch_catalog};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_catalog::{Catalog, Change, PartitionDescription, ResizeChange, ResizePlan, Resizes, hold::held_until};
use stator_cluster::{
    Node,
    resize::{self, Ended},
};
use stator_environment::{InFlight, Register};
use stator_item::PartitionId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Minimum time between two checks of whether a retired partition can be deleted.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Maximum time between two such checks. A partition with a stream is kept for a day, and each check wakes it.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Maximum number of retired partitions that are checked at once.
const CHECKS_MAX: usize = 32;

pub(crate) struct Resizer {
    node: Arc<Node>,
    poll_interval: Duration,
    plans: Arc<InFlight<PartitionId>>,
    checks: Arc<InFlight<PartitionId>>,
    splits: Counter,
    merges: Counter,
    cancelled: Counter,
    retired: Gauge,
}

/// When this catalog leader first saw a retired partition, and when it next tries to delete it, on the monotonic clock.
#[derive(Clone, Copy)]
struct Watched {
    since: Duration,
    next_check: Duration,
}

impl Resizer {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Arc<Resizer> {
        let registry = registry.sub_registry_with_prefix("stator_resize");
        Arc::new(Resizer {
            node: node.clone(),
            poll_interval: settings.poll_interval,
            plans: InFlight::new(usize::MAX),
            checks: InFlight::new(CHECKS_MAX),
            splits: registry.metric("splits", "Partition splits that this node has finished as the catalog leader"),
            merges: registry.metric("merges", "Partition merges that this node has finished as the catalog leader"),
            cancelled: registry
                .metric("cancelled", "Splits and merges that this node has cancelled as the catalog leader"),
            retired: registry
                .metric("retired_partitions", "Split or merged partitions that still keep their change log"),
        })
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Resizer>) {
        let (mut watched, mut next_scan) = (BTreeMap::new(), Duration::ZERO);
        watch_catalog(&self.node, self.poll_interval, || {
            let (catalog, now) = (self.node.catalog(), self.node.environment().clock.elapsed());
            self.retired.set(Resizes(&catalog).all_retired().len() as i64);
            if !self.node.leads_catalog() {
                return watched.clear();
            }
            Resizes(&catalog).plans().for_each(|plan| self.execute(plan));
            if now >= next_scan {
                next_scan = now + self.poll_interval;
                self.delete_retired(&catalog, &mut watched, now);
                self.split_for_capacity(&catalog);
            }
        })
        .await;
    }

    fn execute(self: &Arc<Resizer>, plan: &ResizePlan) {
        let (resizer, id, plan) = (self.clone(), plan.id(), plan.clone());
        self.plans.spawn(&*self.node.environment().tasks, "resize", id, async move {
            let successors: Vec<PartitionId> = plan.successors.iter().map(|successor| successor.id).collect();
            let (action, sources) = (if plan.is_merge() { "merge" } else { "split" }, &plan.sources);
            match resize::execute(&resizer.node, &plan).await {
                Ok(Ended::Finished) => {
                    if plan.is_merge() { &resizer.merges } else { &resizer.splits }.inc();
                    tracing::info!(?sources, ?successors, "finished a {action}");
                }
                Ok(Ended::Cancelled(reason)) => {
                    resizer.cancelled.inc();
                    tracing::warn!(?sources, %reason, "cancelled a {action}");
                }
                Err(refusal) => tracing::info!(?sources, %refusal, "could not finish a {action}; will retry"),
            }
        });
    }

    fn delete_retired(&self, catalog: &Catalog, watched: &mut BTreeMap<PartitionId, Watched>, now: Duration) {
        let resizes = Resizes(catalog);
        watched.retain(|id, _| resizes.is_retired(*id));
        for partition in resizes.all_retired().filter_map(|id| catalog.partition(id)) {
            let Watched { since, next_check } =
                watched.entry(partition.id).or_insert(Watched { since: now, next_check: now });
            if now < *next_check {
                continue;
            }
            let (node, retired, age) = (self.node.clone(), partition.clone(), now - *since);
            let delete = async move {
                if let Err(refusal) = resize::delete_retired(&node, &retired).await {
                    tracing::debug!(partition = %retired.id, %refusal, "cannot delete the partition; will retry");
                }
            };
            let tasks = &*self.node.environment().tasks;
            if !resizes.ancestors(partition).is_empty() || self.checks.spawn(tasks, "retired", partition.id, delete) {
                *next_check = now + (age / 8).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
            }
        }
    }

    /// Splits the widest partition of a table or index that has fewer than its [minimum](Resizes::minimums). Plans one
    /// split at a time, because each flushes the rows of its nodes.
    fn split_for_capacity(&self, catalog: &Catalog) {
        let (resizes, alive) = (Resizes(catalog), self.node.alive());
        let is_held = held_until(catalog, self.node.environment().clock.wall_ms()).is_some();
        if is_held || resizes.plans().next().is_some() || !resize::follows_capacity(&self.node) {
            return;
        }
        let can_split = |partition: &&Arc<PartitionDescription>| {
            partition.members.iter().all(|member| alive.contains(&member.node))
                && resizes.check_split(partition.id).is_ok()
        };
        let widest = resizes.minimums().find_map(|(id, needed)| {
            let partitions = || catalog.routing().partitions(id);
            let is_short = partitions().nth(needed.saturating_sub(1) as usize).is_none();
            let width = |partition: &&Arc<PartitionDescription>| partition.span.token_count();
            is_short.then(|| partitions().filter(can_split).max_by_key(width))?
        });
        let Some((widest, cut)) = widest.and_then(|widest| Some((widest, widest.span.middle()?))) else { return };
        let (node, partition) = (self.node.clone(), widest.id);
        let split = Change::Resize(ResizeChange::PlanSplit { partition, epoch: widest.epoch, cut });
        self.checks.spawn(&*self.node.environment().tasks, "split for capacity", partition, async move {
            if let Err(refusal) = change_catalog(&node, split).await {
                tracing::debug!(%partition, %refusal, "could not plan a split for raised capacity; will retry");
            }
        });
    }
}
