//! Lists the node's unfinished background work for [`stator_cluster::progress`].
//!
//! The monitor reads the replicated state and does not ask the workers, so it also notices a worker that hangs or was
//! never started. It sends no commands to partitions, except for eventual reads of the event queues, so quiescent
//! groups stay quiescent.

mod metrics;

use prometheus_client::registry::Registry;
use stator_catalog::{Catalog, resize::Resizes};
use stator_cluster::{
    Node,
    progress::{PendingWork, WorkId, WorkKind, WorkState},
};
use stator_environment::BoxFuture;
use stator_item::{PartitionId, TableId};
use stator_partition::PartitionState;
use stator_replica::Replica;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The pause between two updates of a node's list of unfinished work.
pub const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

/// Lists the unfinished background work of one service.
pub trait WorkSource: Send + Sync + 'static {
    /// Adds the unfinished background work that the catalog leader runs. Called only on that node.
    ///
    /// Work that depends on a backfill or a table copy is listed as waiting, because the partition leaders track the
    /// progress of backfills and copies.
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>);

    /// Adds the unfinished background work of one partition that this node leads. The partition's state is locked
    /// during the call.
    fn in_partition(&self, _scan: &mut Scan) {}

    /// Returns this node's unfinished background work that is tied neither to the catalog leader nor to a partition.
    fn on_node<'a>(&'a self, _node: &'a Node) -> BoxFuture<'a, Vec<PendingWork>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// Collects the unfinished work of one partition. Allocates nothing if there is none.
pub struct Scan<'a> {
    pub catalog: &'a Catalog,
    pub replica: &'a Replica,
    pub state: &'a PartitionState,
    /// The wall-clock time of the scan, in milliseconds since 1970.
    pub now_ms: u64,
    pub pending: Vec<PendingWork>,
}

impl Scan<'_> {
    /// Creates a background work item for this partition. `unit`, such as an index id, distinguishes work items of the
    /// same kind.
    pub fn work(&self, kind: WorkKind, unit: u128, name: String) -> PendingWork {
        PendingWork::new(WorkId::in_partition(kind, self.state.partition(), unit), name)
    }

    /// Returns the pending work of a change log consumer, or `None` if the consumer has processed all records.
    pub fn log(
        &self,
        kind: WorkKind,
        unit: u128,
        processed: u64,
        name: impl FnOnce() -> String,
    ) -> Option<PendingWork> {
        let last = self.state.last_change().0;
        (processed < last).then(|| self.work(kind, unit, name()).in_log(processed, last))
    }
}

/// Calls `check` for each partition that this node leads, and returns the work that it found.
pub fn scan_partitions(node: &Node, catalog: &Catalog, check: impl Fn(&mut Scan)) -> Vec<PendingWork> {
    let now_ms = node.environment().clock.wall_ms();
    let mut pending = Vec::new();
    for replica in &node.locator().led_replicas() {
        replica.applied(|state| {
            let mut scan = Scan { catalog, replica, state, now_ms, pending: Vec::new() };
            check(&mut scan);
            pending.append(&mut scan.pending);
        });
    }
    pending
}

/// Lists the unfinished background work of the database engine itself: replica moves, splits, merges and
/// transactions.
pub(crate) struct EngineWork;

impl WorkSource for EngineWork {
    /// Lists the planned replica moves, splits and merges. The catalog does not record the progress of a move, so the
    /// placement controller reports how much of each snapshot has been sent.
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        for (id, _) in catalog.plans() {
            let name = match catalog.partition(id).filter(|_| id != PartitionId::CATALOG) {
                Some(partition) => format!("replica move of partition {id} of {}", describe(catalog, partition.table)),
                None => "replica move of the catalog".to_owned(),
            };
            pending.push(PendingWork::new(WorkId::in_partition(WorkKind::ReplicaMove, id, 0), name));
        }
        for plan in Resizes(catalog).plans() {
            let Some(source) = plan.sources.first().and_then(|id| catalog.partition(*id)) else { continue };
            let verb = if plan.is_merge() { "merge" } else { "split" };
            let name = format!("{verb} of partition {} of {}", source.id, describe(catalog, source.table));
            pending.push(PendingWork::new(WorkId::in_partition(WorkKind::Resize, plan.id(), 0), name));
        }
    }

    /// Adds the partition's oldest unfinished transaction. Tracking only the oldest is enough, because a stuck
    /// transaction soon becomes the oldest.
    fn in_partition(&self, scan: &mut Scan) {
        let oldest = scan.state.unfinished_transactions().map(|unfinished| unfinished.transaction()).min();
        if let Some(oldest) = oldest {
            let name = format!("transaction in {}", describe(scan.catalog, scan.state.table()));
            scan.pending.push(scan.work(WorkKind::Transaction, oldest.number, name));
        }
    }
}

pub(crate) fn start(node: &Arc<Node>, sources: Vec<Box<dyn WorkSource>>, registry: &mut Registry) {
    metrics::register(node, registry);
    node.run("work monitor", run(node.clone(), sources));
}

async fn run(node: Arc<Node>, sources: Vec<Box<dyn WorkSource>>) {
    let environment = node.environment();
    let mut stalled = BTreeSet::new();
    loop {
        environment.sleep(MONITOR_INTERVAL).await;
        let mut pending = Vec::new();
        for source in &sources {
            pending.extend(source.on_node(&node).await);
        }
        let catalog = node.catalog();
        pending.extend(scan_partitions(&node, &catalog, |scan| {
            sources.iter().for_each(|source| source.in_partition(scan))
        }));
        if node.leads_catalog() {
            sources.iter().for_each(|source| source.in_catalog(&catalog, &mut pending));
        }
        node.progress.update(pending, environment.clock.elapsed());
        stalled = log_changes(&node, &stalled);
    }
}

/// Logs the work that has stalled or recovered since `before`, and returns the work that is stalled now.
fn log_changes(node: &Node, before: &BTreeSet<(WorkKind, String)>) -> BTreeSet<(WorkKind, String)> {
    let stalled = node.progress.reports().into_iter().filter(|report| report.state == WorkState::Stalled);
    let stalled: BTreeSet<(WorkKind, String)> = stalled.map(|report| (report.kind, report.name)).collect();
    for (kind, work) in stalled.difference(before) {
        tracing::warn!(kind = kind.name(), %work, advice = kind.advice(), "background work is stalled");
    }
    for (kind, work) in before.difference(&stalled) {
        tracing::info!(kind = kind.name(), %work, "background work is no longer stalled on this node");
    }
    stalled
}

/// Returns "table NAME" or "index TABLE/NAME" for use in work names, or "deleted table ID" if the id is unknown.
pub fn describe(catalog: &Catalog, id: TableId) -> String {
    let Some(table) = catalog.owning_table(id) else { return format!("deleted table {id}") };
    match table.global_index_by_id(id) {
        Some(index) => format!("index {}/{}", table.name, index.name),
        None => format!("table {}", table.name),
    }
}
