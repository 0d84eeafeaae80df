//! Metrics of routing and heartbeats.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use stator_environment::Register;

pub(crate) struct Metrics {
    pub forwarded: Counter,
    pub retries: Counter,
    pub nodes_alive: Gauge,
    pub impaired: Family<[(&'static str, &'static str); 1], Gauge>,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_cluster");
        Metrics {
            forwarded: registry.metric("commands_forwarded", "Commands forwarded to another node"),
            retries: registry.metric("commands_retried", "Command retries (attempts after the first)"),
            nodes_alive: registry.metric("nodes_alive", "Nodes that responded to a recent heartbeat, plus this node"),
            impaired: registry
                .metric("impaired", "1 while this node's disk is stalled or nearly full, or its clock is wrong"),
        }
    }
}
