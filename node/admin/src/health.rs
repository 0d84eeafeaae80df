//! Health problems that only one node can see. Each node reports its own, and the node that serves a status request
//! merges all reports, so the result is the same on every node.
//!
//! To add such a problem, push a warning in [`own_warnings`]. A problem that is visible in the catalog needs no report
//! and belongs in `Administration::warnings`.

#[cfg(test)]
mod tests;

use super::{Administration, NODE_DOWN_TIMEOUT, disk, runtimes, streams, work};
use prost::Message;
use stator_backup_service::admin::health::own_failure;
use stator_catalog::{AcceleratorView, Catalog, ReplicaStatus, cluster::format_nodes};
use stator_cluster::{
    NoMajority, health,
    progress::{WorkKind, WorkReport},
    stream_quota,
};
use stator_environment::{
    Environment,
    discards::{Cause, Total},
};
use stator_item::NodeId;
use stator_proto::admin::{MappingLag, NodeDisk, NodeEncryption, NodeHealth};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

/// Interval between checks for background work that is stalled because no node runs the task that it depends on.
const DEPENDENCY_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The number of failing APIs, distributions and token issuers that a node names in its notices, and of user pools.
const FAILURES_MAX: usize = 5;
/// The number of causes of discards that a node names in its notices, for each kind of resource.
const DISCARDS_PER_KIND_MAX: usize = 5;
/// The time for which a discard degrades the cluster's health.
const DISCARD_WARNING_MS: u64 = 2 * 60 * 1_000;
const DISCARDS_PAGE: &str = "docs/operations/runbook.md#statormessagesdiscarded";

/// The health reports of all live nodes.
#[derive(Default)]
pub(super) struct ClusterHealth {
    reports: BTreeMap<NodeId, NodeHealth>,
    /// Nodes that did not return a health report.
    missing: BTreeSet<NodeId>,
}

