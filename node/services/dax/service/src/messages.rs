//! Messages between a caching node and a node that leads the partitions it watches.

use serde::{Deserialize, Serialize};
use stator_commands::EntryNumber;
use stator_format::first_version;
use stator_item::{NodeId, PartitionId};
use stator_replica::{Invalidation, WaitPolicy};
use std::collections::BTreeSet;

/// A long poll for invalidations. The response is sent when there are invalidations, or after a timeout.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchRequest {
    /// The session id. The sender picks a new one whenever it restarts its watches.
    pub session: u128,
    /// Whether the session may be new to the receiver, which then creates it.
    pub is_first: bool,
    /// The sequence number of the last invalidation that the sender has applied.
    pub confirmed: u64,
    /// Partitions that the sender wants to start watching.
    pub start: Vec<(PartitionId, WaitPolicy)>,
    /// Partitions that the sender no longer watches or caches.
    pub end: Vec<PartitionId>,
}

/// The response to a watch request. Contains `None` if the receiver no longer knows the session.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchResponse(pub Option<WatchUpdate>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchUpdate {
    /// The result of each request to start a cache watch. The requested wait policy is echoed, because the caching node
    /// may want a different one by now.
    pub started: Vec<(PartitionId, WaitPolicy, WatchStart)>,
    /// All unconfirmed invalidations, in order.
    pub invalidations: Vec<Invalidation>,
    /// The sequence number of the last invalidation. Sequence numbers are consecutive.
    pub last: u64,
    /// Partitions for which the caching node is granted a cache lease.
    pub leased: BTreeSet<PartitionId>,
    /// Partitions that are still watched for invalidations but get no cache lease this time. A watch that is listed
    /// neither here nor in `leased` has ended. Ended watches are implied rather than listed, so that a lost response
    /// cannot hide them.
    pub waiting: BTreeSet<PartitionId>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum WatchStart {
    /// The cache watch has started. Items read at this log entry or later may be cached.
    From(EntryNumber),
    /// The node does not lead the partition. Contains the leader's node, if known.
    NotLeader(Option<NodeId>),
}

first_version!(1, WatchRequest => "cache watch request", WatchResponse => "cache watch response");
