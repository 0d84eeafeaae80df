//! Node health as reported to load balancers and Prometheus.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use stator_catalog::{
    AcceleratorView, Catalog, PartitionDescription, decommission::is_leaving, loading::is_loading, resize::Resizes,
};
use stator_cluster::{Impairment, NoMajority, Node};
use stator_gateway::ReadinessCheck;
use stator_lambda_model::state::{EventSource, LambdaCatalog, ProcessingResult};
use stator_lambda_service::function_name;
use stator_proto::admin::{FailingFunction, failing_function::Reason};
use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Returns `Ok` if a load balancer should send requests to this started node, or else the reason why not.
pub fn readiness(node: &Node) -> Result<(), String> {
    if !node.is_ready() {
        return Err("the node has not caught up with the catalog yet".to_owned());
    }
    let (catalog, alive) = (node.catalog(), node.alive());
    if is_leaving(&catalog, node.id()) {
        return Err("the node is leaving the cluster".to_owned());
    }
    let (reachable, unreachable): (Vec<_>, Vec<_>) =
        AcceleratorView(&catalog).storage_nodes().partition(|other| alive.contains(&other.id));
    let is_full = |id| node.impairments.of(id).contains(&Impairment::DiskFull);
    // If the disks of most nodes are full, keep reporting this node as ready: other nodes are no better off, and
    // deletes must still be accepted.
    let with_free_space = reachable.iter().filter(|other| !is_full(other.id)).count();
    if is_full(node.id())
        && AcceleratorView(&catalog).is_storage_node(node.id())
        && 2 * with_free_space > reachable.len() + unreachable.len()
    {
        return Err("the node's disk is nearly full".to_owned());
    }
    let Some(missing) = without_majority(node) else { return Ok(()) };
    // If a large cluster loses some partitions, they are unavailable through every node. Stay ready in that case,
    // because otherwise all nodes would leave the load balancer and the remaining partitions would not be served.
    let serving = catalog.partitions().filter(|group| serves_clients(&catalog, group)).count();
    let serves_the_rest = reachable.len() > unreachable.len() && missing.groups.len() < serving;
    if serves_the_rest { Ok(()) } else { Err(missing.to_string()) }
}

/// Returns whether clients read and write items through this Raft group. A retired partition has no items, and the
/// partitions of a table that is being restored may have a single voter each.
fn serves_clients(catalog: &Catalog, group: &PartitionDescription) -> bool {
    let is_loading = catalog.owning_table(group.table).is_some_and(|table| is_loading(catalog, table.id));
    !is_loading && !Resizes(catalog).is_retired(group.id)
}

/// Returns the Raft groups that serve clients and have no majority.
fn without_majority(node: &Node) -> Option<NoMajority> {
    let catalog = node.catalog();
    NoMajority::of(node, |group| serves_clients(&catalog, group))
}

/// Returns the functions that are failing to process the records of their event source mappings. For the mapping of a
/// queue or a Kinesis stream, `table` is the source's ARN.
pub fn failing_functions(catalog: &Catalog) -> Vec<FailingFunction> {
    let failing = catalog.mappings().iter().filter(|mapping| mapping.runs()).filter_map(|mapping| {
        let (id, function, result) = (mapping.id, &mapping.settings.function, mapping.result);
        let source = match &mapping.source {
            EventSource::Table(source) => source.table_name.clone(),
            EventSource::Queue(source) => source.arn.clone(),
            EventSource::Kinesis(source) => source.find(catalog).map(|_| source.arn.clone())?,
        };
        let function = function_name(function);
        let reason = match result {
            ProcessingResult::NoRecords | ProcessingResult::Ok => return None,
            _ if catalog.functions().get(function).is_none() => Reason::Deleted,
            ProcessingResult::Problem => Reason::CallFailed,
            ProcessingResult::Denied => Reason::Denied,
        };
        Some(FailingFunction {
            function: function.to_owned(),
            table: source,
            mapping: id.to_string(),
            reason: reason.into(),
        })
    });
    failing.collect()
}

/// Returns the free bytes on the data directory's file system. The value is only for display, so errors yield 0.
pub fn free_bytes(data: &Path) -> u64 {
    rustix::fs::statvfs(data).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Health metrics that are computed on each scrape.
pub struct HealthMetrics {
    pub node: Arc<Node>,
    pub ready: ReadinessCheck,
    pub data: PathBuf,
}

impl fmt::Debug for HealthMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HealthMetrics").finish_non_exhaustive()
    }
}

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let catalog = self.node.catalog();
        for (name, help, value) in [
            (
                "stator_node_ready",
                "1 if /readyz reports the node as ready, otherwise 0",
                u64::from((self.ready)().is_ok()),
            ),
            ("stator_node_disk_free_bytes", "Free bytes on the data directory's file system", free_bytes(&self.data)),
            ("stator_cluster_nodes", "Number of nodes in the cluster", catalog.joined_nodes().count() as u64),
            (
                "stator_cluster_groups_without_majority",
                "Raft groups (partitions and the catalog) for which this node cannot reach a majority of voters",
                without_majority(&self.node).map_or(0, |missing| missing.groups.len() as u64),
            ),
        ] {
            ConstGauge::new(value as i64).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let help = "1 for each function whose latest invocation by an event source mapping failed";
        let mut family = encoder.encode_descriptor("stator_triggers_failing", help, None, MetricType::Gauge)?;
        let functions: BTreeSet<String> = failing_functions(&catalog).into_iter().map(|one| one.function).collect();
        for function in functions {
            ConstGauge::new(1_i64).encode(family.encode_family(&[("function", function)])?)?;
        }
        crate::balance::encode_metrics(&self.node, &mut encoder)
    }
}
