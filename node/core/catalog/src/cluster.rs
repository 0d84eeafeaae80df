//! The cluster's identity, its nodes, access keys and join tokens.

use crate::secret::Secret;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc};

/// Fixed at the first start of the first node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Random; nodes of different clusters never talk.
    pub cluster_id: u128,
    /// Stands in ARNs. A request may be signed for any region.
    pub region: String,
    /// Twelve digits; stands in ARNs.
    pub account_id: String,
    /// The cluster's certificate authority: its certificate, then its key, in PEM.
    pub authority: Secret<Bytes>,
}

/// What a node reports about itself at each start.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Random, made with the data directory: the same directory is the same node.
    pub directory: u128,
    /// Number of starts with this data directory. If a start does not raise it, the directory is a copy or was restored from a backup.
    pub start_counter: u64,
    /// `host:port` for other nodes.
    pub peer_address: String,
    /// `host:port` for clients.
    pub client_address: String,
    /// Failure domain, for placement; may be empty.
    pub zone: String,
    /// Version of the program, for people.
    pub version: String,
    /// Newest format of stored and sent data that the node can read. The cluster writes no format that some node cannot read.
    pub format: u32,
}

/// Whether a node belongs to the cluster. The catalog does not know whether it is up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeState {
    Joined,
    /// Removed by an operator. It can join again only under another id.
    Removed,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeDescription {
    pub id: NodeId,
    pub info: NodeInfo,
    pub state: NodeState,
    /// Milliseconds since 1970.
    pub joined_ms: u64,
}

/// An access key with its secret, which is not hashed, as SigV4 needs it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessKey {
    pub id: String,
    pub secret: Secret<Arc<str>>,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    pub disabled: bool,
    /// For people.
    pub description: String,
    /// Made by the cluster's first start.
    pub is_root: bool,
}

/// All access keys by id.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct AccessKeys(pub(crate) BTreeMap<String, AccessKey>);

impl AccessKeys {
    pub fn get(&self, id: &str) -> Option<&AccessKey> {
        self.0.get(id)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &AccessKey> {
        self.0.values()
    }

    /// The ids of those keys that are known here with another secret.
    pub fn contradicted(&self, keys: &[AccessKey]) -> Vec<String> {
        let differs = |key: &&AccessKey| self.get(&key.id).is_some_and(|known| known.secret != key.secret);
        keys.iter().filter(differs).map(|key| key.id.clone()).collect()
    }
}

/// SHA-256 of a join token. The token itself is not stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct JoinTokenHash(pub [u8; 32]);

/// Lets nodes join the cluster. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinToken {
    pub created_ms: u64,
    pub expires_ms: u64,
    /// How many nodes may join with it; `None`: any number.
    pub nodes_max: Option<u64>,
    /// The nodes that have joined with it.
    pub nodes: Vec<NodeId>,
}

impl JoinToken {
    /// Whether a node may join with it now. `known` is the node's id if it joined before; it may ask again, as the reply may be lost.
    pub fn admits(&self, known: Option<NodeId>, now_ms: u64) -> bool {
        let has_room = self.nodes_max.is_none_or(|max| (self.nodes.len() as u64) < max);
        now_ms < self.expires_ms && (has_room || known.is_some_and(|known| self.nodes.contains(&known)))
    }
}

/// For people: "node 2", "nodes 2, 3 and 4".
pub fn name_nodes<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = nodes.into_iter().map(NodeId::to_string).collect();
    match ids.as_slice() {
        [] => "no node".to_owned(),
        [one] => format!("node {one}"),
        [first @ .., last] => format!("nodes {} and {last}", first.join(", ")),
    }
}
