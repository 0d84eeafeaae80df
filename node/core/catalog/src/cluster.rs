//! The cluster's identity, its nodes, access keys and join tokens.

use crate::secret::Secret;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc};

/// The identity of a cluster, set when its first node first starts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// A random id. Nodes with different cluster ids never communicate.
    pub cluster_id: u128,
    /// The region name used in ARNs. Requests may be signed for any region name except that of a linked region.
    pub region: String,
    /// The twelve-digit account id used in ARNs.
    pub account_id: String,
    /// The cluster's certificate authority (CA): its certificate followed by its private key, in PEM.
    pub authority: Secret<Bytes>,
}

/// The information that a node reports about itself at each start.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeInfo {
    /// A random id generated when the data directory is created. It identifies the node across restarts.
    pub directory: u128,
    /// The number of starts with this data directory. If a start does not increase it, the directory was copied or
    /// restored from a backup.
    pub start_counter: u64,
    /// The `host:port` at which other nodes reach this node.
    pub peer_address: String,
    /// The `host:port` at which clients reach this node.
    pub client_address: String,
    /// The node's failure domain, used for replica placement. May be empty.
    pub zone: String,
    /// The node's software version, for display only.
    pub version: String,
    /// The newest format of stored and transmitted data that the node can read. The cluster writes only formats that
    /// all nodes can read.
    pub format: u32,
    /// How the node protects its data directory.
    pub encryption: crate::encryption::DiskEncryption,
    /// The node's setting of [`table_units_max`](crate::table_units_max), if it has one.
    pub table_units_max: Option<u64>,
}

/// Whether a node is a member of the cluster. The catalog does not track whether the node is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeState {
    /// The node is a member of the cluster.
    Joined,
    /// An operator removed the node. It can rejoin only with a new id.
    Removed,
}

/// The catalog's record of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The id that the catalog assigned when the node joined.
    pub id: NodeId,
    /// The information that the node reported at its last start.
    pub info: NodeInfo,
    /// Whether the node is still a member.
    pub state: NodeState,
    /// The time at which the node joined, in milliseconds since 1970.
    pub joined_ms: u64,
}

/// An access key with its secret. The secret is not hashed, because SigV4 verification needs it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessKey {
    /// The access key id, which clients send with each request.
    pub id: String,
    /// The secret access key, with which clients sign requests.
    pub secret: Secret<Arc<str>>,
    /// The key's creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether requests signed with this key are rejected.
    pub disabled: bool,
    /// A human-readable description of the key.
    pub description: String,
    /// Whether this is the root key, which is created when the cluster is bootstrapped.
    pub is_root: bool,
}

/// All access keys by id. Clones share them.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct AccessKeys(pub(crate) Arc<BTreeMap<String, AccessKey>>);

impl AccessKeys {
    /// Returns the access key with the given id.
    pub fn get(&self, id: &str) -> Option<&AccessKey> {
        self.0.get(id)
    }

    /// Returns all access keys, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &AccessKey> {
        self.0.values()
    }
}

/// The SHA-256 hash of a join token. The token itself is not stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct JoinTokenHash(pub [u8; 32]);

/// The metadata of a token that allows nodes to join the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinToken {
    /// The token's creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The token's expiry time, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The maximum number of nodes that may join with this token, or `None` for no limit.
    pub nodes_max: Option<u64>,
    /// The nodes that have joined with this token.
    pub nodes: Vec<NodeId>,
}

impl JoinToken {
    /// Returns whether a node may join with this token at `now_ms`. `known` is the node's id if it has joined before.
    /// Such a node may repeat its request, because the first reply may have been lost.
    pub fn admits(&self, known: Option<NodeId>, now_ms: u64) -> bool {
        let is_below_limit = self.nodes_max.is_none_or(|max| (self.nodes.len() as u64) < max);
        now_ms < self.expires_ms && (is_below_limit || known.is_some_and(|known| self.nodes.contains(&known)))
    }
}

/// Formats node ids for messages, such as "node 2" or "nodes 2, 3 and 4".
pub fn format_nodes<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = nodes.into_iter().map(NodeId::to_string).collect();
    match ids.as_slice() {
        [] => "no node".to_owned(),
        [one] => format!("node {one}"),
        [first @ .., last] => format!("nodes {} and {last}", first.join(", ")),
    }
}
