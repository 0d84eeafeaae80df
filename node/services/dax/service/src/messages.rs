//! Messages by which a node with a read cache subscribes to invalidations from partition leaders on another node.

use serde::{Deserialize, Serialize};
use stator_commands::EntryNumber;
use stator_format::first_version;
use stator_item::{NodeId, PartitionId};
use stator_replica::{Invalidation, WaitPolicy};
use std::collections::BTreeSet;

/// A long poll for invalidations. The response is sent when there are invalidations, or after a timeout.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchRequest {
    /// Identifies the sender's series of polls, or is `None` to start one. The receiver picks the id, so that a delayed
    /// poll cannot bring back a session that has expired.
    pub session: Option<u128>,
    /// Increases with each poll, from 1.
    pub number: u64,
    /// The sequence number of the last invalidation that the sender has applied.
    pub confirmed: u64,
    /// Partitions whose invalidations the sender wants to start receiving.
    pub start: Vec<(PartitionId, WaitPolicy)>,
    /// Partitions that the sender no longer caches and needs no invalidations for.
    pub end: Vec<PartitionId>,
}

/// The response to a poll for invalidations. Contains `None` if the polled node no longer knows the request's session
/// id.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchResponse(pub Option<WatchUpdate>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WatchUpdate {
    pub session: u128,
    /// The result of each request to subscribe to a partition's invalidations. The requested `WaitPolicy` is echoed,
    /// because the caching node may want a different one by now.
    pub started: Vec<(PartitionId, WaitPolicy, WatchStart)>,
    /// All invalidations that the caching node has not acknowledged yet, in order.
    pub invalidations: Vec<Invalidation>,
    /// The sequence number of the last invalidation. Sequence numbers are consecutive.
    pub last: u64,
    /// Partitions whose leader grants the caching node a lease, during which that node may serve reads from its cache.
    pub leased: BTreeSet<PartitionId>,
    /// Partitions for which the caching node stays subscribed to invalidations, but gets no lease in this response. If
    /// a partition is listed neither here nor in `leased`, its subscription has ended. The end is not reported
    /// explicitly, because the response with that report could be lost.
    pub waiting: BTreeSet<PartitionId>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum WatchStart {
    /// The invalidation subscription has started. Items read at this Raft log entry or later may be cached.
    From(EntryNumber),
    /// The node does not lead the partition. Contains the leader's node, if known.
    NotLeader(Option<NodeId>),
}

first_version!(1, WatchRequest => "cache watch request", WatchResponse => "cache watch response");
