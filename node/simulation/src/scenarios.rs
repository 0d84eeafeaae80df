//! Scripted fault scenarios. Each one sets up a situation that random faults would produce in only one of thousands of
//! seeds, and checks that a guarantee holds in it.
//!
//! A scenario runs with a seed, which decides everything that the script leaves open: message delays, elections and
//! sync durations. Correct code passes every scenario with every seed. `mutants.rs` lists the mutants that each
//! scenario catches.

pub(crate) mod api_client;
mod applications;
mod archive;
mod balancing;
mod caches;
mod capacity;
mod catching_up;
pub(crate) mod consumers;
pub(crate) mod context;
mod damage;
mod disks;
mod entries;
mod failover;
mod impairments;
mod indexes;
mod leases;
mod list;
mod members;
mod messages;
mod operators;
mod outages;
mod partition_counts;
mod rebuilds;
mod regressions;
mod requests;
mod resized_indexes;
mod resized_requests;
mod sort_keys;
mod streams;
pub(crate) mod sweep;
mod transaction_retries;
mod transactions;
mod triggers;
mod vectors;
mod zones;

pub use list::*;

/// The result of running a scenario with one seed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScenarioResult {
    /// Number of times that the scenario reached the situation that it is meant to test, and checked it. Zero means
    /// that the run proved nothing.
    pub checks: u32,
    /// The violations that the checks found.
    pub violations: Vec<String>,
}

impl ScenarioResult {
    /// Counts one check of the situation that the scenario tests, and records the violation that the check found, if
    /// any.
    fn record(&mut self, violation: Option<String>) {
        self.checks += 1;
        self.violations.extend(violation);
    }
}

/// A named script of faults and checks.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub name: &'static str,
    pub run: fn(u64) -> ScenarioResult,
}
