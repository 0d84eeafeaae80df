//! Prometheus metrics of the Raft log.

use prometheus_client::{
    metrics::{
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

stator_environment::metrics! {
    /// The Raft log's metrics. Clones share the same underlying values.
    #[derive(Clone, Debug)]
    pub struct LogMetrics in "stator_storage" {
        pub sync_seconds: Histogram as "log_sync_seconds"
            = Histogram::new(exponential_buckets(0.000_05, 2.0, 18)) =>
            "Time taken to sync a batch of Raft log writes to disk, in seconds",
        pub(crate) batch_bytes: Histogram as "log_batch_bytes" = Histogram::new(exponential_buckets(64.0, 4.0, 10)) =>
            "Size of each batch of Raft log writes, in bytes",
        pub(crate) batch_entries: Histogram as "log_batch_entries" = Histogram::new(exponential_buckets(1.0, 4.0, 8)) =>
            "Number of entries in each batch of Raft log writes",
        pub(crate) segments: Gauge as "log_segments" => "Number of Raft log segment files",
        pub(crate) size_bytes: Gauge as "log_size_bytes" => "Size of the Raft log on disk, in bytes",
    }
}

/// Creates metrics that are not exported anywhere.
impl Default for LogMetrics {
    fn default() -> LogMetrics {
        LogMetrics::new(&mut Registry::default())
    }
}
