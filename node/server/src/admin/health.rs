//! Problems that only one node can see. Each node reports its own, and the node that is asked for the status merges all
//! reports. So the verdict does not depend on which node is asked.
//!
//! To add such a problem, push a warning in [`own_warnings`]. A problem that shows in the catalog needs no
//! report: it belongs in `Administration::warnings`.

#[cfg(test)]
mod tests;

use super::{Administration, SILENCE_MAX, backups, work};
use crate::settings::size::Size;
use prost::Message;
use stator_catalog::{Accelerated, Catalog, ReplicaStatus, cluster::name_nodes};
use stator_cluster::{
    NoMajority,
    health::{self, STREAM_QUOTA_WARN_PERCENT},
    progress::{WorkKind, WorkReport},
};
use stator_environment::Environment;
use stator_item::{NodeId, PartitionId, TableId};
use stator_partition::streams::stream_bytes;
use stator_proto::admin::{NodeHealth, Streams};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

/// The pause between two checks of whether any node runs the work that this node's work waits for.
const DEPENDENCY_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The reports of all live nodes.
#[derive(Default)]
pub(super) struct ClusterHealth {
    reports: BTreeMap<NodeId, NodeHealth>,
    /// Nodes that were asked and gave no report.
    missing: BTreeSet<NodeId>,
}

/// Starts this node's periodic checks, and answers requests for its report from now on.
pub fn serve_health(admin: &Arc<Administration>) {
    admin.links.watch_replicas();
    // Weak, because the node keeps the check and this service keeps the node.
    let weak = Arc::downgrade(admin);
    let check: health::HealthCheck = Box::new(move |probe| {
        let admin = weak.upgrade();
        Box::pin(async move {
            let admin = admin?;
            Some(own_health(&admin, probe).await.encode_to_vec().into())
        })
    });
    health::serve(&admin.node, check);
    admin.node.run("work dependencies", check_dependencies(Arc::downgrade(admin), admin.environment.clone()));
}

/// Lets waiting work stall if no node runs its dependency. Asks other nodes only while there is such work.
async fn check_dependencies(admin: Weak<Administration>, environment: Environment) {
    loop {
        environment.sleep(DEPENDENCY_CHECK_INTERVAL).await;
        let Some(admin) = admin.upgrade() else { return };
        let idle_kinds = if admin.node.progress.is_waiting_for_work() {
            let cluster = cluster_health(&admin, false).await;
            cluster.idle_kinds(&admin.node.alive())
        } else {
            BTreeSet::new()
        };
        admin.node.progress.set_idle_kinds(idle_kinds);
    }
}

/// `probe`: each node tries its archive. Otherwise it reports only failures that it has met lately.
pub(super) async fn cluster_health(admin: &Administration, probe: bool) -> ClusterHealth {
    let mut cluster = ClusterHealth::default();
    for (node, report) in health::gather(&admin.node, probe).await {
        if let Some(report) = report.and_then(|bytes| NodeHealth::decode(bytes).ok()) {
            cluster.reports.insert(node, report);
        } else {
            cluster.missing.insert(node);
        }
    }
    cluster
}

async fn own_health(admin: &Administration, probe: bool) -> NodeHealth {
    let (catalog, alive) = (admin.node.catalog(), admin.node.alive());
    let silent = admin.node.heard_ago().into_iter().filter(|(node, _)| !alive.contains(node));
    let streams = admin.node.replicas().into_iter().filter_map(|replica| {
        let bytes = replica.applied(stream_bytes).filter(|bytes| *bytes > 0)?;
        Some((replica.description().id.0, bytes))
    });
    let without_majority = NoMajority::seen_by(&admin.node).unwrap_or_default().groups;
    NodeHealth {
        warnings: [own_warnings(admin), admin.links.replica_warnings(&catalog)].concat(),
        lacks_archive: Accelerated(&catalog).stores(admin.node.id()).then_some(admin.archive.is_default),
        unreachable_regions: admin.links.unreachable().into_iter().collect(),
        silent_nodes_ms: silent.map(|(node, ago)| (node.0, ago.as_millis() as u64)).collect(),
        without_majority: without_majority.iter().map(|group| group.0).collect(),
        stream_bytes: streams.collect(),
        stream_quota_bytes: health::stream_quota_bytes(&admin.node),
        work: work::encode(&admin.node.progress.reports()),
        archive_failure: backups::health::own_failure(admin, &catalog, probe).await,
    }
}

