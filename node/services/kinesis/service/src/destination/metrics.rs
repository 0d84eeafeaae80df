//! Metrics of destinations. `stator-jobs` reports their lag, as the consumer `kinesis`.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_kinesis" {
        pub table_records: Counter => "Changes of tables that were stored in streams",
        pub truncated_table_records: Counter => "Changes of tables whose records were too large for their images",
    }
}
