//! Metrics of schedules. `stator_messages_push_delay_seconds` has the delay of their timers.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_scheduler" {
        pub skipped_runs: Counter => "Runs of schedules that were skipped, as after an outage",
    }
}
