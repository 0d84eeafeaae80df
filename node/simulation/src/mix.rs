//! The configuration of a run. [`swarm`](crate::swarm) derives it from the seed.

use crate::{
    faults::{Fault, PlannedFault},
    stores::ArchiveSetup,
};
use stator_assembly::AllSettings;
use std::time::Duration;

/// The configuration of a run, derived from its seed.
#[derive(Clone, Debug)]
pub struct Mix {
    pub workloads: Vec<&'static str>,
    /// Whether reads of all tables go through the in-memory read cache (the accelerator).
    pub is_accelerated: bool,
    pub clients_each: u64,
    pub nodes_count: usize,
    /// The rate of each node's clock, where 1.0 is real time.
    pub clock_rates: Vec<f64>,
    /// The round trip between the three zones of the main cluster. `None` if it has no zones.
    pub zone_round_trip: Option<Duration>,
    pub faults: Vec<PlannedFault>,
    pub cluster: AllSettings,
    /// Maximum time that rows stay unflushed.
    pub flush_max: Duration,
    /// Whether replicas that were down or lagging are made leader as soon as they have caught up.
    pub promotes_recovered_replicas: bool,
    /// Whether partitions are split, merged and moved at random moments.
    pub forces_resizes: bool,
    /// The balancer's settings in the main cluster, if its optional rules run while faults are injected.
    pub balancer: Option<stator_balancer::Settings>,
    /// Whether all partitions get a new leader at the end of the run, after which all data is read again.
    pub rotates_leaders: bool,
    /// Whether a workload's global table, if there is one, gets a replica in another region.
    pub has_remote_region: bool,
    /// The tables' capacity limit in units per second while faults are injected. `None` if capacity is not enforced.
    pub limit: Option<u64>,
    /// The backup archive's configuration. `None` if no workload uses the archive.
    pub archive: Option<ArchiveSetup>,
}

impl Mix {
    /// Returns whether all clocks are correct throughout the run.
    pub fn is_time_steady(&self) -> bool {
        self.do_clocks_agree() && !self.faults.iter().any(|planned| matches!(planned.fault, Fault::AllClocks(_)))
    }

    /// Returns whether all clocks agree with each other throughout the run, even if they are wrong.
    pub fn do_clocks_agree(&self) -> bool {
        let sets_clock = |planned: &PlannedFault| matches!(planned.fault, Fault::ClockJump(..) | Fault::WrongMonth(_));
        self.clock_rates.iter().all(|rate| *rate == 1.0) && !self.faults.iter().any(sets_clock)
    }

    pub fn has(&self, workload: &str) -> bool {
        self.workloads.contains(&workload)
    }

    /// Returns the settings of the main cluster. Other regions do not run the balancer, because nothing would limit the
    /// number of their partitions.
    pub(crate) fn main_cluster(&self) -> AllSettings {
        let mut settings = self.cluster.clone();
        if let Some(balancer) = &self.balancer {
            settings.jobs.balancer = balancer.clone();
        }
        settings
    }
}
