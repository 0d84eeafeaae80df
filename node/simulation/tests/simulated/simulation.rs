//! Tests the simulation itself: it is deterministic and can detect bugs. In addition, `make coverage` runs hundreds
//! of seeds with `stator-sim`.

use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, Change, TableSpec};
use stator_simulation::{
    run::{RunSettings, run, run_reliable},
    shrink::shrink,
    swarm::mix,
};
use std::time::Duration;

fn settings() -> RunSettings {
    RunSettings { fault_duration: Duration::from_secs(8), keep_trace: true, ..RunSettings::default() }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 2] {
        let (one, other) = (run(seed, &settings()), run(seed, &settings()));
        let first = one.trace.iter().zip(&other.trace).find(|(ours, theirs)| ours != theirs);
        assert_eq!(first, None, "the two runs of seed {seed} diverge at this trace line");
        assert_eq!(one, other);
        assert_eq!(one.violations, Vec::<String>::new());
    }
}

#[test]
fn different_seeds_give_different_runs() {
    assert_ne!(run(3, &settings()).trace, run(4, &settings()).trace);
}

#[test]
fn balancer_runs_in_a_quarter_of_the_mixed_seeds_and_never_without_resizes() {
    let count = |settings: RunSettings| (0..400).filter(|seed| mix(*seed, &settings).balancer.is_some()).count();
    assert!((60..140).contains(&count(settings())));
    assert_eq!(count(RunSettings { forces_resizes: false, ..settings() }), 0);
    assert_eq!(count(RunSettings { workloads: vec!["register"], ..settings() }), 0);
}

/// These seeds choose 64-byte backup files. They would also choose a restore memory limit below 1,000 bytes, and a
/// restore would then take minutes. The simulation must raise that limit.
#[test]
fn simulation_gives_restores_more_memory_if_it_chooses_tiny_backup_files() {
    for seed in [508, 1883] {
        let archive = mix(seed, &settings()).archive.expect("cross-feature uses the archive").settings;
        assert_eq!(archive.file_bytes, 64, "seed {seed}");
        assert!((4_000..8_000).contains(&archive.fold_bytes_max), "seed {seed}: {archive:?}");
    }
}

/// If the leader lease lasts far longer than the time for which followers refuse to vote, a deposed leader serves stale
/// reads. The checker must catch that, and the failing run must shrink to fewer faults.
#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn stale_reads_from_an_overlong_leader_lease_are_detected() {
    let workloads = vec!["register"];
    let mut settings = RunSettings { fault_duration: Duration::from_secs(20), workloads, ..RunSettings::default() };
    settings.cluster.consensus.lease_ms = 30_000;
    // The state that this needs is more likely without resizes, and if every node leads a partition.
    settings.cluster.cluster.partitions_of_new_table = Some(4);
    settings.forces_resizes = false;
    let caught = (1..=300)
        .map(|seed| run(seed, &settings))
        .find(|outcome| outcome.violations.iter().any(|text| text.contains("an item is linearizable")));
    let caught = caught.expect("300 seeds did not show a stale read");
    let (all, (left, smallest)) = (caught.faults.len(), shrink(caught, &settings));
    assert!(left.len() < all && !smallest.violations.is_empty(), "{left:?} of {all} faults");
}

/// No task would sync such a write, so the disk would appear to hang for the node's next process.
#[test]
fn workload_that_calls_a_crashed_node_writes_nothing_to_its_log() {
    run_reliable(1, AllSettings::default(), async |cluster| {
        let id = cluster.add(1.0).await.expect("the node starts");
        let node = cluster.node(id).expect("the node runs");
        cluster.crash(id);
        let table = Box::new(TableSpec::plain("late", "pk", BillingSpec::OnDemand { throughput: None }));
        let change = Change::CreateTable { table, partitions: Some(1), tables_max: None, avoid: Vec::new() };
        let timeout = Duration::from_secs(1);
        let changed = tokio::time::timeout(timeout, node.change(change, node.deadline(timeout))).await;
        assert!(!matches!(changed, Ok(Ok(_))));
        assert_eq!(cluster.disk(id, |disk| disk.log.waiting()), Some(0));
    });
}
