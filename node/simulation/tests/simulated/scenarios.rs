//! Checks that every scenario passes, and that each one reaches the situation that it is meant to test.

use stator_simulation::scenarios::{Scenario, all};
use std::{
    iter,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// A scenario must reach its situation with one of this many seeds.
const SEEDS_MAX: u64 = 3;

/// Runs a scenario with `seeds_min` seeds, and with more if it has not reached its situation by then.
fn failures(scenario: &Scenario, seeds_min: u64) -> Vec<String> {
    let mut checks = 0;
    let mut found = Vec::new();
    for seed in 1..=SEEDS_MAX {
        let result = (scenario.run)(seed);
        found.extend(result.violations.into_iter().map(|broken| format!("{}, seed {seed}: {broken}", scenario.name)));
        checks += result.checks;
        if checks > 0 && seed >= seeds_min {
            return found;
        }
    }
    found.push(format!("{}: the scenario never reached the situation that it tests", scenario.name));
    found
}

/// Uses every core, because this is the last test of `make test` to finish.
fn assert_all_pass(seeds_min: u64) {
    let next = AtomicUsize::new(0);
    let work = || -> Vec<String> {
        let scenarios = iter::from_fn(|| all().nth(next.fetch_add(1, Ordering::Relaxed)));
        scenarios.flat_map(|scenario| failures(scenario, seeds_min)).collect()
    };
    let failures: Vec<String> = thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no scenario panics")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn all_scenarios_pass_with_one_seed() {
    assert_all_pass(1);
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn all_scenarios_pass_with_three_seeds() {
    assert_all_pass(SEEDS_MAX);
}
