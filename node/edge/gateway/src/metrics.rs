//! What an operator sees of the edge.

use crate::{
    dynamodb::DynamoDb,
    scaling::Scaling,
    service::{CompletedRequest, Service, UNKNOWN_OPERATION},
};
use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_api::Operation;
use stator_environment::Register;
use std::{borrow::Cow, collections::BTreeMap};

/// Labels by name.
type Labels<const N: usize> = [(&'static str, Cow<'static, str>); N];

/// A limit for all strangers together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StrangerLimit {
    Connections,
    Memory,
}

/// The metrics of connections.
#[derive(Clone)]
pub(crate) struct ConnectionMetrics {
    pub connections: Gauge,
    pub strangers: Gauge,
    dismissed: Family<Labels<1>, Counter>,
}

impl ConnectionMetrics {
    /// Counts a stranger that was closed because of that limit.
    pub fn dismissed(&self, limit: StrangerLimit) {
        let lack = match limit {
            StrangerLimit::Connections => "connections",
            StrangerLimit::Memory => "memory",
        };
        self.dismissed.get_or_create(&[("lack", lack.into())]).inc();
    }
}

/// The metrics of the edge.
pub(crate) struct Metrics {
    requests: Family<Labels<1>, Counter>,
    seconds: Family<Labels<1>, Histogram, fn() -> Histogram>,
    /// `requests` and `seconds` of each operation of DynamoDB, so that they are not looked up for each request.
    of_operations: BTreeMap<&'static str, (Counter, Histogram)>,
    errors: Family<Labels<2>, Counter>,
    pub connections: ConnectionMetrics,
    pub accepted_connections: Counter,
    pub requests_in_flight: Gauge,
    pub waiters: Gauge,
    pub shed_requests: Counter,
    pub requests_over_budget: Counter,
    pub reply_bytes: Gauge,
    pub slow_readers: Counter,
    pub panics: Counter,
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_gateway");
        let requests: Family<Labels<1>, Counter> = registry.metric("requests", "Requests that were answered");
        let new: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_1, 2.0, 18));
        let seconds: Family<Labels<1>, Histogram, _> = registry.metric_of(
            "request_seconds",
            "From the last byte of a request to the reply, ready to be sent",
            Family::new_with_constructor(new),
        );
        let names = Operation::ALL.iter().map(|operation| operation.name()).chain([UNKNOWN_OPERATION]);
        let of_operations = names.map(|name| {
            let label = [("operation", name.into())];
            (name, (requests.get_or_create_owned(&label), seconds.get_or_create_owned(&label)))
        });
        Metrics {
            of_operations: of_operations.collect(),
            requests,
            seconds,
            errors: registry.metric("errors", "Requests answered with an error, by its type"),
            connections: ConnectionMetrics {
                connections: registry
                    .metric("connections", "Open connections that have sent a request of a known sender"),
                strangers: registry.metric("strangers", "Open connections that have not yet done so"),
                dismissed: registry
                    .metric("dismissed_strangers", "Strangers that had to go, by what they had too much of together"),
            },
            accepted_connections: registry.metric("accepted_connections", "Connections that clients opened"),
            requests_in_flight: registry.metric("requests_in_flight", "Requests that are being worked on"),
            waiters: registry.metric("stream_waiters", "Requests that wait for records of streams"),
            shed_requests: registry.metric("shed_requests", "Requests throttled because too much was under way"),
            requests_over_budget: registry
                .metric("requests_over_budget", "Requests that ran one at a time for lack of memory"),
            reply_bytes: registry.metric("reply_bytes", "Memory reserved for replies that are being built or sent"),
            slow_readers: registry.metric("slow_readers", "Connections closed because a reply was not read"),
            panics: registry.metric("panics", "Requests answered with 500 because of a mistake in the program"),
            received_bytes: registry.metric("received_bytes", "Request bodies received, as sent"),
            sent_bytes: registry.metric("sent_bytes", "Reply bodies, as sent"),
        }
    }

    /// Counts a request.
    pub fn completed(&self, request: &CompletedRequest<'_>) {
        self.sent_bytes.inc_by(request.sent_bytes as u64);
        // As IAM writes actions, as more than one service has a TagResource. DynamoDB's came first and have bare names.
        let operation = match request.service {
            DynamoDb::NAME | Scaling::NAME => request.operation.clone(),
            service => format!("{service}:{}", request.operation).into(),
        };
        let took = request.took.as_secs_f64();
        if let Some((requests, seconds)) = self.of_operations.get(&*operation) {
            requests.inc();
            seconds.observe(took);
        } else {
            let label = [("operation", operation.clone())];
            self.requests.get_or_create(&label).inc();
            self.seconds.get_or_create(&label).observe(took);
        }
        if let Some(error) = &request.error {
            self.errors.get_or_create(&[("operation", operation), ("error", error.clone())]).inc();
        }
    }
}
