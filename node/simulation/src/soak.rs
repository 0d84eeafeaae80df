//! Many runs: what they come to, and what is kept of one that fails.

use crate::{
    faults::Kind,
    run::{Outcome, RunSettings},
    shrink::shrink,
};
use clap::ValueEnum;
use stator_workloads::Counts;
use std::{collections::BTreeMap, fmt, time::Duration};

const VIOLATIONS_TOLD_MAX: usize = 5;

/// The sum of runs.
#[derive(Default)]
pub struct Record {
    pub passed: u64,
    /// The seeds that failed.
    pub finds: Vec<u64>,
    faults: usize,
    counts: Counts,
    simulated: Duration,
    /// How many of the runs that passed had each workload.
    workloads: BTreeMap<&'static str, u64>,
    pub took: Duration,
}

impl Record {
    pub fn add(&mut self, outcome: &Outcome) {
        if !outcome.violations.is_empty() {
            return self.finds.push(outcome.seed);
        }
        self.passed += 1;
        self.faults += outcome.faults.len();
        self.counts.succeeded += outcome.counts.succeeded;
        self.counts.failed += outcome.counts.failed;
        self.counts.unknown += outcome.counts.unknown;
        self.simulated += outcome.simulated;
        outcome.workloads.iter().for_each(|workload| *self.workloads.entry(workload).or_default() += 1);
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { succeeded, failed, unknown, .. } = self.counts;
        let (simulated, took) = (self.simulated.as_secs_f64(), self.took.as_secs_f64());
        writeln!(
            f,
            "{} seeds passed: {} faults; {succeeded} operations succeeded, {failed} failed, {unknown} unknown; {:.1} simulated hours in \
             {took:.1} s ({:.0} seconds a second)",
            self.passed,
            self.faults,
            simulated / 3_600.0,
            simulated / took.max(0.001),
        )?;
        let workloads: Vec<String> = self.workloads.iter().map(|(name, count)| format!("{name} {count}")).collect();
        write!(f, "by workload: {}", workloads.join(", "))?;
        if !self.finds.is_empty() {
            write!(f, "\n{} FAILED: {:?}", self.finds.len(), self.finds)?;
        }
        Ok(())
    }
}

/// What was not true in a run, and the command that repeats it.
pub fn describe(outcome: &Outcome, settings: &RunSettings) -> String {
    let (seed, workloads, violations) = (outcome.seed, outcome.workloads.join(", "), first_violations(outcome));
    let again = command(seed, settings);
    format!("seed {seed} FAILED, with workloads {workloads}\n{violations}\nagain: {again} --trace trace.txt")
}

/// Looks for the fewest faults with which the seed still fails, and tells of these. Also gives the run with them.
pub fn smallest(failing: Outcome, settings: &RunSettings) -> (String, Outcome) {
    let (left, smallest) = shrink(failing, settings);
    let again = command(smallest.seed, &RunSettings { only_faults: Some(left.clone()), ..settings.clone() });
    let mut lines = vec![format!("it fails with {} faults as well: {again}", left.len())];
    lines.extend(left.iter().zip(&smallest.faults).map(|(number, fault)| format!("  {number}: {fault}")));
    lines.push(first_violations(&smallest));
    (lines.join("\n"), smallest)
}

/// Most of the later ones follow from the first: a run that is broken off has no last reads.
fn first_violations(outcome: &Outcome) -> String {
    let (first, rest) = outcome.violations.split_at(outcome.violations.len().min(VIOLATIONS_TOLD_MAX));
    let more = (!rest.is_empty()).then(|| format!("\nand {} more", rest.len()));
    first.join("\n") + &more.unwrap_or_default()
}

fn command(seed: u64, settings: &RunSettings) -> String {
    let mut command = format!("stator-sim --seed {seed} --seconds {}", settings.torment.as_secs());
    if let Some(nodes) = settings.nodes_count {
        command += &format!(" --nodes {nodes}");
    }
    if !settings.workloads.is_empty() {
        command += &format!(" --workloads {}", settings.workloads.join(","));
    }
    if !settings.kinds.is_empty() {
        let kinds = settings.kinds.iter().filter_map(Kind::to_possible_value);
        command += &format!(" --kinds {}", kinds.map(|kind| kind.get_name().to_owned()).collect::<Vec<_>>().join(","));
    }
    if let Some(faults) = &settings.only_faults {
        command += &format!(" --faults {}", faults.iter().map(usize::to_string).collect::<Vec<_>>().join(","));
    }
    command
}
