//! Metrics of routing, heartbeats and the copy of the catalog.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use std::sync::atomic::AtomicU64;

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_cluster" {
        pub forwarded: Counter as "commands_forwarded" => "Commands forwarded to another node",
        pub retries: Counter as "commands_retried" => "Command retries (attempts after the first)",
        pub catalog_changes_received: Counter => "Catalog changes that this node fetched from other nodes",
        pub catalog_snapshots_received: Counter => "Whole catalogs that this node fetched from other nodes",
        pub catalog_mismatches: Counter =>
            "Times that fetched changes did not lead to the sender's catalog, so that the whole catalog was fetched",
        pub nodes_alive: Gauge => "Nodes that responded to a recent heartbeat, plus this node",
        pub zone_distance_seconds: Gauge<f64, AtomicU64> =>
            "Round trip to the farthest storage node of another zone, or 0 if that is under 10 ms",
        pub impaired: Family<[(&'static str, &'static str); 1], Gauge> =>
            "1 while this node's disk is stalled, slow, damaged or nearly full, or its clock is wrong",
    }
}
