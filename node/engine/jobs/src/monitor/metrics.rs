//! Metrics of unfinished background work. Each metric has exactly one series per kind of work.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Registry,
};
use stator_cluster::{
    Node,
    progress::{WorkKind, WorkState},
};
use std::{
    fmt,
    sync::{Arc, Weak},
};

pub(super) fn register(node: &Arc<Node>, registry: &mut Registry) {
    let registry = registry.sub_registry_with_prefix("stator_work");
    registry.register_collector(Box::new(WorkMetrics(Arc::downgrade(node))));
}

#[derive(Debug)]
struct WorkMetrics(Weak<Node>);

impl Collector for WorkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let reports = node.progress.reports();
        let help = "Age of the oldest unfinished background work on this node that is not paused; 0 if there is none";
        let mut family = encoder.encode_descriptor("oldest_age_seconds", help, None, MetricType::Gauge)?;
        for kind in WorkKind::ALL {
            let active = reports.iter().filter(|report| report.kind == kind && report.state != WorkState::Paused);
            let age = active.map(|report| report.age).max().unwrap_or_default();
            let labels = [("kind", kind.name())];
            ConstGauge::new(age.as_secs_f64()).encode(family.encode_family(&labels)?)?;
        }
        let help = "Time without progress of the work that has been stalled longest on this node; 0 if none is stalled";
        let mut family = encoder.encode_descriptor("stalled_seconds", help, None, MetricType::Gauge)?;
        for kind in WorkKind::ALL {
            let stalled = reports.iter().filter(|report| report.kind == kind && report.state == WorkState::Stalled);
            let longest = stalled.max_by_key(|report| report.idle);
            let (work, seconds) = longest.map_or(("", 0.0), |report| (report.name.as_str(), report.idle.as_secs_f64()));
            let labels = [("kind", kind.name()), ("work", work)];
            ConstGauge::new(seconds).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
