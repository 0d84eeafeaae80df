//! Starts all background jobs of a node. The server binary and the simulation both use this list, so neither can miss a
//! job.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod monitor;

use prometheus_client::registry::Registry;
use stator_backup_service::Archive;
use stator_cluster::Node;
use stator_lambda_service::Invoker;
use stator_transactions::Recovery;
use std::sync::Arc;

pub use monitor::MONITOR_INTERVAL;
pub use stator_controllers::ErrorLog;

/// The settings of all crates that make up a node and its background jobs.
#[derive(Clone, Debug)]
pub struct AllSettings {
    pub consensus: stator_consensus::Settings,
    pub replica: stator_replica::Settings,
    pub cluster: stator_cluster::Settings,
    pub transactions: stator_transactions::Settings,
    pub consumers: stator_consumers::Settings,
    pub controllers: stator_controllers::Settings,
}

impl Default for AllSettings {
    fn default() -> AllSettings {
        let consensus = stator_consensus::Settings {
            // A Raft log entry must be able to hold the largest set of writes (effects) that one command can produce.
            entry_bytes_max: stator_partition::pack::ENTRY_BYTES_MAX,
            ..stator_consensus::Settings::default()
        };
        AllSettings {
            consensus,
            replica: stator_replica::Settings::default(),
            cluster: stator_cluster::Settings::default(),
            transactions: stator_transactions::Settings::default(),
            consumers: stator_consumers::Settings::default(),
            controllers: stator_controllers::Settings::default(),
        }
    }
}

/// Starts a node's background jobs. They stop when the node closes.
pub fn start(
    node: &Arc<Node>,
    settings: &AllSettings,
    (invoker, log): (Arc<dyn Invoker>, Arc<dyn ErrorLog>),
    archive: &Arc<Archive>,
    registry: &mut Registry,
) {
    node.run("transactions", Recovery::new(node.clone(), settings.transactions.clone(), registry).run());
    stator_controllers::start(node, &settings.controllers, archive, log, registry);
    monitor::start(node, invoker.clone(), registry);
    stator_consumers::start(node, &settings.consumers, invoker, archive, registry);
}
