//! Lists the node's unfinished background work for [`stator_cluster::progress`].
//!
//! The monitor reads the replicated state and does not ask the workers, so it also notices a worker that hangs or was
//! never started. It sends no commands to partitions, except for eventual reads of the event queues, so quiescent
//! groups stay quiescent.

mod catalog;
mod metrics;
mod partitions;

use prometheus_client::registry::Registry;
use stator_catalog::Catalog;
use stator_cluster::{
    Node,
    progress::{WorkKind, WorkState},
};
use stator_item::TableId;
use stator_lambda_service::Invoker;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The pause between two updates of a node's list of unfinished work.
pub const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn start(node: &Arc<Node>, invoker: Arc<dyn Invoker>, registry: &mut Registry) {
    metrics::register(node, registry);
    node.run("work monitor", run(node.clone(), invoker));
}

async fn run(node: Arc<Node>, invoker: Arc<dyn Invoker>) {
    let environment = node.environment();
    let mut stalled = BTreeSet::new();
    loop {
        environment.sleep(MONITOR_INTERVAL).await;
        let mut pending = invoker.pending_events(node.deadline(MONITOR_INTERVAL)).await;
        let catalog = node.catalog();
        pending.extend(partitions::pending(&node, &catalog));
        if node.leads_catalog() {
            pending.extend(catalog::pending(&catalog));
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
fn describe(catalog: &Catalog, id: TableId) -> String {
    let Some(table) = catalog.owning_table(id) else { return format!("deleted table {id}") };
    match table.global_index_by_id(id) {
        Some(index) => format!("index {}/{}", table.name, index.name),
        None => format!("table {}", table.name),
    }
}
