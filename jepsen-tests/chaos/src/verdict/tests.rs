use super::*;
use crate::record::{FaultRecord, WorkloadResult};
use stator_workloads::{history::Counts, workload::CheckResult};

/// Returns the record of a run that passes all checks.
pub(crate) fn valid_run() -> RunRecord {
    let fault = FaultRecord {
        name: "kill".to_owned(),
        description: "kill -9 of node 2".to_owned(),
        evidence: Some("gone".to_owned()),
        ..FaultRecord::default()
    };
    RunRecord {
        command: "stator-chaos run".to_owned(),
        seed: 1,
        version: "0".to_owned(),
        cluster: "three nodes".to_owned(),
        duration_us: 1_000_000,
        ending: Ending::AsPlanned,
        events: Vec::new(),
        counts: Counts { succeeded: 1_000, failed: 5, unknown: 5 },
        faults_requested: vec!["kill".to_owned()],
        faults: vec![fault],
        observations: Vec::new(),
        workload_results: vec![WorkloadResult {
            workload: "register".to_owned(),
            result: CheckResult::default(),
            visualizations: Vec::new(),
        }],
        final_checks: Some(FinalChecks::default()),
        notes: Vec::new(),
    }
}

fn verdict(change: impl FnOnce(&mut RunRecord)) -> Verdict {
    let mut record = valid_run();
    change(&mut record);
    worst(&checks(&record))
}

#[test]
fn run_without_violations_is_valid() {
    assert_eq!(verdict(|_| {}), Verdict::Valid);
    // The final checks of replicas and stored data are skipped for an external database. The verdict is still valid.
    assert_eq!(verdict(|record| record.final_checks = None), Verdict::Valid);
    assert_eq!(verdict(|record| (record.ending, record.faults) = (Ending::Interrupted, Vec::new())), Verdict::Valid);
}

#[test]
fn verdict_is_unknown_if_the_run_tested_nothing() {
    let unknown: [fn(&mut RunRecord); 7] = [
        |record| record.counts.succeeded = 0,
        |record| record.counts = Counts { succeeded: 9, failed: 991, unknown: 0 },
        |record| record.faults[0].evidence = None,
        |record| record.faults[0].error = Some("no".to_owned()),
        |record| record.faults.clear(),
        |record| record.workload_results[0].result.undecided.push("too hard".to_owned()),
        |record| record.ending = Ending::HistoryFull,
    ];
    for (number, change) in unknown.into_iter().enumerate() {
        assert_eq!(verdict(change), Verdict::Unknown, "case {number}");
    }
}

#[test]
fn verdict_is_invalid_if_a_check_finds_a_violation_even_if_another_is_unknown() {
    let invalid: [fn(&mut RunRecord); 6] = [
        |record| record.workload_results[0].result.add_violation("linearizable", "it was not".to_owned(), vec![1]),
        |record| record.faults[0].findings.push("it went on".to_owned()),
        |record| {
            record.final_checks.as_mut().expect("final checks are present").differences.push("partition 1".to_owned())
        },
        |record| record.final_checks.as_mut().expect("final checks are present").findings.push("a row".to_owned()),
        |record| {
            record.final_checks.as_mut().expect("final checks are present").not_healthy = Some("a node".to_owned())
        },
        |record| record.final_checks.as_mut().expect("final checks are present").not_read = Some("a row".to_owned()),
    ];
    for (number, change) in invalid.into_iter().enumerate() {
        let with_unknown = |record: &mut RunRecord| {
            change(record);
            record.counts.succeeded = 0;
        };
        assert_eq!(verdict(with_unknown), Verdict::Invalid, "case {number}");
    }
}
