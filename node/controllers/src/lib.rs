//! Cluster-wide controllers, which run on the catalog leader:
//!
//! - `lifecycle` completes pending changes to tables, indexes, TTL and event source mappings.
//! - `deleted_tables` limits the number of deleted tables whose streams are retained.
//! - `placement` moves replicas and leaders.
//! - `scaling` implements Application Auto Scaling.
//! - `replicas` manages the replicas of global tables in other regions.
//! - `anti_entropy` compares global tables between regions.
//! - `archive` manages backup chains, backups and restores.
//! - `exports` writes tables to files in buckets.
//! - `imports` loads files from buckets into tables.
//!
//! `job` runs the controllers that have long-running work.
//!
//! Every step is idempotent, so a new catalog leader can safely repeat it. The decision logic is in `stator_catalog`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod anti_entropy;
mod archive;
mod deleted_tables;
pub mod exports;
mod imports;
mod job;
mod lifecycle;
mod placement;
mod replicas;
mod scaling;
mod settings;

pub use anti_entropy::AntiEntropySettings;
pub use imports::ErrorLog;
pub use settings::Settings;

use prometheus_client::registry::Registry;
use stator_backup_service::Archive;
use stator_cluster::Node;
use std::sync::Arc;

/// Starts all controllers on a node. They run until the node stops, but act only while it is the catalog leader.
pub fn start(
    node: &Arc<Node>,
    settings: &Settings,
    archive: &Arc<Archive>,
    log: Arc<dyn ErrorLog>,
    registry: &mut Registry,
) {
    node.run("tables", lifecycle::Lifecycle::new(node, settings).run());
    node.run("deleted tables", deleted_tables::DeletedTables::new(node, settings, registry).run());
    node.run("placement", placement::Placement::new(node, settings, registry).run());
    node.run("replicas", replicas::Replicas::new(node, settings, registry).run());
    node.run("scaling", scaling::AutoScaling::new(node, settings).run());
    anti_entropy::start(node, settings, registry);
    archive::start(node, settings, archive, registry);
    exports::start(node, settings, archive, registry);
    imports::start(node, settings, archive, log, registry);
}
