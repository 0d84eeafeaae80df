//! Metrics of invocations and events. Those of running code are in the crate of the runner.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use stator_environment::Register;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct FunctionLabel {
    function: String,
}

pub(crate) struct Metrics {
    /// By the name of the function.
    throttles: Family<FunctionLabel, Counter>,
    loops: Family<FunctionLabel, Counter>,
    pub events_in_flight: Gauge,
    pub events_accepted: Counter,
    pub events_discarded: Counter,
    pub events_dropped: Counter,
    pub delivery_retries: Counter,
    pub delivery_failures: Counter,
    pub records_truncated: Counter,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_invocation");
        Metrics {
            throttles: registry.metric(
                "throttles",
                "Invocations refused for what is reserved for the function, or left for all others",
            ),
            loops: registry
                .metric("loops_stopped", "Invocations refused as so many functions in a row had led to them"),
            events_in_flight: registry.metric("events_in_flight", "Accepted events that this node works on"),
            events_accepted: registry.metric("events_accepted", "Events that were accepted"),
            events_discarded: registry
                .metric("events_discarded", "Accepted events that ended without a successful call"),
            events_dropped: registry
                .metric("events_dropped", "Accepted events that were given up without a destination to tell"),
            delivery_retries: registry
                .metric("delivery_retries", "Messages for destinations that have to be sent again"),
            delivery_failures: registry.metric("delivery_failures", "Messages for destinations that were given up"),
            records_truncated: registry
                .metric("records_truncated", "Invocation records that lack a payload because of its size"),
        }
    }

    pub fn looped(&self, function: &str) {
        self.loops.get_or_create(&FunctionLabel { function: function.to_owned() }).inc();
    }

    pub fn throttled(&self, function: &str) {
        self.throttles.get_or_create(&FunctionLabel { function: function.to_owned() }).inc();
    }

    /// Drops the series of a deleted function.
    pub fn forget(&self, function: &str) {
        let label = FunctionLabel { function: function.to_owned() };
        self.throttles.remove(&label);
        self.loops.remove(&label);
    }
}
