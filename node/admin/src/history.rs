//! The last hour of throughput, latency and load, for the web console. Each node keeps its own samples in memory, and
//! the node that serves a call merges those of all nodes. See `docs/design/balancer.md#history-for-the-console`.

mod histogram;
mod merge;
mod ring;
mod sampler;
#[cfg(test)]
mod tests;

use crate::Administration;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use prost::Message;
use ring::Ring;
use stator_catalog::Catalog;
use stator_cluster::{
    Node,
    admin::newest_catalog,
    history::{self as exchange, LoadByToken},
};
use stator_gateway::Gateway;
use stator_item::{NodeId, TableId};
use stator_proto::{
    console::{GetHeatMapReply, GetHeatMapRequest, GetMetricsReply, GetMetricsRequest},
    history::{Counts, CountsSample, LoadSample, SamplesReply, SamplesRequest},
};
use stator_storage::LogMetrics;
use std::sync::Arc;
use tonic::Status;

/// How long samples are kept.
const RETENTION_MS: u64 = 3_600_000;
const METRICS_INTERVAL_MS: u64 = 5_000;
/// A multiple of [`METRICS_INTERVAL_MS`], because one task takes both kinds of sample.
const HEAT_MAP_INTERVAL_MS: u64 = 10_000;
/// A node takes a sample only within this time of an interval's end.
const SAMPLING_TOLERANCE_MS: u64 = 1_000;
/// How long after its end an interval is reported. This covers [`SAMPLING_TOLERANCE_MS`], the second by which the
/// clocks of two nodes may differ, and the time that sampling takes.
const REPORTING_DELAY_MS: u64 = SAMPLING_TOLERANCE_MS + 1_500;
/// The number of tables and global indexes in one node's sample of the heat map.
const TABLES_PER_SAMPLE_MAX: usize = 32;

/// The load per second of a node's busiest tables and global indexes in one interval.
type TableLoads = Box<[(TableId, LoadByToken)]>;

/// This node's samples of the last hour. They take at most 4 MiB.
pub struct History {
    sync_seconds: Histogram,
    counts: Mutex<Ring<Counts>>,
    loads: Mutex<Ring<TableLoads>>,
}

impl History {
    /// Creates an empty history. It fills once [`serve_history`] is called.
    pub fn new(log: &LogMetrics) -> Arc<History> {
        Arc::new(History { sync_seconds: log.sync_seconds.clone(), counts: Mutex::default(), loads: Mutex::default() })
    }

    fn read(&self, request: &SamplesRequest) -> SamplesReply {
        let mut reply = SamplesReply::default();
        if let Some(table_id) = request.table_id {
            for (end_ms, tables) in self.loads.lock().range(request.after_ms, request.until_ms) {
                let found = tables.iter().find(|(id, _)| id.0 == table_id);
                reply.loads.extend(found.map(|(_, load)| LoadSample { end_ms, load: load.to_vec() }));
            }
        } else {
            for (end_ms, counts) in self.counts.lock().range(request.after_ms, request.until_ms) {
                reply.counts.push(CountsSample { end_ms, counts: Some(counts.clone()) });
            }
        }
        reply
    }
}

/// Starts sampling, and begins serving the samples to other nodes.
pub fn serve_history(admin: &Arc<Administration>, gateway: &Arc<Gateway>) {
    let history = admin.history.clone();
    let reader: exchange::HistoryReader = Box::new(move |request: &[u8]| {
        let request = SamplesRequest::decode(request).ok()?;
        Some(Bytes::from(history.read(&request).encode_to_vec()))
    });
    exchange::serve(&admin.node, reader);
    // Use weak references to avoid a cycle: the node owns the task, and both of these own the node.
    let sampling = sampler::run(Arc::downgrade(admin), Arc::downgrade(gateway), admin.environment.clone());
    admin.node.run("history", sampling);
}

