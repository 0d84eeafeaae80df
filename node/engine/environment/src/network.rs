//! Messages between the nodes of a cluster.

use crate::BoxFuture;
use bytes::Bytes;
use stator_item::NodeId;
use std::{sync::Arc, time::Duration};

/// The subsystem that a message is addressed to. The receiving node has one [`Handler`] per service. The discriminants
/// are part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Service {
    /// Votes and appends of Raft groups.
    Raft = 1,
    /// Commands forwarded to the node that hosts a partition's leader, or any of its replicas.
    Forward = 2,
    /// Catalog changes, catalog watches and node heartbeats.
    Catalog = 3,
    /// Snapshot chunks. This bulk traffic must not delay the other services.
    Snapshot = 4,
    /// Invalidations from partition leaders to the nodes that cache their items.
    Caches = 5,
    /// Requests for the cross-region write conflicts that a node has observed.
    Conflicts = 6,
    /// Items of an import, sent to the nodes that build its partitions.
    Imports = 7,
    /// Requests for the usage of tables and functions that a node has not stored yet.
    Usage = 8,
    /// Calls on a WebSocket connection, sent to the node that holds it.
    WebSockets = 9,
    /// Heartbeats of Raft groups. They must not wait behind large entries, or followers would replace a healthy leader.
    RaftHeartbeats = 10,
    /// Requests for the faults that a node has injected.
    Faults = 11,
    /// Requests to join a shared cluster, sent to the nodes that may be members already.
    SharedClusters = 12,
}

/// The reason why a call to another node got no response. The receiver may still have processed the message, unless the
/// error is `NotSent` or `Overloaded`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NetworkError {
    /// The node is unreachable. It is unknown whether the message arrived.
    #[error("node {0} is unreachable: {1}")]
    Unreachable(NodeId, String),
    /// There is no connection to the node, so the message was not sent.
    #[error("node {0} is unreachable: {1}")]
    NotSent(NodeId, String),
    /// No response arrived before the deadline.
    #[error("node {0} did not answer in time")]
    TimedOut(NodeId),
    /// The send queue to the node is full, so the message was not sent.
    #[error("the send queue to node {0} is full")]
    Overloaded(NodeId),
    /// The receiver has no handler for the service, or the handler returned an error.
    #[error("node {0} refused the message: {1}")]
    Refused(NodeId, String),
}

/// Handles the incoming messages of one [`Service`].
pub trait Handler: Send + Sync + 'static {
    /// Handles one message from node `from` and returns the response. The caller's deadline has already been checked
    /// when it starts.
    ///
    /// It runs as its own task, except that small [`Service::Forward`] messages that arrive together may share one. The
    /// handler of that service must therefore move long computations to another task.
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// A node's request-response transport to the other nodes of its cluster.
pub trait Network: Send + Sync + 'static {
    /// Sends `body` to node `to` and waits at most `deadline` for the response. A node may also call itself.
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>>;

    /// Registers the handler of a service. Until then, messages for that service are rejected.
    fn serve(&self, service: Service, handler: Arc<dyn Handler>);

    /// Sets the address on which a node listens, replacing any earlier one. Nodes without an address are unreachable.
    fn register_peer(&self, node: NodeId, address: &str);
}
