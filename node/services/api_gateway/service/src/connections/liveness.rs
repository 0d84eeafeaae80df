//! Decides when the connections of a node have ended.
//!
//! A node keeps its sockets while a majority of the storage nodes responds to its heartbeats. It counts as dead once a
//! majority has had neither a heartbeat nor a response from it for twice as long. Majorities overlap, so a dead node
//! has already closed its sockets.

use super::{CallError, Connections, Message};
use crate::listener::websocket::Close;
use futures::future::join_all;
use stator_api_gateway_model::state::Apis;
use stator_catalog::{AcceleratorView, NodeState};
use stator_cluster::peer_silence;
use stator_item::NodeId;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
const DEAD_AFTER: Duration = Duration::from_secs(20);

impl Connections {
    /// Returns the storage nodes that respond to heartbeats, and the size of a majority of all storage nodes.
    fn responsive_nodes(&self) -> (Vec<NodeId>, usize) {
        let (catalog, alive) = (self.node.catalog(), self.node.alive());
        let mut nodes: Vec<NodeId> = AcceleratorView(&catalog).storage_nodes().map(|node| node.id).collect();
        let majority = nodes.len() / 2 + 1;
        nodes.retain(|node| alive.contains(node));
        (nodes, majority)
    }

    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        peer_silence(&self.node, node).is_some_and(|silence| silence >= DEAD_AFTER)
    }

    /// Returns whether a node was removed, or a majority confirms that it is silent.
    pub(super) async fn is_dead(&self, node: NodeId) -> bool {
        if self.node.catalog().node(node).is_some_and(|node| node.state == NodeState::Removed) {
            return true;
        }
        if !self.is_silent(node) {
            return false;
        }
        let (peers, majority) = self.responsive_nodes();
        let replies = join_all(peers.into_iter().map(|peer| self.ask(peer, Message::CheckNode(node.0)))).await;
        replies.iter().filter(|reply| matches!(reply, Err(CallError::Gone))).count() >= majority
    }

    /// Closes the sockets of deleted stages, and all sockets while the node is cut off.
    pub(super) async fn monitor(self: Arc<Self>) {
        let environment = self.node.environment();
        let (mut last_contact, mut revision) = (environment.clock.elapsed(), 0);
        loop {
            environment.sleep(CHECK_INTERVAL).await;
            let (now, (peers, majority)) = (environment.clock.elapsed(), self.responsive_nodes());
            let is_alone = majority == 1 && peers == [self.node.id()];
            // This uses the previous contact, so that a pause of the process counts as well.
            let is_cut_off = !is_alone && now > last_contact + CUT_OFF_AFTER;
            if peers.len() >= majority {
                last_contact = now;
            }
            self.is_cut_off.store(is_cut_off, SeqCst);
            let catalog = self.node.catalog();
            let apis = catalog.section::<Apis>();
            if is_cut_off || apis.revision() != revision {
                revision = apis.revision();
                let open: Vec<_> = self.open.lock().values().cloned().collect();
                let mut created_ms = BTreeMap::new();
                for connection in &open {
                    if !self.may_serve(apis, connection, &mut created_ms) {
                        connection.sender.close(Close::going_away());
                    }
                }
            }
        }
    }
}
