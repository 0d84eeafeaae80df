//! The link handshake: the hello message that each side sends first, and its validation.
//!
//! A link is established only between two nodes of the same cluster, and only if each is the node that the other
//! expects. The `processes` module decides which process may act as a node.

use crate::{authority::node_name, lane::Lane, regions::Region, security::has_name};
use rustls_pki_types::CertificateDer;
use stator_item::NodeId;
use stator_proto::link::{Hello, Incarnation};
use std::{net::IpAddr, sync::Arc};
use tokio_util::sync::CancellationToken;

/// The traffic class (lane) number that marks a hello message as a discovery probe and not the start of a node-to-node
/// stream.
pub(crate) const PROBE_LANE: u32 = 0;
/// The version of the frame format that this release writes and reads.
const FORMAT_VERSION: u32 = 1;

/// The identity of a node and of its current process.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster id: 1 to 40 lowercase letters, digits and hyphens, with no hyphen at the start or end.
    pub cluster: String,
    pub node: NodeId,
    /// A durable counter that increases every time the node starts.
    pub start: u64,
    /// A random id of this process. It is stored durably, like `start`.
    pub process: u64,
    /// The most recent earlier processes that ran on this data directory, oldest first.
    pub history: Vec<Incarnation>,
    /// `host:port` at which other nodes reach this one; empty if it does not listen.
    pub address: String,
}

/// The reason why the link handshake with another node was rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("{0}")]
    Unauthenticated(&'static str),
    #[error("{0}")]
    Mismatch(String),
    #[error("node {node} has an outdated data directory: node {witness} has seen node {node} run with newer data")]
    Stale { node: NodeId, witness: NodeId },
    /// Another process is connected as the same node. This may be temporary, because that process may have died without
    /// closing its connections.
    #[error("another process is running as node {0}")]
    InUse(NodeId),
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
}

/// The identity of a connection's peer as established by TLS, before any message is read.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// A node that this node dialed. TLS has verified that its certificate has the expected name.
    Dialed,
    /// A client without a certificate, with its IP address.
    Unauthenticated(Option<IpAddr>),
    /// A node with a certificate signed by a CA of this cluster. The `CancellationToken` is cancelled when that CA
    /// stops being trusted.
    ClusterNode(CertificateDer<'static>, CancellationToken),
    /// A node with a certificate signed by a CA of a linked region. The `CancellationToken` is cancelled when that CA
    /// stops being trusted.
    Region(Arc<Region>, CancellationToken),
}

/// This node's side of the link handshake. It builds outgoing hello messages and checks incoming ones.
pub(crate) struct LocalHandshake<'a> {
    pub identity: &'a Identity,
    pub generation: u64,
    /// Whether the cluster is a shared one, whose node ids are in no certificate.
    pub is_shared: bool,
}

impl LocalHandshake<'_> {
    /// Returns the hello message that opens a link to node `to`.
    pub fn hello(&self, to: NodeId, lane: Lane) -> Hello {
        Hello { to_node_id: to.0, lane: lane as u32, ..self.probe() }
    }

    /// Returns the hello message for a node discovery probe, or for the response to one.
    pub fn probe(&self) -> Hello {
        Hello {
            format_version: FORMAT_VERSION,
            cluster_id: self.identity.cluster.clone(),
            node_id: self.identity.node.0,
            to_node_id: 0,
            start_counter: self.identity.start,
            process_id: self.identity.process,
            lane: PROBE_LANE,
            address: self.identity.address.clone(),
            generation: self.generation,
            history: self.identity.history.clone(),
        }
    }

    /// Checks that a hello matches the caller's certificate and is addressed to this node and cluster.
    pub fn check(&self, hello: &Hello, caller: &Caller) -> Result<(), HandshakeError> {
        let own = self.identity;
        let node = NodeId(hello.node_id);
        match caller {
            Caller::Dialed => {}
            Caller::ClusterNode(..) | Caller::Region(..) if self.is_shared => {}
            Caller::Unauthenticated(_) | Caller::Region(..) => {
                return Err(HandshakeError::Unauthenticated("the caller must present a certificate of this cluster"));
            }
            Caller::ClusterNode(certificate, _) if has_name(certificate, &node_name(&own.cluster, node)) => {}
            Caller::ClusterNode(..) => {
                return Err(HandshakeError::Unauthenticated("the certificate belongs to a different node"));
            }
        }
        if hello.format_version != FORMAT_VERSION {
            let theirs = hello.format_version;
            return Err(HandshakeError::Mismatch(format!("message format {theirs} is not supported by this release")));
        }
        if hello.cluster_id != own.cluster {
            return Err(HandshakeError::Mismatch(format!(
                "the receiver belongs to cluster {}, not to cluster {}",
                own.cluster, hello.cluster_id
            )));
        }
        if hello.to_node_id != own.node.0 && hello.lane != PROBE_LANE {
            return Err(HandshakeError::Mismatch(format!(
                "the receiver is node {}, not node {}",
                own.node, hello.to_node_id
            )));
        }
        if node == own.node && hello.lane == PROBE_LANE {
            return Err(HandshakeError::InUse(node));
        }
        if node == own.node {
            return Err(HandshakeError::Mismatch(format!("the sender and the receiver are both node {node}")));
        }
        Ok(())
    }
}
