//! Backups and restores that have ended, and backups that are late.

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
    pub backups_made: Counter,
    pub restores_made: Counter,
    pub restores_failed: Counter,
}

impl Metrics {
    pub fn new(node: &Arc<Node>, registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_archive");
        registry.register_collector(Box::new(Lateness(Arc::downgrade(node))));
        Metrics {
            backups_made: registry
                .metric("backups_made", "Backups that became AVAILABLE while this node led the catalog"),
            restores_made: registry.metric("restores_made", "Restores that ended with all items"),
            restores_failed: registry.metric("restores_failed", "Restores that were given up"),
        }
    }
}

/// Read from the catalog when asked for, so that every node tells of a schedule that nobody works on.
#[derive(Debug)]
struct Lateness(Weak<Node>);

impl Collector for Lateness {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let (inventory, now_ms) = (node.catalog().archive.clone(), node.environment().clock.wall_ms());
        let help = "For how long a whole backup of the table's schedule has been missing; 0 if none is";
        let mut family = encoder.encode_descriptor("backup_late_seconds", help, None, MetricType::Gauge)?;
        for table in inventory.schedules.keys() {
            let late = ConstGauge::new(inventory.late_ms(table, now_ms) as f64 / 1_000.0);
            late.encode(family.encode_family(&[("table", table.as_str())])?)?;
        }
        let catalog = node.catalog();
        let skewed = catalog.archive_clocks.skews.values().filter(|skews| skews.iter().any(|skew| skew.is_open));
        let help = "Tables whose timestamps are ahead of the clock, so that recent times cannot be restored";
        let gauge = ConstGauge::new(skewed.count() as i64);
        gauge.encode(encoder.encode_descriptor("skewed_tables", help, None, MetricType::Gauge)?)
    }
}