/// Each warning names this node and its problem, and after a colon what to do.
fn own_warnings(admin: &Administration) -> Vec<String> {
    let (node, mut warnings) = (admin.node.id(), Vec::new());
    if admin.audit.is_behind() {
        warnings.push(format!("the audit log of node {node} is not written: look at its disk, and at its log"));
    }
    let refusal = admin.runner.known_refusal().map(|refusal| refusal.to_string());
    warnings.extend(refusal.map(|text| text.replacen("this node", &format!("node {node}"), 1)));
    warnings
}

impl ClusterHealth {
    /// One sentence for each way in which the archive fails, naming the nodes.
    pub fn archive_failures(&self) -> Vec<String> {
        let is_chosen = self.reports.values().any(|report| report.lacks_archive == Some(false));
        let mut failures: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, report) in &self.reports {
            let reason = match report.archive_failure.trim_start_matches("the archive fails: ") {
                _ if is_chosen && report.lacks_archive == Some(true) => {
                    "started without --archive. Give every node the same --archive"
                }
                "" => continue,
                reason => reason,
            };
            failures.entry(reason).or_default().insert(*node);
        }
        failures.iter().map(|(reason, nodes)| format!("the archive fails on {}: {reason}", name_nodes(nodes))).collect()
    }

    /// The warnings of all nodes, except for those about the archive and streams. `alive`: the nodes that answer this
    /// one.
    pub fn warnings(&self, alive: &BTreeSet<NodeId>) -> Vec<String> {
        let mut warnings: Vec<String> = self.reports.values().flat_map(|report| report.warnings.clone()).collect();
        // Several nodes may report the same replica of a global table.
        let mut seen = BTreeSet::new();
        warnings.retain(|warning| seen.insert(warning.clone()));
        let mut regions: BTreeMap<&String, (BTreeSet<NodeId>, &String)> = BTreeMap::new();
        for (node, report) in &self.reports {
            for (region, error) in &report.unreachable_regions {
                regions.entry(region).or_insert((BTreeSet::new(), error)).0.insert(*node);
            }
            // A node that this one does not hear either has a warning of its own.
            let silent = report.silent_nodes_ms.iter().filter(|(_, ms)| u128::from(**ms) > SILENCE_MAX.as_millis());
            let silent: BTreeSet<NodeId> = silent.map(|(id, _)| NodeId(*id)).filter(|id| alive.contains(id)).collect();
            if !silent.is_empty() {
                warnings.push(format!("node {node} cannot reach {}: check the network", name_nodes(&silent)));
            }
        }
        warnings.extend(regions.iter().map(|(region, (nodes, error))| {
            let (nodes, page) = (name_nodes(nodes), "docs/operations.md#statorregionunreachable");
            format!("region {region} is unreachable from {nodes}: {error}. {page}")
        }));
        let missing: BTreeSet<NodeId> = self.missing.intersection(alive).copied().collect();
        if !missing.is_empty() {
            let nodes = name_nodes(&missing);
            warnings.push(format!("there is no health report from {nodes}: normal during a start; else read the log"));
        }
        warnings
    }

    /// The groups without a majority, as the nodes see them that miss the same nodes as `asked` does. Only a node with
    /// a replica of a group knows whether a change of its members has begun.
    pub fn without_majority(&self, asked: NodeId) -> BTreeSet<u64> {
        let silent = |report: &NodeHealth| report.silent_nodes_ms.keys().copied().collect::<BTreeSet<u64>>();
        let own = self.reports.get(&asked).map(silent);
        let agreeing = self.reports.values().filter(|report| Some(silent(report)) == own);
        agreeing.flat_map(|report| report.without_majority.iter().copied()).collect()
    }

    /// The unfinished background work of all nodes.
    pub fn work(&self) -> Vec<WorkReport> {
        work::decode(self.reports.values().flat_map(|report| &report.work))
    }

    /// The kinds of which no node runs any work. None unless all nodes in `alive` have reported.
    fn idle_kinds(&self, alive: &BTreeSet<NodeId>) -> BTreeSet<WorkKind> {
        if !alive.iter().all(|node| self.reports.contains_key(node)) {
            return BTreeSet::new();
        }
        work::idle_kinds(self.reports.values().map(|report| report.work.as_slice()))
    }

    /// The size of all streams, counting one replica of each partition.
    pub fn streams(&self, catalog: &Catalog) -> StreamSizes {
        let mut partitions: BTreeMap<u64, u64> = BTreeMap::new();
        for (partition, bytes) in self.reports.values().flat_map(|report| &report.stream_bytes) {
            let largest = partitions.entry(*partition).or_default();
            *largest = (*largest).max(*bytes);
        }
        // Any node may come to lead a partition, so the lowest quota counts.
        let storing = self.reports.iter().filter(|(node, _)| Accelerated(catalog).stores(**node));
        let quota_bytes = storing.map(|(_, report)| report.stream_quota_bytes).min().unwrap_or(0);
        let mut sizes = StreamSizes { all: Streams { quota_bytes, ..Streams::default() }, ..StreamSizes::default() };
        for (partition, bytes) in partitions {
            sizes.all.bytes += bytes;
            let table = catalog.partition(PartitionId(partition)).and_then(|one| catalog.table_by_id(one.table));
            let Some(table) = table else {
                sizes.all.deleted_tables_bytes += bytes;
                continue;
            };
            *sizes.by_table.entry(table.id).or_default() += bytes;
            // The quota throttles only a table whose stream is enabled.
            if table.stream().is_none() {
                continue;
            }
            sizes.all.fullest_bytes = sizes.all.fullest_bytes.max(bytes);
            if bytes >= quota_bytes / 100 * STREAM_QUOTA_WARN_PERCENT {
                let fullest = sizes.near_quota.entry(table.name.clone()).or_default();
                *fullest = (*fullest).max(bytes);
            }
        }
        sizes
    }
}

