//! Metrics of routing and heartbeats.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_cluster" {
        pub forwarded: Counter as "commands_forwarded" => "Commands forwarded to another node",
        pub retries: Counter as "commands_retried" => "Command retries (attempts after the first)",
        pub nodes_alive: Gauge => "Nodes that responded to a recent heartbeat, plus this node",
        pub impaired: Family<[(&'static str, &'static str); 1], Gauge> =>
            "1 while this node's disk is stalled or nearly full, or its clock is wrong",
    }
}
