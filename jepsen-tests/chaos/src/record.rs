//! The data that a run collects for its report.

use stator_workloads::{
    history::{Counts, Event},
    workload::CheckResult,
};

/// The timeline and outcome of one injected fault.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct FaultRecord {
    pub name: String,
    pub description: String,
    /// Time at which the injection started, in µs since the start of the run. The next three fields give the times at
    /// which the fault became active, healing started, and healing finished.
    pub started_us: u64,
    pub active_us: u64,
    pub healing_us: u64,
    pub healed_us: u64,
    pub evidence: Option<String>,
    pub findings: Vec<String>,
    /// The reason why the fault could not be injected or healed.
    pub error: Option<String>,
}

/// One sample of the cluster's state.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Observation {
    pub at_us: u64,
    /// Node number, resident memory in bytes and number of open files of each running node.
    pub resources: Vec<(usize, u64, u64)>,
    /// Descriptions of the leader changes since the previous observation.
    pub leader_changes: Vec<String>,
}

/// Results of the final checks, which run after all faults have been healed.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct FinalChecks {
    /// The reason why the cluster did not become healthy again.
    pub not_healthy: Option<String>,
    /// The reason why the final reads failed.
    pub not_read: Option<String>,
    /// One line per partition with the result of comparing its replicas.
    pub replicas: Vec<String>,
    /// Descriptions of replicas that have diverged.
    pub differences: Vec<String>,
    /// The reason why the replicas could not be compared.
    pub not_compared: Option<String>,
    /// One line per node that summarizes the output of `stator check`.
    pub checks: Vec<String>,
    /// Problems found by `stator check` or while stopping the nodes.
    pub findings: Vec<String>,
    pub not_checked: Option<String>,
}

impl FinalChecks {
    /// Merges in the results of one of several clusters. `label` labels each message with that cluster.
    pub fn add(&mut self, one: FinalChecks, label: impl Fn(String) -> String) {
        let lines = [
            (&mut self.replicas, one.replicas),
            (&mut self.differences, one.differences),
            (&mut self.checks, one.checks),
            (&mut self.findings, one.findings),
        ];
        lines.into_iter().for_each(|(all, new)| all.extend(new.into_iter().map(&label)));
        let reasons = [
            (&mut self.not_healthy, one.not_healthy),
            (&mut self.not_compared, one.not_compared),
            (&mut self.not_checked, one.not_checked),
        ];
        reasons.into_iter().for_each(|(first, new)| *first = first.take().or(new.map(&label)));
    }
}

/// The check result of one workload in a run.
#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadResult {
    pub workload: String,
    /// The checker's result. It identifies the events that demonstrate a violation by their indexes in the full
    /// history.
    pub result: CheckResult,
    pub visualizations: Vec<Visualization>,
}

/// Porcupine's picture of a register history that is not linearizable.
#[derive(Clone, PartialEq, Debug)]
pub struct Visualization {
    pub key: String,
    /// A complete page, with scripts.
    pub html: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Ending {
    #[default]
    AsPlanned,
    /// The run was interrupted with Ctrl-C.
    Interrupted,
    /// The history reached the maximum number of operations that fits in memory.
    HistoryFull,
}

/// All data collected during a run.
#[derive(Clone, Debug, Default)]
pub struct RunRecord {
    /// The command line that repeats this run.
    pub command: String,
    pub seed: u64,
    pub version: String,
    pub cluster: String,
    pub duration_us: u64,
    pub ending: Ending,
    pub events: Vec<Event>,
    pub counts: Counts,
    pub faults_requested: Vec<String>,
    pub faults: Vec<FaultRecord>,
    pub observations: Vec<Observation>,
    pub workload_results: Vec<WorkloadResult>,
    /// Results of the final checks. `None` for an external database, unless healing or the final reads failed.
    pub final_checks: Option<FinalChecks>,
    /// Informational messages collected before and during the run.
    pub notes: Vec<String>,
}
