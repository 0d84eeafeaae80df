//! Tracks which nodes serve accelerator (DAX) clients, and at which addresses. DAX clients request this list every few
//! seconds and need an immediate answer.

use parking_lot::Mutex;
use stator_catalog::{AcceleratorView, Catalog};
use stator_item::NodeId;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

/// The accelerator (DAX) addresses of this node and of all live nodes, as reported in heartbeats.
pub struct Accelerators {
    node: NodeId,
    addresses: Mutex<BTreeMap<NodeId, SocketAddr>>,
}

impl Accelerators {
    /// Creates an empty address list for a node that does not serve DAX clients yet.
    pub fn new(node: NodeId) -> Arc<Accelerators> {
        Arc::new(Accelerators { node, addresses: Mutex::default() })
    }

    /// Sets the address at which DAX clients reach this node. Pass `None` if the node does not serve them or is about
    /// to stop.
    pub fn serve_at(&self, address: Option<SocketAddr>) {
        self.record_address(self.node, address);
    }

    /// Returns the nodes to advertise to this node's DAX clients, ordered by id. A storage node advertises all storage
    /// nodes. An accelerator-only node advertises only itself, because it runs next to an application whose reads
    /// should stay local.
    pub fn advertised(&self, catalog: &Catalog) -> Vec<(NodeId, SocketAddr)> {
        let stores = |node| AcceleratorView(catalog).is_storage_node(node);
        let is_advertised = |node: NodeId| if stores(self.node) { stores(node) } else { node == self.node };
        let addresses = self.addresses.lock();
        addresses.iter().filter(|(node, _)| is_advertised(**node)).map(|(node, address)| (*node, *address)).collect()
    }

    /// Returns the address at which this node serves DAX clients.
    pub(crate) fn own(&self) -> Option<SocketAddr> {
        self.addresses.lock().get(&self.node).copied()
    }

    /// Records the accelerator address that a node reported. `None` means that the node has no address or has stopped
    /// responding.
    pub(crate) fn record_address(&self, node: NodeId, address: Option<SocketAddr>) {
        let mut addresses = self.addresses.lock();
        match address {
            Some(address) => drop(addresses.insert(node, address)),
            None => drop(addresses.remove(&node)),
        }
    }
}
