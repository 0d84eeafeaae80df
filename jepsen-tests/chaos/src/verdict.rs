//! Computes the verdict of a run. A run that did not test anything gets the verdict "unknown", not "valid".

use crate::record::{Ending, FinalChecks, RunRecord};
use std::{fmt, process::ExitCode};

/// Minimum share of successful operations, per thousand. Below it, the verdict is unknown.
const SUCCEEDED_PER_MILLE_MIN: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    Valid,
    Unknown,
    Invalid,
}

impl Verdict {
    pub fn exit_code(self) -> ExitCode {
        ExitCode::from(match self {
            Verdict::Valid => 0,
            Verdict::Unknown => 3,
            Verdict::Invalid => 4,
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Verdict::Valid => "valid",
            Verdict::Unknown => "unknown",
            Verdict::Invalid => "INVALID",
        })
    }
}

/// The result of one check of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub name: String,
    pub verdict: Verdict,
    /// The reasons why the check is invalid or unknown.
    pub reasons: Vec<String>,
}

impl Check {
    fn of(name: impl Into<String>, violations: Vec<String>, unknowns: Vec<String>) -> Check {
        let verdict = if !violations.is_empty() {
            Verdict::Invalid
        } else if !unknowns.is_empty() {
            Verdict::Unknown
        } else {
            Verdict::Valid
        };
        Check { name: name.into(), verdict, reasons: [violations, unknowns].concat() }
    }
}

/// Returns all checks of a run. The run's verdict is the worst of their verdicts.
pub fn checks(record: &RunRecord) -> Vec<Check> {
    let mut checks: Vec<Check> = record
        .workload_results
        .iter()
        .map(|workload_result| {
            let violations = workload_result.result.violations.iter();
            let violations = violations.map(|violation| format!("{}: {}", violation.property, violation.explanation));
            Check::of(
                format!("workload {}", workload_result.workload),
                violations.collect(),
                workload_result.result.undecided.clone(),
            )
        })
        .collect();
    checks.push(Check::of("operations succeed", Vec::new(), operations(record)));
    checks.push(faults(record));
    checks.extend(record.final_checks.as_ref().map(final_check_verdicts).into_iter().flatten());
    checks
}

pub fn worst(checks: &[Check]) -> Verdict {
    checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Unknown)
}

fn operations(record: &RunRecord) -> Vec<String> {
    let counts = &record.counts;
    let all = counts.succeeded + counts.failed + counts.unknown;
    let too_few = counts.succeeded * 1_000 < all * SUCCEEDED_PER_MILLE_MIN || counts.succeeded == 0;
    let mut unknowns = Vec::new();
    if too_few {
        unknowns
            .push(format!("only {} of {all} operations succeeded, so there is too little to check", counts.succeeded));
    }
    if record.ending == Ending::HistoryFull {
        unknowns.push("the run ended early because its history would not fit in memory".to_owned());
    }
    unknowns
}

fn faults(record: &RunRecord) -> Check {
    let violations = record.faults.iter().flat_map(|fault| {
        fault.findings.iter().map(|finding| format!("{} ({}): {finding}", fault.name, fault.description))
    });
    let mut unknowns: Vec<String> = Vec::new();
    for fault in &record.faults {
        match (&fault.error, &fault.evidence) {
            (Some(error), _) => unknowns.push(format!("{} ({}): {error}", fault.name, fault.description)),
            (None, None) => unknowns.push(format!("{} ({}) had no effect", fault.name, fault.description)),
            (None, Some(_)) => {}
        }
    }
    let never =
        record.faults_requested.iter().filter(|requested| !record.faults.iter().any(|fault| fault.name == **requested));
    let never: Vec<&str> = never.map(String::as_str).collect();
    if !never.is_empty() && record.ending == Ending::AsPlanned {
        unknowns.push(format!("these faults were never injected: {}; increase --duration", never.join(", ")));
    }
    Check::of("faults take effect, and nodes react correctly", violations.collect(), unknowns)
}

fn final_check_verdicts(results: &FinalChecks) -> Vec<Check> {
    let read: Vec<String> = results.not_read.iter().cloned().collect();
    vec![
        // All faults have been healed by now, so a failure to recover is a violation.
        Check::of("the cluster becomes healthy again", results.not_healthy.iter().cloned().collect(), Vec::new()),
        Check::of("the final reads succeed", read, Vec::new()),
        Check::of("replicas are equal", results.differences.clone(), results.not_compared.iter().cloned().collect()),
        Check::of("stored data is intact", results.findings.clone(), results.not_checked.iter().cloned().collect()),
    ]
}

#[cfg(test)]
pub(crate) mod tests;
