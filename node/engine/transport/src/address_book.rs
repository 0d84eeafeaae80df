//! The addresses of the other nodes.
//!
//! A node's start counter increases each time the node starts. An address with a start counter takes precedence over an
//! address without one, and over an address from an earlier start of the node. A stale copy of the catalog therefore
//! cannot overwrite the address that a node has announced itself.

use crate::peer::Peer;
use parking_lot::RwLock;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Default)]
pub(crate) struct AddressBook(RwLock<BTreeMap<NodeId, Entry>>);

struct Entry {
    peer: Arc<Peer>,
    /// The start counter of the process that listens at the address, if it is known.
    start: Option<u64>,
}

impl AddressBook {
    pub fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.0.read().get(&node).map(|entry| entry.peer.clone())
    }

    pub fn peers(&self) -> Vec<Arc<Peer>> {
        self.0.read().values().map(|entry| entry.peer.clone()).collect()
    }

    pub fn addresses(&self) -> Vec<String> {
        self.0.read().values().map(|entry| entry.peer.address.clone()).collect()
    }

    /// Sets a node's address unless a newer one is known, and closes the links to its previous address.
    pub fn set(&self, node: NodeId, address: &str, start: Option<u64>) {
        let mut entries = self.0.write();
        match entries.get_mut(&node) {
            Some(entry) if start < entry.start => {}
            Some(entry) if entry.peer.address == address => entry.start = start,
            _ => {
                if let Some(previous) = entries.insert(node, Entry { peer: Arc::new(Peer::new(node, address)), start })
                {
                    previous.peer.stop();
                }
            }
        }
    }

    pub fn remove(&self, node: NodeId) {
        if let Some(entry) = self.0.write().remove(&node) {
            entry.peer.stop();
        }
    }
}
