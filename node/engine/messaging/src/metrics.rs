//! Metrics of durable messages. The series of an entity are on the node that leads its partition.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(crate) struct KindLabel {
    pub kind: &'static str,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct EntityLabels {
    pub kind: &'static str,
    pub name: String,
}

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_messages" {
        pub stored_bytes: Gauge => "Size of the messages in this node's replicas",
        pub quota_bytes: Gauge => "Size at which this node's replicas accept no more messages",
        pub largest_resource_bytes: Gauge =>
            "Size of the largest resource in this node's replicas, once a quarter of the quota is in use",
        pub pushed: Family<KindLabel, Counter> => "Attempts to push a delivery or to fire a timer",
        pub push_delay: Family<KindLabel, Histogram, fn() -> Histogram> as "push_delay_seconds" =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.003_125, 2.0, 14))) =>
            "Time from the due time of a pushed delivery or timer until the start of its attempt",
        pub ready: Family<EntityLabels, Gauge> => "Deliveries that wait for a receiver",
        pub in_flight: Family<EntityLabels, Gauge> => "Deliveries that a receiver holds, or that wait for a retry",
        pub delayed: Family<EntityLabels, Gauge> => "Deliveries that are not due yet",
        pub entity_bytes: Family<EntityLabels, Gauge> => "Size of the messages of a queue, topic or other resource",
        pub oldest_age: Family<EntityLabels, Gauge> as "oldest_age_seconds" => "Age of the oldest delivery",
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(crate) struct DeliveryLabels {
    pub kind: &'static str,
    pub outcome: &'static str,
}

stator_environment::metrics! {
    pub(crate) struct DeliveryMetrics in "stator_messages" {
        pub deliveries: Family<DeliveryLabels, Counter> =>
            "Attempts to deliver a message to a target: delivered, retried, dead_lettered or discarded",
    }
}
