//! Finds the nodes to which a client can send a command so that it is not forwarded. See `docs/design/routing.md`.

use super::Router;
use crate::partition_client::Consistency;
use stator_catalog::{KeySpan, voters};
use stator_item::{KeyPosition, NodeId, TableId};

/// The nodes that serve a partition's commands without forwarding them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectRoute {
    pub span: KeySpan,
    /// The probable leader, followed by the other voters if they serve eventually consistent reads.
    pub nodes: Vec<NodeId>,
}

impl Router {
    /// See [`Tables::direct_route`](crate::Tables::direct_route).
    pub fn direct_route(&self, table: TableId, position: KeyPosition, consistency: Consistency) -> Option<DirectRoute> {
        let partition = self.owner_of(table, position)?;
        let leader = self.probable_leader(&partition);
        // If capacity limits are enforced, the leader serves all reads.
        let followers_serve = !self.host.deps.meters.enforces();
        let followers = voters(&partition.members).map(|(_, node)| node);
        let nodes = std::iter::once(leader).chain(followers.filter(|node| followers_serve && *node != leader));
        let nodes: Vec<NodeId> = nodes.collect();
        let is_served_here = match consistency {
            Consistency::Strong => leader == self.host.node,
            Consistency::Eventual => nodes.contains(&self.host.node),
        };
        (!is_served_here).then_some(DirectRoute { span: partition.span, nodes })
    }
}
