//! Metrics of the Raft groups of a node.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_consensus" {
        pub(crate) proposals: Counter => "Entries proposed by this node",
        pub(crate) proposals_refused: Counter => "Proposals that were rejected or whose outcome is unknown",
        pub(crate) commit_seconds: Histogram = Histogram::new(COMMIT_SECONDS) =>
            "Time from proposing an entry until it is applied on the leader, in seconds",
        pub(crate) leader_changes: Counter => "Leader changes observed by replicas on this node",
        pub(crate) appends: Counter => "Appends with log entries that this node's leaders have sent",
        pub(crate) append_batches: Counter => "Messages that carried the new entries of one or more groups to a peer",
        pub(crate) message_errors: Counter => "Raft messages that failed or timed out",
        pub(crate) snapshots_sent: Counter => "Snapshots sent completely",
        pub(crate) snapshots_received: Counter => "Snapshots installed",
        pub(crate) snapshot_sent_bytes: Counter => "Bytes of snapshot data sent",
        pub(crate) snapshot_received_bytes: Counter => "Bytes of snapshot data received",
        pub(crate) snapshots_without_space: Counter => "Incoming snapshots that failed because the disk was full",
        pub(crate) groups: Gauge => "Replicas open on this node",
        pub(crate) groups_led: Gauge => "Replicas on this node that are the leader of their Raft group",
        pub(crate) groups_quiescent: Gauge =>
            "Replicas on this node whose Raft group is quiescent (idle, without heartbeats)",
    }
}

/// Histogram buckets for commit latency in seconds, ranging from a fast local fsync to a client timeout.
const COMMIT_SECONDS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];
