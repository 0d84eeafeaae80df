//! Metrics of shards. `stator-messaging` reports the size of each stream.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    #[derive(Clone)]
    pub(crate) struct Metrics in "stator_kinesis" {
        pub target_records: Counter => "Records that rules and schedules put into streams",
        pub expired_shards: Counter => "Closed shards that were removed at the end of their stream's retention",
    }
}
