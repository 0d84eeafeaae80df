//! Who speaks: what each side of a link tells first, and whether to believe it.
//!
//! Guarantees: a link stands only between two nodes of one cluster, each the one that the other means. Which process
//! may speak for a node is decided in `processes.rs`.

use crate::{authority::node_name, lane::Lane, regions::Region, security::bears_name};
use rustls_pki_types::CertificateDer;
use stator_item::NodeId;
use stator_proto::link::{Hello, Incarnation};
use std::{net::IpAddr, sync::Arc};
use tokio_util::sync::CancellationToken;

/// The lane of a hello that is only a probe. Older releases refuse it without recording the sender.
pub(crate) const PROBE_LANE: u32 = 0;
/// The format of frames that this program writes and reads.
const FORMAT_VERSION: u32 = 1;

/// Who a node is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster's id: 1 to 40 of a-z, 0-9 and inner hyphens.
    pub cluster: String,
    pub node: NodeId,
    /// A durable counter of the node's starts: higher at each.
    pub start: u64,
    /// Random, different for each process, and durable like `start`.
    pub process: u64,
    /// The latest processes that ran on this data directory before, the oldest first.
    pub history: Vec<Incarnation>,
    /// `host:port` at which other nodes reach this one; empty if it does not listen.
    pub address: String,
}

/// Why a node is not spoken with.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Mistrust {
    #[error("{0}")]
    Stranger(&'static str),
    #[error("{0}")]
    Misdirected(String),
    #[error("node {node} has an outdated data directory: node {witness} has seen a later state of that node")]
    Stale { node: NodeId, witness: NodeId },
    /// Temporary: the other process may have died without closing its connections.
    #[error("another process is running as node {0}")]
    InUse(NodeId),
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
}

/// How the other side of a connection is known before it says anything.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// It was called, and TLS has verified the name that was demanded of it.
    Known,
    /// It has no certificate, and comes from this address.
    Stranger(Option<IpAddr>),
    /// It holds the key of this certificate, which an authority of the cluster signed. The token is cancelled when that is forgotten.
    Proven(CertificateDer<'static>, CancellationToken),
    /// The same for a certificate of a linked region.
    Region(Arc<Region>, CancellationToken),
}

/// This node's side of a link.
pub(crate) struct Introduction<'a> {
    pub identity: &'a Identity,
    pub generation: u64,
}

impl Introduction<'_> {
    /// What to tell `to` first.
    pub fn hello(&self, to: NodeId, lane: Lane) -> Hello {
        Hello { to_node_id: to.0, lane: lane as u32, ..self.probe() }
    }

    /// The hello of a probe, or of the answer to one.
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

    /// Whether a hello comes from where it says and means this node.
    pub fn check(&self, hello: &Hello, caller: &Caller) -> Result<(), Mistrust> {
        let own = self.identity;
        let node = NodeId(hello.node_id);
        match caller {
            Caller::Known => {}
            Caller::Stranger(_) | Caller::Region(..) => {
                return Err(Mistrust::Stranger("only a node with a certificate of the cluster is served"));
            }
            Caller::Proven(certificate, _) if bears_name(certificate, &node_name(&own.cluster, node)) => {}
            Caller::Proven(..) => return Err(Mistrust::Stranger("the certificate is that of another node")),
        }
        if hello.format_version != FORMAT_VERSION {
            let theirs = hello.format_version;
            return Err(Mistrust::Misdirected(format!("format {theirs} of messages is unknown here")));
        }
        if hello.cluster_id != own.cluster {
            return Err(Mistrust::Misdirected(format!("this is cluster {}, not {}", own.cluster, hello.cluster_id)));
        }
        if hello.to_node_id != own.node.0 && hello.lane != PROBE_LANE {
            return Err(Mistrust::Misdirected(format!("this is node {}, not {}", own.node, hello.to_node_id)));
        }
        if node == own.node && hello.lane == PROBE_LANE {
            return Err(Mistrust::InUse(node));
        }
        if node == own.node {
            return Err(Mistrust::Misdirected(format!("this is node {node} itself")));
        }
        Ok(())
    }
}