#[derive(Default)]
pub(super) struct StreamSizes {
    pub all: Streams,
    pub by_table: BTreeMap<TableId, u64>,
    /// The bytes of the fullest partition of each table that is near the quota, by the table's name.
    near_quota: BTreeMap<String, u64>,
}

impl StreamSizes {
    pub fn warnings(&self) -> Vec<String> {
        let quota = Size(self.all.quota_bytes);
        let warning = |(table, bytes): (&String, &u64)| {
            let state = if *bytes >= quota.0 { "has reached its quota" } else { "is near its quota" };
            format!(
                "the stream of table {table} {state}: writes are throttled while a partition keeps {quota} of records. \
                 Raise --stream-quota; see docs/operations.md#statorstreamnearquota"
            )
        };
        self.near_quota.iter().map(warning).collect()
    }
}

/// A warning for each replica of a global table whose status is `CREATION_FAILED`.
pub(super) fn failed_replicas(catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, global) in catalog.regions().tables() {
        let Some(table) = catalog.table_by_id(id) else { continue };
        for replica in global.replicas.values() {
            if let ReplicaStatus::Failed(reason) = &replica.status {
                let reason = reason.trim_end_matches('.');
                warnings.push(format!(
                    "the replica of table {} in region {} is CREATION_FAILED: {reason}. Remove the cause, then delete \
                     the replica and create it again with `aws dynamodb update-table --replica-updates`",
                    table.name, replica.region
                ));
            }
        }
    }
    warnings
}
