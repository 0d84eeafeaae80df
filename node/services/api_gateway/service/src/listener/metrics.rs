//! The metrics of the public server.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

stator_environment::metrics! {
    #[derive(Clone)]
    pub(crate) struct Metrics in "stator_web" {
        pub connections: Gauge => "Open connections of the public listener",
        pub dropped_connections: Family<[(&'static str, &'static str); 1], Counter>
            => "Connections that were closed because of a limit or a deadline",
        pub requests: Counter => "Requests to the public listener",
        pub rejected_requests: Counter => "Requests that the listener answered with 503 because of its limits",
        pub panics: Counter => "Requests whose handler panicked",
        pub body_bytes: Gauge => "Bytes of --web-memory in use",
    }
}
