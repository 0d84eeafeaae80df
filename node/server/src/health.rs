//! Whether the node is well, as balancers and Prometheus are told.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use stator_catalog::{Accelerated, Catalog, ProcessingResult, decommission::is_leaving};
use stator_cluster::{Impairment, NoMajority, Node};
use stator_consumers::function_name;
use stator_gateway::Ready;
use stator_proto::admin::{FailingFunction, failing_function::Reason};
use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Whether a balancer should send requests to a node that has started, or why not.
pub fn readiness(node: &Node) -> Result<(), String> {
    if !node.is_ready() {
        return Err("the node does not follow the catalog yet".to_owned());
    }
    let (catalog, alive) = (node.catalog(), node.alive());
    if is_leaving(&catalog, node.id()) {
        return Err("the node is leaving the cluster".to_owned());
    }
    let (heard, silent): (Vec<_>, Vec<_>) =
        Accelerated(&catalog).storing_nodes().partition(|other| alive.contains(&other.id));
    let is_full = |id| node.impairments.of(id).contains(&Impairment::DiskFull);
    // Where most disks are full, no other node does better, and deletes have to get in.
    let with_room = heard.iter().filter(|other| !is_full(other.id)).count();
    if is_full(node.id()) && Accelerated(&catalog).stores(node.id()) && 2 * with_room > heard.len() + silent.len() {
        return Err("the node's disk is nearly full".to_owned());
    }
    let Some(missing) = NoMajority::seen_by(node) else { return Ok(()) };
    // Where a large cluster has lost some partitions, all of its nodes lack them alike. If they all left the balancer, nobody would be
    // served the rest.
    let serves_the_rest = heard.len() > silent.len() && missing.groups.len() < catalog.partitions().count();
    if serves_the_rest { Ok(()) } else { Err(missing.to_string()) }
}

/// Functions that do not get through the records of their streams.
pub fn failing_functions(catalog: &Catalog) -> Vec<FailingFunction> {
    let failing = catalog.mappings().iter().filter(|mapping| mapping.runs()).filter_map(|mapping| {
        let function = function_name(&mapping.settings.function);
        let reason = match mapping.result {
            ProcessingResult::NoRecords | ProcessingResult::Ok => return None,
            _ if catalog.functions().get(function).is_none() => Reason::Deleted,
            ProcessingResult::Problem => Reason::CallFailed,
            ProcessingResult::Denied => Reason::Denied,
        };
        Some(FailingFunction {
            function: function.to_owned(),
            table: mapping.table_name.clone(),
            mapping: mapping.id.to_string(),
            reason: reason.into(),
        })
    });
    failing.collect()
}

/// Left on the file system of the data directory. It is for people: what cannot be read is shown as nothing.
pub fn free_bytes(data: &Path) -> u64 {
    rustix::fs::statvfs(data).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Metrics that are worked out when they are asked for.
pub struct HealthMetrics {
    pub node: Arc<Node>,
    pub ready: Ready,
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
            ("stator_node_ready", "Whether /readyz says so", u64::from((self.ready)().is_ok())),
            ("stator_node_disk_free_bytes", "Left on the file system of the data directory", free_bytes(&self.data)),
            ("stator_cluster_nodes", "Nodes that belong to the cluster", catalog.joined_nodes().count() as u64),
            (
                "stator_cluster_groups_without_majority",
                "Partitions, and the catalog, of whose voters this node hears no more than half",
                NoMajority::seen_by(&self.node).map_or(0, |missing| missing.groups.len() as u64),
            ),
        ] {
            ConstGauge::new(value as i64).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let help = "1 for each function whose latest call by an event source mapping failed";
        let mut family = encoder.encode_descriptor("stator_triggers_failing", help, None, MetricType::Gauge)?;
        let functions: BTreeSet<String> = failing_functions(&catalog).into_iter().map(|one| one.function).collect();
        for function in functions {
            ConstGauge::new(1_i64).encode(family.encode_family(&[("function", function)])?)?;
        }
        Ok(())
    }
}
