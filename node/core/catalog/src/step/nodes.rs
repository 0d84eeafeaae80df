//! Handles nodes joining the cluster, restarting and being removed.

use crate::{
    Catalog, CatalogRefusal, ClusterIdentity, FIRST_NODE, FIRST_REPLICA, JOIN_TOKENS_MAX, JoinToken, JoinTokenHash,
    KeySpan, Member, NODES_MAX, NodeDescription, NodeInfo, NodeState, Outcome, PartitionDescription, Role, Stamp,
    decommission,
};
use stator_item::{NodeId, PartitionId, TableId};
use std::sync::Arc;

impl Catalog {
    pub(super) fn init_cluster(
        &mut self,
        identity: ClusterIdentity,
        node: NodeInfo,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        if self.identity.is_some() {
            return Err(CatalogRefusal::AlreadyInitialised);
        }
        self.identity = Some(identity);
        self.last_ids.node = FIRST_NODE;
        self.last_ids.replica = FIRST_REPLICA;
        self.membership.nodes.insert(FIRST_NODE, joined(FIRST_NODE, node, at));
        let members = vec![Member { replica: FIRST_REPLICA, node: FIRST_NODE, role: Role::Voter }];
        let catalog =
            PartitionDescription { id: PartitionId::CATALOG, table: TableId(0), span: KeySpan::ALL, epoch: 1, members };
        self.placement.insert_partition(Arc::new(catalog));
        self.raise_format();
        Ok(Outcome::Node(FIRST_NODE))
    }

    pub(crate) fn add_node(
        &mut self,
        node: NodeInfo,
        token: Option<&JoinTokenHash>,
        at: &Stamp,
    ) -> Result<Outcome, CatalogRefusal> {
        // A node retries its join request if the reply was lost, and must then get the same id.
        let known = self.node_of(node.directory);
        if token.is_some_and(|token| !self.admits(node.directory, token, at.now_ms)) {
            return Err(CatalogRefusal::BadJoinToken);
        }
        if let Some(id) = known {
            return self.update_node(id, node).map(|_| Outcome::Node(id));
        }
        check_node(self, &node)?;
        if self.membership.nodes.len() >= NODES_MAX {
            return Err(CatalogRefusal::NodesMax { max: NODES_MAX });
        }
        self.last_ids.node.0 += 1;
        let id = self.last_ids.node;
        self.membership.nodes.insert(id, joined(id, node, at));
        if let Some(token) = token.and_then(|token| self.membership.join_tokens.get_mut(token)) {
            token.nodes.push(id);
        }
        Ok(Outcome::Node(id))
    }

    pub(crate) fn update_node(&mut self, id: NodeId, node: NodeInfo) -> Result<Outcome, CatalogRefusal> {
        let node_check = check_node(self, &node);
        let known = self
            .membership
            .nodes
            .get_mut(&id)
            .filter(|known| known.state == NodeState::Joined)
            .ok_or(CatalogRefusal::NoSuchNode(id))?;
        if known.info.directory != node.directory {
            return Err(CatalogRefusal::DirectoryMismatch(id));
        }
        if known.info == node {
            return Ok(Outcome::Unchanged);
        }
        node_check?;
        if node.start_counter <= known.info.start_counter {
            return Err(CatalogRefusal::DirectoryRolledBack {
                id,
                known: known.info.start_counter,
                reported: node.start_counter,
            });
        }
        known.info = node;
        self.raise_format();
        Ok(Outcome::Done)
    }

    /// Raises the cluster's data format version to the newest one that all nodes can read.
    pub(crate) fn raise_format(&mut self) {
        let common = self.joined_nodes().map(|node| node.info.format).min().unwrap_or(0);
        self.format = self.format.max(common);
    }

    pub(super) fn remove_node(&mut self, id: NodeId) -> Result<Outcome, CatalogRefusal> {
        let (joined_count, sole_voter_partition) = (self.joined_nodes().count(), self.partition_with_only_voter(id));
        let node = self.node(id).ok_or(CatalogRefusal::NoSuchNode(id))?;
        match (node.state, sole_voter_partition) {
            (NodeState::Removed, _) => Ok(Outcome::Unchanged),
            (NodeState::Joined, _) if joined_count == 1 => Err(CatalogRefusal::LastNode(id)),
            (NodeState::Joined, Some(partition)) => Err(CatalogRefusal::OnlyVoter { node: id, partition }),
            (NodeState::Joined, None) => {
                decommission::remove(self, id);
                Ok(Outcome::Done)
            }
        }
    }

    /// Returns a partition whose only remaining voter is on node `id`. Removing the node would lose that partition's
    /// data.
    fn partition_with_only_voter(&self, id: NodeId) -> Option<PartitionId> {
        let is_joined = |node: NodeId| self.node(node).is_some_and(|node| node.state == NodeState::Joined);
        let mut matching = crate::partitions_on(self, id).filter_map(|id| self.partition(id)).filter(|partition| {
            let mut voters = partition.members.iter().filter(|member| member.role == Role::Voter);
            voters.clone().any(|voter| voter.node == id)
                && !voters.any(|voter| voter.node != id && is_joined(voter.node))
        });
        matching.next().map(|partition| partition.id)
    }

    pub(super) fn add_join_token(&mut self, hash: JoinTokenHash, token: JoinToken) -> Result<Outcome, CatalogRefusal> {
        if self.membership.join_tokens.contains_key(&hash) {
            return Ok(Outcome::Unchanged);
        }
        let is_kept = |known: &JoinToken| token.created_ms < known.expires_ms;
        if self.membership.join_tokens.values().filter(|known| is_kept(known)).count() >= JOIN_TOKENS_MAX {
            return Err(CatalogRefusal::JoinTokensMax { max: JOIN_TOKENS_MAX });
        }
        self.membership.join_tokens.retain(|_, known| is_kept(known));
        self.membership.join_tokens.insert(hash, token);
        Ok(Outcome::Done)
    }
}

fn joined(id: NodeId, info: NodeInfo, at: &Stamp) -> NodeDescription {
    NodeDescription { id, info, state: NodeState::Joined, joined_ms: at.now_ms }
}

fn check_node(catalog: &Catalog, node: &NodeInfo) -> Result<(), CatalogRefusal> {
    match node.format < catalog.format {
        true => Err(CatalogRefusal::ReleaseTooOld { reads: node.format, needed: catalog.format }),
        false => crate::encryption::check_node(catalog, node),
    }
}
