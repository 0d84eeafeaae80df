//! Moves the older records of large streams from the replicas to the archive, reads them from there, and deletes them
//! when they expire. `docs/design/stream-archive.md` explains the design.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod cache;
mod cleanup;
mod files;
mod reader;
mod upload;

use prometheus_client::registry::Registry;
use stator_backup_service::Archive;
use stator_catalog::{Catalog, encryption::EncryptionStatus};
use stator_cluster::{
    Node,
    stream_quota::{self, Retention},
};
use std::sync::Arc;

/// The sizes are those of records before compression.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// A partition keeps its newest records, up to this size, so that readers who keep up never need the archive. It
    /// uploads once it has twice as many.
    pub kept_bytes_max: u64,
    /// A node with many partitions or a small quota keeps fewer records of each, but at least this size.
    pub kept_bytes_min: u64,
    /// The size at which a segment ends.
    pub segment_bytes_max: u64,
    /// The size at which a file of a segment ends. A read fetches a whole file.
    pub file_bytes: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            kept_bytes_max: 64 << 20,
            kept_bytes_min: 1 << 20,
            segment_bytes_max: 256 << 20,
            file_bytes: 2 << 20,
        }
    }
}

/// Starts this node's uploads and the deletion of expired files, and lets its replicas read archived records. Both
/// tasks run once in each `--archive-interval`.
pub fn start_jobs(
    node: &Arc<Node>,
    archive: &Arc<Archive>,
    settings: &Settings,
    retention: Retention,
    registry: &mut Registry,
) {
    let registry = registry.sub_registry_with_prefix("stator_streams");
    stream_quota::set_archive(node, Box::new(reader::Reader::new(node.environment(), archive, registry)));
    // The default archive is on the node's own disk.
    if !archive.is_default {
        node.run("stream uploads", upload::Uploader::new(node, archive, settings, retention, registry).run());
        node.run("stream files", cleanup::run(node.clone(), archive.clone()));
    }
}

/// Returns whether stream records stay on the nodes because the cluster is encrypted, but its archive is not. A node
/// with a master key does not start like that, so this concerns its peers and `--encrypted-disks`.
pub fn lacks_key(archive: &Archive, catalog: &Catalog) -> bool {
    !archive.is_default && archive.store.keys.key_id().is_none() && EncryptionStatus::of_cluster(catalog).is_some()
}
