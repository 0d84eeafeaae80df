//! The load reports that the catalog's leader fetches from each node. A report lists only the changes since the last.

use serde::{Deserialize, Serialize};
use stator_item::{KeyPart, KeyPosition, NodeId, PartitionId, Token};
use std::collections::BTreeMap;

/// The load that one write puts on each replica, relative to one read.
const REPLICATION_WEIGHT: f64 = 2.0;

/// A request for a node's [`LoadReport`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadRequest {
    /// The [`LoadReport::number`] of the last report that the sender received from this node.
    pub after: Option<u64>,
    /// Whether to measure sizes and load. Otherwise only changes of leadership are reported.
    pub measure: bool,
    /// The size without the change log above which a partition needs a [`PartitionLoad::size_cut`].
    pub split_bytes: u64,
}

/// A node's resources, and the partitions that it leads.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LoadReport {
    /// Identifies the report in the next request.
    pub number: u64,
    /// Whether the report lists only the changes since [`LoadRequest::after`]. Otherwise it is complete.
    pub is_delta: bool,
    /// The node's resources at the last measurement.
    pub resources: Resources,
    /// The led partitions that are new or have changed.
    pub led: Vec<(PartitionId, PartitionLoad)>,
    /// The partitions that the node has stopped leading.
    pub no_longer_led: Vec<PartitionId>,
}

/// A node's CPU and disk. A value is `None` if the node cannot measure it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Resources {
    /// The CPU available to the node, in thousandths of a core.
    pub millicores: Option<u32>,
    /// The share of that CPU which the node used since the last measurement.
    pub cpu_percent: Option<u8>,
    /// The file system of the data directory.
    pub disk: Option<DiskSpace>,
    /// The disk space that the stream records of all the node's replicas may take.
    pub stream_quota_bytes: Option<u64>,
}

/// The free and total space of a file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The space that the node can still use.
    pub free_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
    /// With less free space than this, the node refuses its clients' writes.
    pub reserve_bytes: u64,
}

/// A partition's size and load, as measured by its leader.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PartitionLoad {
    /// The size of everything that a replica stores: items, index entries, messages, tombstones and the change log.
    pub bytes: u64,
    /// The change log's part of `bytes`.
    pub log: LogLoad,
    /// The load between the last two measurements. `None` unless the node led the partition at both.
    pub rates: Option<Rates>,
    /// Whether the throughput limit of a single partition has throttled a request in that time.
    pub is_throttled: bool,
    /// The cut that halves the size. `None` if the partition is small, or if no cut divides it.
    pub size_cut: Option<KeyPosition>,
    /// The cut that halves the load, or that isolates the hot key. `None` if there is no such cut or too little load.
    pub load_cut: Option<KeyPosition>,
    /// The partition key that gets more than half of the requests.
    pub dominant_key: Option<DominantKey>,
    /// The clients' writes and strong reads since the last measurement, by the node that received them from the client.
    /// `None` if all zones are near.
    pub origins: Option<BTreeMap<NodeId, u64>>,
}

/// The disk space that a partition's change log takes, after compression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogLoad {
    /// All retained records, including those that only wait for an index, a region or the archive.
    pub bytes: u64,
    /// The records of streams.
    pub stream_bytes: u64,
    /// The bytes per second by which `stream_bytes` grew between the last two measurements.
    pub stream_growth: u64,
}

/// A partition key that gets more than half of its partition's requests.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DominantKey {
    /// The key's hash.
    pub token: Token,
    /// The key's attribute values. Empty if the requests do not name the key, as for writes to a global index.
    pub key: Vec<KeyPart>,
}

/// Reads and writes per second. A request counts once for each 4 KiB.
///
/// In *load units*, a read costs the leader 1. A write costs each replica 2, and the leader 1 more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rates {
    /// The reads that the leader served.
    pub reads: u64,
    /// The writes that the leader evaluated.
    pub writes: u64,
}

/// The average of a partition's [`Rates`].
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Load {
    pub reads: f64,
    pub writes: f64,
}

impl Load {
    /// Returns the load on each replica.
    pub fn of_replica(self) -> f64 {
        REPLICATION_WEIGHT * self.writes
    }

    /// Returns the load that moves with the leadership.
    pub fn of_leadership(self) -> f64 {
        self.reads + self.writes
    }

    /// Returns the whole load on the leader.
    pub fn of_leader(self) -> f64 {
        self.of_replica() + self.of_leadership()
    }

    pub fn is_mostly_writes(self) -> bool {
        self.of_leader() > 2.0 * self.reads
    }

    pub fn is_idle(self) -> bool {
        self.of_leadership() < 1.0
    }
}
