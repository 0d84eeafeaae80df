//! Metrics of object events. The gateway counts the requests to the webhook, and `stator_messages_*` has the backlogs.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OutcomeLabel {
    pub outcome: &'static str,
}

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_object_events" {
        pub polls: Family<OutcomeLabel, Counter> => "Periodic listings of buckets, by outcome",
        pub refused_writes: Counter => "Changes of objects that got SlowDown, because their events had no room",
    }
}
