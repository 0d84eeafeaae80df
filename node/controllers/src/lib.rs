//! What one node does for the whole cluster: the one that leads the catalog.
//!
//! - `lifecycle`: tables, indexes, time to live and event source mappings on their way,
//! - `deleted_tables`: bounds the number of deleted tables that keep their streams,
//! - `placement`: replicas and leaders move,
//! - `scaling`: Application Auto Scaling,
//! - `replicas`: tables in several regions,
//! - `anti_entropy`: these tables are compared between their regions,
//! - `archive`: chains, backups and restores,
//! - `exports`: tables become files in buckets,
//! - `imports`: files of buckets into tables.
//!
//! `job` runs those whose work takes long.
//!
//! Every step may be done again, so a new leader of the catalog begins where it likes. Not here: what is decided
//! (`stator_catalog`).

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
use stator_backups::Archive;
use stator_cluster::Node;
use std::sync::Arc;

/// Starts all controllers on a node. They run for as long as it does, and work only while it leads the catalog.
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
