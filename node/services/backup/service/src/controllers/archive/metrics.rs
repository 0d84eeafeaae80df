//! Metrics for finished backups and restores, overdue backups and clock skew.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::Counter, gauge::ConstGauge},
    registry::Registry,
};
use stator_cluster::Node;
use stator_environment::Register;
use std::{
    fmt,
    sync::{Arc, Weak},
};

pub(super) struct Metrics {
    pub backups_completed: Counter,
    pub restores_completed: Counter,
    pub restores_failed: Counter,
}

impl Metrics {
    pub fn new(node: &Arc<Node>, registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_archive");
        registry.register_collector(Box::new(OverdueCollector(Arc::downgrade(node))));
        Metrics {
            backups_completed: registry
                .metric("backups_completed", "Backups that became AVAILABLE while this node was the catalog leader"),
            restores_completed: registry.metric("restores_completed", "Restores that completed successfully"),
            restores_failed: registry.metric("restores_failed", "Restores that failed"),
        }
    }
}

/// Reports overdue backups and clock skew. Reads the catalog on each scrape, so that every node reports an overdue
/// scheduled backup even if no node is working on it.
#[derive(Debug)]
struct OverdueCollector(Weak<Node>);

impl Collector for OverdueCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let (inventory, now_ms) = (node.catalog().archive.clone(), node.environment().clock.wall_ms());
        let help = "How long the table's scheduled backup has been overdue; 0 if it is not";
        let mut family = encoder.encode_descriptor("backup_overdue_seconds", help, None, MetricType::Gauge)?;
        for table in inventory.schedules.keys() {
            let late = ConstGauge::new(inventory.overdue_ms(table, now_ms) as f64 / 1_000.0);
            late.encode(family.encode_family(&[("table", table.as_str())])?)?;
        }
        let catalog = node.catalog();
        let skewed = catalog.archive_clocks.skews.values().filter(|skews| skews.iter().any(|skew| skew.is_open));
        let help = "Tables whose timestamps are ahead of the clock, so that recent times cannot be restored";
        let gauge = ConstGauge::new(skewed.count() as i64);
        gauge.encode(encoder.encode_descriptor("skewed_tables", help, None, MetricType::Gauge)?)
    }
}
