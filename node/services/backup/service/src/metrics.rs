//! Metrics of this node's reads from and writes to the archive.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    #[derive(Clone, Default)]
    pub(crate) struct Metrics in "stator_archive" {
        pub written_bytes: Counter => "Bytes of base snapshots and log segments that this node wrote to the archive",
        pub read_bytes: Counter => "Bytes of base snapshots and log segments that this node read from the archive",
        pub sorted_bytes: Counter => "Bytes that this node wrote to temporary files to sort archived changes",
        pub failures: Counter => "Archive operations of this node that failed or were rejected",
    }
}
