//! Background work on the changes of the partitions that a node leads. Each consumer has a folder of its own:
//!
//! - `global_indexes`: changes are brought to global indexes,
//! - `regions`: items of global tables are sent to other regions,
//! - `archive`: items and changes are stored in the archive,
//! - `triggers`: records of streams are brought to functions,
//! - `streams`: shards are rolled and dropped; tails of whole streams,
//! - `expiry`: items whose time to live is over are deleted.
//!
//! `runner` is shared by them: it has a session for each partition that is led here, retries after failures, paces work that can wait, and
//! reports how far each consumer is behind.
//!
//! Not here: decisions (`node/core`) and routing (`stator_cluster`).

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
use stator_backups::Archive;
use stator_cluster::Node;
use stator_invocation::Invoker;
use std::sync::Arc;

/// Starts all consumers of a node. They run for as long as it does.
pub fn start(
    node: &Arc<Node>,
    settings: &Settings,
    invoker: Arc<dyn Invoker>,
    archive: &Arc<Archive>,
    registry: &mut Registry,
) {
    let runner = runner::Runner::new(node.clone(), registry);
    node.run("lags", runner.clone().tell_lags());
    node.run("indexes", runner.clone().run(global_indexes::GlobalIndexes::new(node, registry)));
    node.run("regions", runner.clone().run(regions::Regions::new(node, settings, registry)));
    node.run("archive", runner.clone().run(archive::Archiver::new(node, archive)));
    node.run("tombstones", regions::drop_tombstones(node.clone(), settings.tombstones_look_every));
    node.run("triggers", runner.run(triggers::Triggers::new(node, settings, invoker, registry)));
    node.run("streams", streams::Shards::new(node, settings, registry).run());
    node.run("expiry", expiry::Expiry::new(node, settings, registry).run());
}
