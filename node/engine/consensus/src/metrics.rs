//! Metrics of the Raft groups of a node.

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};
use stator_environment::Register;

pub(crate) struct Metrics {
    pub(crate) proposals: Counter,
    pub(crate) proposals_refused: Counter,
    pub(crate) commit_seconds: Histogram,
    pub(crate) leader_changes: Counter,
    pub(crate) message_errors: Counter,
    pub(crate) snapshots_sent: Counter,
    pub(crate) snapshots_received: Counter,
    pub(crate) snapshot_sent_bytes: Counter,
    pub(crate) groups: Gauge,
    pub(crate) groups_led: Gauge,
    pub(crate) groups_quiescent: Gauge,
    pub(crate) groups_unloaded: Gauge,
}

/// Histogram buckets for commit latency in seconds, ranging from a fast local fsync to a client timeout.
const COMMIT_SECONDS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_consensus");
        Metrics {
            proposals: registry.metric("proposals", "Entries proposed by this node"),
            proposals_refused: registry
                .metric("proposals_refused", "Proposals that were rejected or whose outcome is unknown"),
            commit_seconds: registry.metric_of(
                "commit_seconds",
                "Time from proposing an entry until it is applied on the leader, in seconds",
                Histogram::new(COMMIT_SECONDS),
            ),
            leader_changes: registry.metric("leader_changes", "Leader changes observed by replicas on this node"),
            message_errors: registry.metric("message_errors", "Raft messages that failed or timed out"),
            snapshots_sent: registry.metric("snapshots_sent", "Snapshots sent completely"),
            snapshots_received: registry.metric("snapshots_received", "Snapshots installed"),
            snapshot_sent_bytes: registry.metric("snapshot_sent_bytes", "Bytes of snapshot data sent"),
            groups: registry.metric("groups", "Replicas open on this node"),
            groups_led: registry.metric("groups_led", "Replicas on this node that are the leader of their Raft group"),
            groups_quiescent: registry.metric(
                "groups_quiescent",
                "Replicas on this node whose Raft group is quiescent (idle, without heartbeats)",
            ),
            groups_unloaded: registry.metric(
                "groups_unloaded",
                "Quiescent replicas on this node whose Raft instance is unloaded to save memory",
            ),
        }
    }
}
