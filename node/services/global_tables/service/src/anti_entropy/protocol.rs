//! The requests and responses of an anti-entropy pass. Regions exchange them from cluster format 5 on.

use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_commands::regions::anti_entropy::{Digest, ReadDigest, ReadVersions, Repair, RepairReply, StoredVersion};

/// An anti-entropy request for the global table `group`. The receiver refuses it unless its own replica set version and
/// digest scheme are the same.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Request {
    pub(super) group: u128,
    /// The version of the table's replica set at the sender, from `GlobalTable::version`.
    pub(super) replicas_version: u64,
    /// Identifies how the sender computes tokens and digests. See `digest_scheme`.
    pub(super) scheme: u64,
    pub(super) operation: Operation,
}

/// An anti-entropy operation. Variants that wrap a partition command apply it to the whole table.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Operation {
    RaiseFloor,
    Deliveries,
    Digest(ReadDigest),
    Versions(ReadVersions),
    Repair(Repair),
    /// Removes these ids from the list of differing items that await the operator's decision, because the operator has
    /// resolved them.
    Forget(Vec<u64>),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The lowest version floor of all partitions, in milliseconds since 1970. Future writes get versions at or above
    /// the floor.
    Floor(u64),
    /// The replication progress of each partition, in token order.
    Deliveries(Vec<Delivery>),
    Digest(Digest),
    Versions(Vec<Option<StoredVersion>>),
    Repaired(RepairReply),
    Done,
}

/// The progress of replicating one partition's changes to all other regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub(super) last_change: SequenceNumber,
    /// The lowest saved replication cursor. `None` while a full copy is in progress, or if the partition does not know
    /// the current replicas yet.
    pub(super) delivered: Option<SequenceNumber>,
}
