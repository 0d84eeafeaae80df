//! Prometheus metrics of the Raft log.

use prometheus_client::{
    metrics::{
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_environment::Register;

/// The Raft log's metrics. Clones share the same underlying values.
#[derive(Clone, Debug)]
pub struct LogMetrics {
    pub(crate) sync_seconds: Histogram,
    pub(crate) batch_bytes: Histogram,
    pub(crate) batch_entries: Histogram,
    pub(crate) segments: Gauge,
    pub(crate) size_bytes: Gauge,
}

/// Creates metrics that are not exported anywhere.
impl Default for LogMetrics {
    fn default() -> LogMetrics {
        LogMetrics::new(&mut Registry::default())
    }
}

impl LogMetrics {
    pub fn new(registry: &mut Registry) -> LogMetrics {
        let registry = registry.sub_registry_with_prefix("stator_storage");
        LogMetrics {
            sync_seconds: registry.metric_of(
                "log_sync_seconds",
                "Time taken to sync a batch of Raft log writes to disk, in seconds",
                Histogram::new(exponential_buckets(0.000_05, 2.0, 18)),
            ),
            batch_bytes: registry.metric_of(
                "log_batch_bytes",
                "Size of each batch of Raft log writes, in bytes",
                Histogram::new(exponential_buckets(64.0, 4.0, 10)),
            ),
            batch_entries: registry.metric_of(
                "log_batch_entries",
                "Number of entries in each batch of Raft log writes",
                Histogram::new(exponential_buckets(1.0, 4.0, 8)),
            ),
            segments: registry.metric("log_segments", "Number of Raft log segment files"),
            size_bytes: registry.metric("log_size_bytes", "Size of the Raft log on disk, in bytes"),
        }
    }
}
