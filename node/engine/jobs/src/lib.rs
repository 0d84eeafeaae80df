//! The framework for a node's background jobs, and the jobs that belong to no service.
//!
//! A service adds its jobs through [`Jobs`]:
//!
//! - A [`Consumer`] runs on each partition leader and processes the partition's change log.
//! - A controller runs on the catalog leader. Its steps are idempotent, so a new leader can safely repeat them. One
//!   with long-running work implements [`Job`].
//! - A [`WorkSource`] lists unfinished work, so that the monitor can report work that has stalled.
//!
//! This crate's own controllers complete table changes (`lifecycle`), limit the number of deleted tables whose streams
//! are retained (`deleted_tables`), run the balancer (`placement`), and split and merge partitions
//! (`resize`). It depends on no service.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod consumer;
mod controller;
mod deleted_tables;
mod lifecycle;
mod monitor;
mod placement;
mod resize;

pub use consumer::{Consumer, Pacer, PartitionLeader};
pub use controller::{Job, broadcast, broadcast_with_retired, change_catalog, watch_catalog};
pub use monitor::{MONITOR_INTERVAL, Scan, WorkSource, describe, scan_partitions};

use consumer::Runner;
use prometheus_client::registry::Registry;
use stator_cluster::Node;
use std::{sync::Arc, time::Duration};

/// The settings of the background jobs (controllers) that run on the catalog leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often the controllers check for pending work, such as replica placement and table changes.
    pub poll_interval: Duration,
    /// The rules for moving, splitting and merging partitions.
    pub balancer: stator_balancer::Settings,
    /// Maximum number of deleted tables whose streams are retained.
    pub deleted_tables_max: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            poll_interval: Duration::from_millis(500),
            balancer: stator_balancer::Settings::default(),
            deleted_tables_max: 1_000,
        }
    }
}

/// Starts the background jobs of one node. They run until the node stops.
pub struct Jobs {
    pub node: Arc<Node>,
    /// See [`Settings::poll_interval`].
    pub poll_interval: Duration,
    runner: Arc<Runner>,
    work_sources: Vec<Box<dyn WorkSource>>,
}

impl Jobs {
    /// Starts this crate's own jobs. Add the services' jobs next, then call [`Jobs::start_monitor`].
    pub fn start(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Jobs {
        node.run("tables", lifecycle::Lifecycle::new(node, settings).run());
        node.run("deleted tables", deleted_tables::DeletedTables::new(node, settings, registry).run());
        node.run("placement", placement::Placement::new(node, settings, registry).run());
        node.run("resizes", resize::Resizer::new(node, settings, registry).run());
        node.run("resize upkeep", resize::run_upkeep(node.clone()));
        let runner = Runner::new(node.clone(), registry);
        node.run("lags", runner.clone().report_lags());
        let work_sources: Vec<Box<dyn WorkSource>> = vec![Box::new(monitor::EngineWork)];
        Jobs { node: node.clone(), poll_interval: settings.poll_interval, runner, work_sources }
    }

    /// Runs a change log consumer on the partitions that this node leads.
    pub fn run_consumer<C: Consumer>(&self, consumer: Arc<C>) {
        self.node.run(C::NAME, self.runner.clone().run(consumer));
    }

    /// Runs a background job that acts only while this node is the catalog leader.
    pub fn run_controller<J: Job>(&self, job: J) {
        self.node.run(J::NAME, controller::run(self.node.clone(), self.poll_interval, Arc::new(job)));
    }

    /// Registers a source of unfinished background work, so that the work is checked for stalls.
    pub fn monitor(&mut self, source: impl WorkSource) {
        self.work_sources.push(Box::new(source));
    }

    /// Starts the monitor that reports stalled work.
    pub fn start_monitor(self, registry: &mut Registry) {
        monitor::start(&self.node, self.work_sources, registry);
    }
}
