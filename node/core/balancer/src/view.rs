//! The state of the cluster that the rules read, besides the catalog.

use crate::{
    origins::Origins,
    report::{DominantKey, Load, LogLoad, Resources},
};
use stator_item::{KeyPosition, NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The live state of the cluster as observed by the catalog's leader. Times are on its monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterView {
    pub now: Duration,
    /// The nodes that are currently responsive.
    pub alive: BTreeSet<NodeId>,
    /// Nodes whose replicas are replaced without an operator removing them.
    pub presumed_lost: BTreeSet<NodeId>,
    /// Live nodes that balancing skips, because they are impaired or did not send a load report.
    pub impaired: BTreeSet<NodeId>,
    pub resources: BTreeMap<NodeId, Resources>,
    /// The known leaders of partitions.
    pub leaders: BTreeMap<PartitionId, NodeId>,
    pub partitions: BTreeMap<PartitionId, PartitionStats>,
    /// For each pending membership change, the time since its snapshot transfers last made progress, or else since the
    /// catalog's leader first saw the change.
    pub stalled_for: BTreeMap<PartitionId, Duration>,
    /// Whether load counts: it has been measured for long enough, and some node is busy.
    pub is_busy: bool,
    /// Whether the last round of balancing found work. The band is then narrower, so that the nodes do not come to
    /// rest at its edge, where any noise would start another move.
    pub is_converging: bool,
}

/// The measurements and recent history of one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionStats {
    /// Everything that a replica stores, including `log`.
    pub bytes: u64,
    pub log: LogLoad,
    pub load: Load,
    /// The number of measurements in `load`, up to the length of the average.
    pub measurements: u32,
    pub origins: Origins,
    pub is_throttled: bool,
    pub size_cut: Option<KeyPosition>,
    pub load_cut: Option<KeyPosition>,
    pub dominant_key: Option<DominantKey>,
    pub hot_since: Option<Duration>,
    pub cold_since: Option<Duration>,
    /// The node to which the leader's replica is moving. It takes over the leadership once it is a voter.
    pub next_leader: Option<NodeId>,
    pub cooldown: Cooldown,
}

/// Keeps the balancer from undoing or repeating its recent moves of one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cooldown {
    /// The nodes that have recently received a replica, and the time until which each keeps it.
    pub replicas: Vec<(NodeId, Duration)>,
    /// The time until which the leader stays.
    pub leader: Duration,
    /// The time until which no replica is moved for balance, because the partition is about to merge.
    pub merge: Duration,
    /// The time until which the partition is only repaired, because the last attempt to change it failed.
    pub retry: Duration,
    /// The number of consecutive failed attempts.
    pub failures: u32,
}
