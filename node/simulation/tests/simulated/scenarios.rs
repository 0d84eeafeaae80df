//! Checks that every scenario passes, and that each one reaches the situation that it is meant to test.

use stator_simulation::scenarios::{ALL, Scenario};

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

fn assert_all_pass(seeds_min: u64) {
    let failures: Vec<String> = ALL.iter().flat_map(|scenario| failures(scenario, seeds_min)).collect();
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
