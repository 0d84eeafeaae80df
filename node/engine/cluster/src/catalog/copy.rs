//! This node's copy of the catalog. It is updated by the local catalog replica or, on a node without one, by polling
//! other nodes.

use super::updates::Snapshots;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use stator_catalog::{
    Catalog,
    sync::{ChangeRing, Version},
};
use std::sync::Arc;
use tokio::sync::watch;

/// A node's local copy of the catalog. Its revision never decreases.
pub struct CatalogCopy {
    catalog: RwLock<Arc<Catalog>>,
    /// The latest changes that led to `catalog`. Locked while `catalog` is replaced, so that the two always match.
    ring: Mutex<ChangeRing>,
    pub(super) snapshots: Snapshots,
    revision: watch::Sender<u64>,
    /// The newest catalog revision that another node has reported.
    newest_reported: watch::Sender<u64>,
}

impl CatalogCopy {
    pub(crate) fn new() -> Arc<CatalogCopy> {
        Arc::new(CatalogCopy {
            catalog: RwLock::new(Arc::new(Catalog::default())),
            ring: Mutex::default(),
            snapshots: Snapshots::default(),
            revision: watch::Sender::new(0),
            newest_reported: watch::Sender::new(0),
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
        self.newest_reported.send_if_modified(|newest| std::mem::replace(newest, revision.max(*newest)) < revision);
    }

    /// Returns the newest catalog revision that another node has reported.
    pub(crate) fn newest_reported(&self) -> u64 {
        *self.newest_reported.borrow()
    }

    /// Waits until another node has reported a catalog that is newer than `revision`.
    pub(crate) async fn wait_for_report_after(&self, revision: u64) {
        // The sender lives as long as `self`.
        _ = self.newest_reported.subscribe().wait_for(|newest| *newest > revision).await;
    }

    /// Returns a channel that receives the new revision whenever the catalog copy changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Replaces the local copy with `catalog` if `catalog` has a newer revision.
    pub(crate) fn publish(&self, catalog: &Catalog) {
        self.publish_with_changes(catalog, ChangeRing::default());
    }

    /// Like [`CatalogCopy::publish`], and keeps `changes`, which must lead to `catalog`, for other nodes.
    pub(crate) fn publish_with_changes(&self, catalog: &Catalog, changes: ChangeRing) {
        let mut ring = self.ring.lock();
        // Holding the former catalog also keeps it from being freed while readers are locked out.
        let former = self.catalog();
        if catalog.revision() > former.revision() {
            ring.append(Version::of(&former), changes);
            let catalog_copy = Arc::new(catalog.clone());
            *self.catalog.write() = catalog_copy;
            self.revision.send_replace(catalog.revision());
        }
    }

    /// Returns the catalog and the encoded changes that lead to it from `version`, if they are all still known.
    pub(crate) fn changes_since(&self, version: Version) -> Option<(Arc<Catalog>, Vec<Bytes>)> {
        let ring = self.ring.lock();
        Some((self.catalog(), ring.since(version)?))
    }

    /// Waits until the local catalog copy has reached at least `revision`.
    pub(crate) async fn wait_for_revision(&self, revision: u64) {
        // Waiting fails only if the sender is dropped, which cannot happen while `self` is borrowed.
        let _ = self.revision.subscribe().wait_for(|now| *now >= revision).await;
    }
}
