//! Metrics of the streams between nodes, per traffic class (lane).

use crate::lane::Lane;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_environment::Register;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct LaneLabel {
    lane: &'static str,
}

/// The metrics of one traffic class (lane). Clones share the same values.
#[derive(Clone)]
pub(crate) struct LaneMetrics {
    pub sent_bytes: Counter,
    pub received_bytes: Counter,
    pub sent_frames: Counter,
    pub received_frames: Counter,
    pub sent_batches: Counter,
    pub calls: Gauge,
    pub call_seconds: Histogram,
    pub timeouts: Counter,
    pub overloads: Counter,
    pub connects: Counter,
    pub disconnects: Counter,
}

/// The metrics of all traffic classes (lanes) between nodes.
pub(crate) struct Metrics {
    lanes: [LaneMetrics; Lane::ALL.len()],
    /// Counts links that were refused because the peer failed the identity checks.
    pub refused_peers: Counter,
    pub refused_region_calls: Counter,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_transport");
        let mut counters = |name: &str, help: &str| {
            let family: Family<LaneLabel, Counter> = registry.metric(name, help);
            Lane::ALL.map(|lane| family.get_or_create_owned(&LaneLabel { lane: lane.name() }))
        };
        let sent_bytes = counters("sent_bytes", "Bytes of message bodies sent to other nodes");
        let received_bytes = counters("received_bytes", "Bytes of message bodies received from other nodes");
        let sent_frames = counters("sent_frames", "Requests and responses sent to other nodes");
        let received_frames = counters("received_frames", "Requests and responses received from other nodes");
        let sent_batches = counters("sent_batches", "Batches of frames sent to other nodes");
        let timeouts = counters("call_timeouts", "Calls that got no response before their deadline");
        let overloads =
            counters("call_overloads", "Calls that were not sent because too many calls or bytes were pending");
        let connects = counters("connects", "Links that were opened to other nodes");
        let disconnects = counters("disconnects", "Links to other nodes that closed or could not be opened");
        let calls: Family<LaneLabel, Gauge> = registry.metric("calls", "Calls currently awaiting a response");
        let call_seconds = registry.metric_of(
            "call_seconds",
            "Time from starting a call to receiving its response, in seconds",
            Family::<LaneLabel, Histogram>::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.000_05, 2.0, 18))
            }),
        );
        let refused_peers =
            registry.metric("refused_peers", "Links refused because the peer failed the identity checks");
        let refused_region_calls = registry
            .metric("refused_region_calls", "Calls refused because they may come from a copy of a linked region");

        let lanes = Lane::ALL.map(|lane| {
            let label = LaneLabel { lane: lane.name() };
            let of = |counters: &[Counter; Lane::ALL.len()]| counters[lane.index()].clone();
            LaneMetrics {
                sent_bytes: of(&sent_bytes),
                received_bytes: of(&received_bytes),
                sent_frames: of(&sent_frames),
                received_frames: of(&received_frames),
                sent_batches: of(&sent_batches),
                calls: calls.get_or_create_owned(&label),
                call_seconds: call_seconds.get_or_create_owned(&label),
                timeouts: of(&timeouts),
                overloads: of(&overloads),
                connects: of(&connects),
                disconnects: of(&disconnects),
            }
        });
        Metrics { lanes, refused_peers, refused_region_calls }
    }

    pub fn lane(&self, lane: Lane) -> &LaneMetrics {
        &self.lanes[lane.index()]
    }
}