/// Starts this node's periodic health checks and begins serving its health report to other nodes.
pub fn serve_health(admin: &Arc<Administration>) {
    admin.links.watch_replicas();
    // Use a weak reference to avoid a cycle: the node owns the health check, and the admin service owns the node.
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

/// Periodically finds the kinds of background task that no node is running, so that other tasks that depend on them can
/// be reported as stalled. Contacts other nodes only while a task is waiting for another.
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

/// Collects the health reports of all live nodes. With `probe`, each node tests its access to the backup archive.
/// Otherwise it reports only recent archive failures.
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

/// The time on the monotonic clock at which all nodes last passed a test of the archive, unless one has failed since.
#[derive(Default)]
pub(super) struct ArchiveTests(parking_lot::Mutex<Option<Duration>>);

impl ArchiveTests {
    /// Collects the health reports, with a test of the archive unless it has passed one within `interval`. A failing
    /// archive is tested each time, so that its warning stays until it works again.
    pub async fn cluster_health(&self, admin: &Administration, interval: Duration) -> ClusterHealth {
        let now = admin.environment.clock.elapsed();
        let probe = self.0.lock().is_none_or(|passed| now.saturating_sub(passed) >= interval);
        let health = cluster_health(admin, probe).await;
        let has_passed = health.archive_failures().is_empty();
        if probe || !has_passed {
            *self.0.lock() = has_passed.then_some(now);
        }
        health
    }
}

async fn own_health(admin: &Administration, probe: bool) -> NodeHealth {
    let (catalog, alive) = (admin.node.catalog(), admin.node.alive());
    let unresponsive = admin.node.last_seen_ago().into_iter().filter(|(node, _)| !alive.contains(node));
    let stream_bytes = stream_quota::bytes_by_partition(&admin.node).into_iter().map(|(id, bytes)| (id.0, bytes));
    let without_majority = NoMajority::seen_by(&admin.node).unwrap_or_default().groups;
    let (node, now_ms) = (admin.node.id(), admin.node.environment().clock.wall_ms());
    let discards = admin.node.environment().discards.recent(now_ms);
    let discarding = Vec::from_iter(discard_warning(node, &discards, now_ms));
    let (missing_runtimes, other_versions) = runtimes::problems(node, &catalog, &admin.runner);
    let time_scale = Vec::from_iter(time_scale_notice(admin));
    let store = Vec::from_iter(object_store_notice(admin, &catalog));
    let (archive_failure, objects) =
        tokio::join!(own_failure(&admin.node, &admin.archive, &catalog, probe), admin.objects.warning());
    let objects = Vec::from_iter(objects.map(|warning| format!("on node {node}, {warning}")));
    NodeHealth {
        warnings: [own_warnings(admin), objects, admin.links.replica_warnings(&catalog), discarding, missing_runtimes]
            .concat(),
        notices: [own_notices(admin), discard_notices(node, &discards), time_scale, other_versions, store].concat(),
        lacks_archive: AcceleratorView(&catalog).is_storage_node(admin.node.id()).then_some(admin.archive.is_default),
        unreachable_regions: admin.links.unreachable().into_iter().collect(),
        unresponsive_nodes_ms: unresponsive.map(|(node, ago)| (node.0, ago.as_millis() as u64)).collect(),
        without_majority: without_majority.iter().map(|group| group.0).collect(),
        stream_bytes: stream_bytes.collect(),
        stream_quota_bytes: stream_quota::usage(&admin.node).quota_bytes,
        work: work::encode(&admin.node.progress.reports()),
        queued_invocations: admin.runner.queued_invocations() as u64,
        mapping_lags: stator_lambda_service::admin::own_mapping_lags(&admin.node),
        encryption: Some(admin.encryption.status()),
        disk: Some(disk::describe(&stator_cluster::disk::status(&admin.node))),
        archive_failure,
    }
}

/// Returns this node's warnings, each in the form "problem on node N: advice".
fn own_warnings(admin: &Administration) -> Vec<String> {
    let (node, mut warnings) = (admin.node.id(), Vec::new());
    if admin.isolation.has_passed(admin.environment.clock.elapsed()) {
        warnings.push(format!(
            "node {node} is isolated and rejects all requests: it has reached no majority, or has lacked catalog \
             changes, for --isolation-timeout, and resumes by itself. docs/operations/configuration.md#isolated-nodes"
        ));
    }
    if admin.audit.is_behind() {
        warnings
            .push(format!("the audit log of node {node} is not being written: check the node's disk and server log"));
    }
    warnings.extend(streams::quota_warning(node, &stream_quota::usage(&admin.node), &admin.node.catalog()));
    warnings.extend(admin.links.strong_tables().into_iter().flat_map(|tables| tables.warnings()));
    warnings.extend(disk::warnings(node, &stator_cluster::disk::status(&admin.node), &admin.node.catalog()));
    let refusal = admin.runner.known_sandbox_error().map(|refusal| refusal.to_string());
    warnings.extend(refusal.map(|text| text.replacen("this node", &format!("node {node}"), 1)));
    warnings
}

/// Only the catalog's leader describes the store, because it collects the garbage and so knows the totals.
fn object_store_notice(admin: &Administration, catalog: &Catalog) -> Option<String> {
    let buckets = catalog.section::<stator_s3_model::state::Buckets>().iter().count() as u64;
    (buckets > 0 && admin.node.leads_catalog()).then(|| admin.objects.describe(buckets))
}

fn time_scale_notice(admin: &Administration) -> Option<String> {
    let (node, factor) = (admin.node.id(), admin.notices.time_scale.0.get());
    (factor > 1).then(|| {
        format!("node {node} runs with --time-scale {factor}, so stream records and recovery points expire early")
    })
}

/// Names the resources that have lost messages on this node. `recent` has the latest first.
fn discard_notices(node: NodeId, recent: &[(Cause, Total)]) -> Vec<String> {
    let (mut lines, mut counts) = (Vec::new(), BTreeMap::<String, usize>::new());
    for (Cause { kind, resource, reason }, Total { count, .. }) in recent {
        let kind = kind.replace('_', " ");
        let of_kind = counts.entry(kind.clone()).or_default();
        *of_kind += 1;
        if *of_kind <= DISCARDS_PER_KIND_MAX {
            lines.push(format!("{kind} {resource} has discarded {count} of its messages ({reason})"));
        }
    }
    for (kind, count) in counts.into_iter().filter(|(_, count)| *count > DISCARDS_PER_KIND_MAX) {
        let more = count - DISCARDS_PER_KIND_MAX;
        lines.push(format!("`stator_discarded_total` has {more} more series of the kind {kind}"));
    }
    lines.into_iter().map(|line| format!("on node {node}, {line}. See {DISCARDS_PAGE}")).collect()
}

/// Returns a warning if this node has just discarded messages against their owner's will.
fn discard_warning(node: NodeId, recent: &[(Cause, Total)], now_ms: u64) -> Option<String> {
    let mut current =
        recent.iter().filter(|(cause, total)| !cause.is_intended() && total.age_ms(now_ms) < DISCARD_WARNING_MS);
    let (Cause { kind, resource, reason }, _) = current.next()?;
    let others = match current.count() {
        0 => String::new(),
        count => format!(", and so are {count} more"),
    };
    Some(format!(
        "{} {resource} is discarding messages on node {node} ({reason}){others}: this clears two minutes after the \
         last one, and need not delay the restart of a node. See {DISCARDS_PAGE}",
        kind.replace('_', " ")
    ))
}

/// Returns the failures of this node's public listener and user pools. They are not warnings, because any client may
/// cause them.
fn own_notices(admin: &Administration) -> Vec<String> {
    let sources = [(&admin.notices.public_failures, "http-apis"), (&admin.notices.user_pool_failures, "user-pools")];
    let notices = sources.into_iter().flat_map(|(reporter, page)| {
        let (node, failures) = (admin.node.id(), reporter.get().map(|report| report()).unwrap_or_default());
        let more =
            (failures.len() > FAILURES_MAX).then(|| format!("{} more are failing", failures.len() - FAILURES_MAX));
        let lines = failures.into_iter().take(FAILURES_MAX).chain(more).map(|line| line.replace(char::is_control, " "));
        lines.map(move |line| format!("on node {node}, {line}. docs/services/{page}.md#monitoring"))
    });
    notices.collect()
}

impl ClusterHealth {
    pub fn notices(&self) -> Vec<String> {
        self.reports.values().flat_map(|report| report.notices.clone()).collect()
    }

    /// Returns the state of encryption at rest by node id.
    pub fn encryption(&self) -> impl Iterator<Item = (u64, NodeEncryption)> {
        self.reports.iter().filter_map(|(node, report)| Some((node.0, report.encryption.clone()?)))
    }

    /// Returns the state of the disks by node id.
    pub fn disks(&self) -> impl Iterator<Item = (u64, NodeDisk)> {
        self.reports.iter().filter_map(|(node, report)| Some((node.0, report.disk?)))
    }

    /// Returns one message for each distinct error in accessing the backup archive, naming the affected nodes.
    pub fn archive_failures(&self) -> Vec<String> {
        let is_configured = self.reports.values().any(|report| report.lacks_archive == Some(false));
        let mut failures: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, report) in &self.reports {
            // This prefix of the error message comes from `ArchiveError`. Nodes of every release send it, so it must
            // not change.
            let reason = match report.archive_failure.trim_start_matches("the archive fails: ") {
                _ if is_configured && report.lacks_archive == Some(true) => {
                    "started without --archive. Give every node the same --archive"
                }
                "" => continue,
                reason => reason,
            };
            failures.entry(reason).or_default().insert(*node);
        }
        failures
            .iter()
            .map(|(reason, nodes)| format!("the archive fails on {}: {reason}", format_nodes(nodes)))
            .collect()
    }

    /// Returns the warnings of all nodes, except those about the archive. `alive` is the set of nodes that
    /// respond to this node.
    pub fn warnings(&self, alive: &BTreeSet<NodeId>) -> Vec<String> {
        let mut warnings: Vec<String> = self.reports.values().flat_map(|report| report.warnings.clone()).collect();
        // Remove duplicate warnings, because several nodes may warn about the same replica of a global table.
        let mut seen = BTreeSet::new();
        warnings.retain(|warning| seen.insert(warning.clone()));
        let mut regions: BTreeMap<&String, (BTreeSet<NodeId>, &String)> = BTreeMap::new();
        for (node, report) in &self.reports {
            for (region, error) in &report.unreachable_regions {
                regions.entry(region).or_insert((BTreeSet::new(), error)).0.insert(*node);
            }
            // Do not warn that a peer is unreachable from another node if this node cannot reach it either, because
            // such a peer gets a separate warning.
            let unresponsive =
                report.unresponsive_nodes_ms.iter().filter(|(_, ms)| u128::from(**ms) > NODE_DOWN_TIMEOUT.as_millis());
            let unresponsive: BTreeSet<NodeId> =
                unresponsive.map(|(id, _)| NodeId(*id)).filter(|id| alive.contains(id)).collect();
            if !unresponsive.is_empty() {
                warnings.push(format!("node {node} cannot reach {}: check the network", format_nodes(&unresponsive)));
            }
        }
        warnings.extend(regions.iter().map(|(region, (nodes, error))| {
            let (nodes, page) = (format_nodes(nodes), "docs/operations/runbook.md#statorregionunreachable");
            format!("region {region} is unreachable from {nodes}: {error}. {page}")
        }));
        let missing: BTreeSet<NodeId> = self.missing.intersection(alive).copied().collect();
        if !missing.is_empty() {
            let nodes = format_nodes(&missing);
            warnings.push(format!(
                "there is no health report from {nodes}: this is normal during startup; otherwise check the server log"
            ));
        }
        warnings
    }

    /// Returns the Raft groups that have lost their majority, as seen from `observer`. Combines the health reports of
    /// all nodes that list the same unresponsive peers as `observer` does. The reports of other nodes are needed
    /// because only a node with a replica of a group knows whether a membership change has started.
    pub fn without_majority(&self, observer: NodeId) -> BTreeSet<u64> {
        let unresponsive =
            |report: &NodeHealth| report.unresponsive_nodes_ms.keys().copied().collect::<BTreeSet<u64>>();
        let own = self.reports.get(&observer).map(unresponsive);
        let agreeing = self.reports.values().filter(|report| Some(unresponsive(report)) == own);
        agreeing.flat_map(|report| report.without_majority.iter().copied()).collect()
    }

    /// Returns the id of each node on which invocations are waiting for a function instance, and their number.
    pub fn queued_invocations(&self) -> impl Iterator<Item = (u64, u64)> {
        self.reports.iter().map(|(node, report)| (node.0, report.queued_invocations)).filter(|(_, count)| *count > 0)
    }

    /// Returns the lags of event source mappings that the nodes have reported.
    pub fn mapping_lags(&self) -> Vec<&MappingLag> {
        self.reports.values().flat_map(|report| &report.mapping_lags).collect()
    }

    /// Returns the unfinished background work of all nodes.
    pub fn work(&self) -> Vec<WorkReport> {
        work::decode(self.reports.values().flat_map(|report| &report.work))
    }

    /// Returns the kinds of background work that no node is running. The set is empty unless all nodes in `alive` have
    /// reported.
    fn idle_kinds(&self, alive: &BTreeSet<NodeId>) -> BTreeSet<WorkKind> {
        if !alive.iter().all(|node| self.reports.contains_key(node)) {
            return BTreeSet::new();
        }
        work::idle_kinds(self.reports.values().map(|report| report.work.as_slice()))
    }

    pub fn streams(&self, catalog: &Catalog) -> streams::StreamSizes {
        streams::StreamSizes::of(&self.reports, catalog)
    }
}

/// Returns a warning for each global table replica whose status is `CREATION_FAILED`.
pub(super) fn failed_replicas(catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, global) in catalog.regions().tables() {
        let Some(table) = catalog.table_by_id(id) else { continue };
        for replica in global.replicas.values() {
            if let ReplicaStatus::Failed(reason) = &replica.status {
                let reason = reason.trim_end_matches('.');
                warnings.push(format!(
                    "the replica of table {} in region {} is CREATION_FAILED: {reason}. Fix the cause, then delete the \
                     replica and create it again with `aws dynamodb update-table --replica-updates`",
                    table.name, replica.region
                ));
            }
        }
    }
    warnings
}
