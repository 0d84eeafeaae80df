//! The requests of a pass and their responses. Regions send them since cluster format 5.

use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_partition::regions::anti_entropy::{Digest, ReadDigest, ReadVersions, Repair, Repaired, StoredVersion};

/// A request about the global table `group`. It is refused unless the receiver agrees on the other fields.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Request {
    pub(super) group: u128,
    /// `GlobalTable::version`.
    pub(super) replicas_version: u64,
    /// `digest_scheme`.
    pub(super) scheme: u64,
    pub(super) question: Question,
}

/// The commands of partitions apply to the whole table here.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    RaiseFloor,
    Deliveries,
    Digest(ReadDigest),
    Versions(ReadVersions),
    Repair(Repair),
    /// The ids of undecided items that the operator has resolved.
    Forget(Vec<u64>),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The lowest floor of all partitions, in milliseconds since 1970.
    Floor(u64),
    /// For each partition, in token order.
    Deliveries(Vec<Delivery>),
    Digest(Digest),
    Versions(Vec<Option<StoredVersion>>),
    Repaired(Repaired),
    Done,
}

/// How far all other regions have the changes of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub(super) last_change: SequenceNumber,
    /// The lowest saved cursor. `None`: a copy is under way, or the partition does not know the current replicas yet.
    pub(super) delivered: Option<SequenceNumber>,
}
