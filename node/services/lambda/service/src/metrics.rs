//! Metrics for invocations and asynchronous events. The runner's crate has the metrics for code execution.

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
    /// Throttled invocations, by function name.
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
                "Invocations throttled by the function's reserved concurrency or by the shared unreserved concurrency",
            ),
            loops: registry.metric(
                "loops_stopped",
                "Invocations rejected as recursive loops, because the chain of function calls was too long",
            ),
            events_in_flight: registry.metric("events_in_flight", "Asynchronous events that this node is processing"),
            events_accepted: registry.metric("events_accepted", "Asynchronous events accepted"),
            events_discarded: registry
                .metric("events_discarded", "Asynchronous events discarded without a successful invocation"),
            events_dropped: registry
                .metric("events_dropped", "Asynchronous events discarded without a destination to notify"),
            delivery_retries: registry
                .metric("delivery_retries", "Deliveries to function destinations that failed and will be retried"),
            delivery_failures: registry
                .metric("delivery_failures", "Deliveries to function destinations that failed permanently"),
            records_truncated: registry
                .metric("records_truncated", "Invocation records from which an oversized payload was omitted"),
        }
    }

    pub fn record_loop(&self, function: &str) {
        self.loops.get_or_create(&FunctionLabel { function: function.to_owned() }).inc();
    }

    pub fn record_throttle(&self, function: &str) {
        self.throttles.get_or_create(&FunctionLabel { function: function.to_owned() }).inc();
    }

    /// Removes the metric series of a deleted function.
    pub fn forget(&self, function: &str) {
        let label = FunctionLabel { function: function.to_owned() };
        self.throttles.remove(&label);
        self.loops.remove(&label);
    }
}
