//! This node's copy of the catalog. It is updated by the local catalog replica or, on a node without one, by polling
//! other nodes.

use parking_lot::RwLock;
use stator_catalog::Catalog;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::watch;

/// A node's local copy of the catalog. Its revision never decreases.
pub struct CatalogCopy {
    catalog: RwLock<Arc<Catalog>>,
    revision: watch::Sender<u64>,
    /// The newest catalog revision that another node has reported.
    newest_reported: AtomicU64,
}

impl CatalogCopy {
    pub(crate) fn new() -> Arc<CatalogCopy> {
        Arc::new(CatalogCopy {
            catalog: RwLock::new(Arc::new(Catalog::default())),
            revision: watch::Sender::new(0),
            newest_reported: AtomicU64::new(0),
        })
    }

    /// Returns this node's copy of the catalog, which may be stale.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.read().clone()
    }

    pub(crate) fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Records that another node has this revision of the catalog.
    pub(crate) fn record_reported(&self, revision: u64) {
        self.newest_reported.fetch_max(revision, Ordering::Relaxed);
    }

    /// Returns the newest catalog revision that another node has reported.
    pub(crate) fn newest_reported(&self) -> u64 {
        self.newest_reported.load(Ordering::Relaxed)
    }

    /// Returns a channel that receives the new revision whenever the catalog copy changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Replaces the local copy with `catalog` if `catalog` has a newer revision.
    pub(crate) fn publish(&self, catalog: &Catalog) {
        let mut copy = self.catalog.write();
        if catalog.revision() > copy.revision() {
            *copy = Arc::new(catalog.clone());
            drop(copy);
            self.revision.send_replace(catalog.revision());
        }
    }

    /// Waits until the local catalog copy has reached at least `revision`.
    pub(crate) async fn wait_for_revision(&self, revision: u64) {
        // Waiting fails only if the sender is dropped, which cannot happen while `self` is borrowed.
        let _ = self.revision.subscribe().wait_for(|now| *now >= revision).await;
    }
}
