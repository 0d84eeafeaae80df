//! Background consumers of the change logs of the partitions that a node leads. Each has its own module:
//!
//! - `global_indexes` propagates changes to global indexes.
//! - `regions` replicates the items of global tables to other regions.
//! - `archive` uploads items and changes to the archive.
//! - `triggers` invokes functions with stream records.
//! - `streams` rolls over and drops shards, and tails whole streams.
//! - `expiry` deletes items whose time to live has expired.
//!
//! The shared `runner` starts a session for each partition that this node leads, retries after failures, paces
//! low-priority work and reports each consumer's lag.
//!
//! The decision logic is in `node/core`, and routing is in `stator_cluster`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod archive;
mod expiry;
mod global_indexes;
mod regions;
mod runner;
mod settings;
mod streams;
mod triggers;

pub use expiry::NAME as EXPIRY_CONSUMER;
pub use settings::Settings;
pub use streams::tail;
pub use triggers::function_name;

use prometheus_client::registry::Registry;
use stator_backup_service::Archive;
use stator_cluster::Node;
use stator_lambda_service::Invoker;
use std::sync::Arc;

/// Starts all consumers of a node. They run until the node stops.
pub fn start(
    node: &Arc<Node>,
    settings: &Settings,
    invoker: Arc<dyn Invoker>,
    archive: &Arc<Archive>,
    registry: &mut Registry,
) {
    let runner = runner::Runner::new(node.clone(), registry);
    node.run("lags", runner.clone().report_lags());
    node.run("indexes", runner.clone().run(global_indexes::GlobalIndexes::new(node, registry)));
    node.run("regions", runner.clone().run(regions::Regions::new(node, settings, registry)));
    node.run("archive", runner.clone().run(archive::Archiver::new(node, archive)));
    node.run("tombstones", regions::drop_tombstones(node.clone(), settings.tombstones_poll_interval));
    node.run("triggers", runner.run(triggers::Triggers::new(node, settings, invoker, registry)));
    node.run("streams", streams::ShardMaintenance::new(node, settings, registry).run());
    node.run("expiry", expiry::Expiry::new(node, settings, registry).run());
}
