//! Metrics of the metadata snapshots and of the archive's copy.

use crate::state::ClusterBackup;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{
        MetricType,
        counter::Counter,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use stator_cluster::Node;
use std::{
    fmt,
    sync::{Arc, Weak, atomic::AtomicU64},
};

stator_environment::metrics! {
    #[derive(Clone)]
    pub(crate) struct Metrics in "stator_archive" {
        pub metadata_snapshots: Counter => "Snapshots of the cluster's metadata that this node wrote to the archive",
        pub resolved_timestamp_seconds: Gauge<f64, AtomicU64> =>
            "Unix time up to which the archive has all changes of all tables; 0 unless this node leads the catalog",
        pub scan_failures: Counter =>
            "Scans of this node that failed to write schedules, users or objects to the archive",
        pub copied_bytes: Counter => "Bytes that this node wrote to the archive's copy",
        pub copy_failures: Counter => "Passes of this node that failed to update the archive's copy",
    }
}

pub(crate) fn register_copy_lag(node: &Arc<Node>, registry: &mut Registry) {
    registry.sub_registry_with_prefix("stator_archive").register_collector(Box::new(CopyLag(Arc::downgrade(node))));
}

/// Reads the catalog on each scrape, so that every node reports the lag even if no node is copying.
#[derive(Debug)]
struct CopyLag(Weak<Node>);

impl Collector for CopyLag {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let (catalog, now_ms) = (node.catalog(), node.environment().clock.wall_ms());
        let copy = catalog.section::<ClusterBackup>().copy.as_ref();
        let (lag_ms, interval_ms) = copy.map_or((0, 0), |copy| (copy.lag_ms(now_ms), copy.interval_ms));
        let help = "How far the archive's copy is behind the archive at most; 0 if there is no copy";
        let gauge = ConstGauge::new(lag_ms as f64 / 1_000.0);
        gauge.encode(encoder.encode_descriptor("copy_lag_seconds", help, None, MetricType::Gauge)?)?;
        let help = "The interval at which the archive is copied; 0 if there is no copy";
        let gauge = ConstGauge::new(interval_ms as f64 / 1_000.0);
        gauge.encode(encoder.encode_descriptor("copy_interval_seconds", help, None, MetricType::Gauge)?)
    }
}