/// Answers GetMetrics. Fails with `NOT_FOUND` if the request names a node that is not in the cluster.
pub(crate) async fn metrics(admin: &Administration, request: GetMetricsRequest) -> Result<GetMetricsReply, Status> {
    let mut nodes = node_ids(&admin.node);
    if request.node != 0 {
        nodes.retain(|node| node.0 == request.node);
        if nodes.is_empty() {
            return Err(Status::not_found(format!("node {} is not in the cluster", request.node)));
        }
    }
    let now_ms = admin.environment.clock.wall_ms();
    let request = finished_intervals(request.after_ms, now_ms, METRICS_INTERVAL_MS);
    let (replies, unresponsive_nodes) = gather(&admin.node, &nodes, &request).await;
    let samples = merge::metrics(&replies, &request);
    Ok(GetMetricsReply { interval_ms: METRICS_INTERVAL_MS, now_ms, samples, unresponsive_nodes })
}

/// Answers GetHeatMap. Fails with `NOT_FOUND` if the table or the global index does not exist.
pub(crate) async fn heat_map(admin: &Administration, request: GetHeatMapRequest) -> Result<GetHeatMapReply, Status> {
    // Try this node's copy of the catalog first, so that the heat map does not wait while the catalog has no majority.
    let known = resolve(&admin.node.catalog(), &request).ok();
    let table_id = match known {
        Some(table_id) => table_id,
        None => {
            let catalog = newest_catalog(&admin.node).await;
            resolve(&catalog, &request)?
        }
    };
    let now_ms = admin.environment.clock.wall_ms();
    let intervals = finished_intervals(request.after_ms, now_ms, HEAT_MAP_INTERVAL_MS);
    let request = SamplesRequest { table_id: Some(table_id.0), ..intervals };
    let nodes = node_ids(&admin.node);
    let (replies, unresponsive_nodes) = gather(&admin.node, &nodes, &request).await;
    let samples = merge::heat_map(&replies, &request);
    Ok(GetHeatMapReply { interval_ms: HEAT_MAP_INTERVAL_MS, now_ms, samples, unresponsive_nodes })
}

/// Returns the id of the table or global index that the request names.
fn resolve(catalog: &Catalog, request: &GetHeatMapRequest) -> Result<TableId, Status> {
    let (name, index) = (&request.table, &request.index);
    let table = catalog.table(name).ok_or_else(|| Status::not_found(format!("table {name} does not exist")))?;
    if index.is_empty() {
        return Ok(table.id);
    }
    let found = table.global_index(index).map(|found| found.id);
    found.ok_or_else(|| Status::not_found(format!("table {name} has no global index {index}")))
}

fn node_ids(node: &Node) -> Vec<NodeId> {
    node.catalog().joined_nodes().map(|joined| joined.id).collect()
}

/// Selects the intervals of the last hour that end after `after_ms`, and that every node has had time to sample.
fn finished_intervals(after_ms: u64, now_ms: u64, interval_ms: u64) -> SamplesRequest {
    let until_ms = now_ms.saturating_sub(REPORTING_DELAY_MS) / interval_ms * interval_ms;
    SamplesRequest { after_ms: after_ms.max(until_ms.saturating_sub(RETENTION_MS)), until_ms, table_id: None }
}

/// Returns the replies of `nodes`, and the ids of the nodes that gave none.
async fn gather(node: &Node, nodes: &[NodeId], request: &SamplesRequest) -> (Vec<SamplesReply>, Vec<u64>) {
    let request = Bytes::from(request.encode_to_vec());
    let fetches: Vec<_> = nodes.iter().map(|other| exchange::fetch(node, *other, request.clone())).collect();
    let fetched = join_all(fetches).await;
    let (mut replies, mut unresponsive) = (Vec::new(), Vec::new());
    for (other, reply) in nodes.iter().zip(fetched) {
        match reply.and_then(|bytes| SamplesReply::decode(bytes).ok()) {
            Some(reply) => replies.push(reply),
            None => unresponsive.push(other.0),
        }
    }
    (replies, unresponsive)
}
