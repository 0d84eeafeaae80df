//! Metrics of anti-entropy passes. They are read from the catalog, so all nodes of a region report the same values.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use stator_catalog::anti_entropy::TablePasses;
use stator_cluster::Node;
use std::{
    fmt,
    sync::{Arc, Weak},
};

/// A per-table gauge: its name, its help text, and a function that computes its value at a time in milliseconds
/// since 1970.
type TableGauge = (&'static str, &'static str, fn(&TablePasses, u64) -> f64);

const GAUGES: [TableGauge; 4] = [
    ("undecided_items", "Items that differ between regions and need an operator's decision", |passes, _| {
        passes.undecided_count() as f64
    }),
    ("repaired_items", "Items that the last complete pass repaired", |passes, _| {
        passes.finished.as_ref().map_or(0.0, |pass| pass.counts.repaired as f64)
    }),
    ("stalled_seconds", "Time since the running pass last made progress; 0 if no pass is running", |passes, now_ms| {
        passes.stalled_ms(now_ms) as f64 / 1_000.0
    }),
    ("verified_timestamp_seconds", "The watermark of the last complete pass; 0 if there was none", |passes, _| {
        passes.finished.as_ref().and_then(|pass| pass.watermark_ms).unwrap_or(0) as f64 / 1_000.0
    }),
];

pub(super) fn register(node: &Arc<Node>, registry: &mut Registry) {
    let registry = registry.sub_registry_with_prefix("stator_anti_entropy");
    registry.register_collector(Box::new(Results(Arc::downgrade(node))));
}

#[derive(Debug)]
struct Results(Weak<Node>);

impl Collector for Results {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let (catalog, now_ms) = (node.catalog(), node.environment().clock.wall_ms());
        let help = "Items that this region's passes found to differ between regions, counted once per pass";
        let total = encoder.encode_descriptor("differences", help, None, MetricType::Counter)?;
        ConstCounter::new(catalog.anti_entropy.differences_total).encode(total)?;
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (table, passes) in &catalog.anti_entropy.tables {
                let Some(table) = catalog.table_by_id(*table) else { continue };
                let labels = [("table", table.name.as_str())];
                ConstGauge::new(value(passes, now_ms)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
