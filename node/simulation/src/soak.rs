//! Summarizes many simulation runs, and reports how to reproduce a failing one.

use crate::{
    faults::Kind,
    run::{Outcome, RunSettings},
    shrink::shrink,
};
use clap::ValueEnum;
use stator_workloads::Counts;
use std::{collections::BTreeMap, fmt, time::Duration};

const VIOLATIONS_PRINTED_MAX: usize = 5;

/// Totals over many simulation runs.
#[derive(Default)]
pub struct SoakSummary {
    pub passed: u64,
    /// The seeds that failed.
    pub failed_seeds: Vec<u64>,
    faults: usize,
    counts: Counts,
    simulated: Duration,
    /// The number of passed runs that included each workload.
    workloads: BTreeMap<&'static str, u64>,
    pub took: Duration,
}

impl SoakSummary {
    pub fn add(&mut self, outcome: &Outcome) {
        if !outcome.violations.is_empty() {
            return self.failed_seeds.push(outcome.seed);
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

impl fmt::Display for SoakSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { succeeded, failed, unknown, .. } = self.counts;
        let (simulated, took) = (self.simulated.as_secs_f64(), self.took.as_secs_f64());
        writeln!(
            f,
            "{} seeds passed: {} faults; {succeeded} operations succeeded, {failed} failed, {unknown} unknown; {:.1} \
             simulated hours in {took:.1} s ({:.0} simulated seconds per second)",
            self.passed,
            self.faults,
            simulated / 3_600.0,
            simulated / took.max(0.001),
        )?;
        let workloads: Vec<String> = self.workloads.iter().map(|(name, count)| format!("{name} {count}")).collect();
        write!(f, "by workload: {}", workloads.join(", "))?;
        if !self.failed_seeds.is_empty() {
            write!(f, "\n{} FAILED: {:?}", self.failed_seeds.len(), self.failed_seeds)?;
        }
        Ok(())
    }
}

/// Describes the violations of a failed run and the command that reproduces it.
pub fn describe(outcome: &Outcome, settings: &RunSettings) -> String {
    let (seed, workloads, violations) = (outcome.seed, outcome.workloads.join(", "), first_violations(outcome));
    let repro_command = command(seed, settings);
    format!(
        "seed {seed} FAILED, with workloads {workloads}\n{violations}\nto reproduce: {repro_command} --trace trace.txt"
    )
}

/// Shrinks the faults of a failing seed. Returns a report of the remaining faults and the outcome of the run with only
/// those.
pub fn shrink_and_describe(failing: Outcome, settings: &RunSettings) -> (String, Outcome) {
    let (left, smallest) = shrink(failing, settings);
    let repro_command = command(smallest.seed, &RunSettings { only_faults: Some(left.clone()), ..settings.clone() });
    let mut lines = vec![format!("the seed still fails with only {} faults: {repro_command}", left.len())];
    lines.extend(left.iter().zip(&smallest.faults).map(|(number, fault)| format!("  {number}: {fault}")));
    lines.push(first_violations(&smallest));
    (lines.join("\n"), smallest)
}

/// Formats only the first few violations, because most later ones are consequences. For example, an aborted run also
/// lacks its final reads.
fn first_violations(outcome: &Outcome) -> String {
    let (first, rest) = outcome.violations.split_at(outcome.violations.len().min(VIOLATIONS_PRINTED_MAX));
    let more = (!rest.is_empty()).then(|| format!("\nand {} more", rest.len()));
    first.join("\n") + &more.unwrap_or_default()
}

fn command(seed: u64, settings: &RunSettings) -> String {
    let mut command = format!("stator-sim --seed {seed} --seconds {}", settings.fault_duration.as_secs());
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
    if !settings.forces_resizes {
        command += " --no-resizes";
    }
    if let Some(faults) = &settings.only_faults {
        command += &format!(" --faults {}", faults.iter().map(usize::to_string).collect::<Vec<_>>().join(","));
    }
    command
}
