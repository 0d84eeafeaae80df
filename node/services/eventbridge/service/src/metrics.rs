//! Metrics of rules. `stator_messages_*` has the backlog of each bus.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_events" {
        pub skipped_runs: Counter => "Runs of scheduled rules that were skipped, as after an outage",
    }
}
