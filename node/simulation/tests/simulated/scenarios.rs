//! Checks that every scenario passes, and that each one reaches the situation that it is meant to test.

use stator_simulation::scenarios::{ALL, Scenario};

const SEEDS: std::ops::RangeInclusive<u64> = 1..=3;

fn failures(scenario: &Scenario) -> Vec<String> {
    let mut moments = 0;
    let mut found = Vec::new();
    for seed in SEEDS {
        let result = (scenario.run)(seed);
        found.extend(result.violations.into_iter().map(|broken| format!("{}, seed {seed}: {broken}", scenario.name)));
        moments += result.checks;
    }
    if moments == 0 {
        found.push(format!("{}: the scenario never reached the situation that it tests", scenario.name));
    }
    found
}

#[test]
fn all_scenarios_pass() {
    let failures: Vec<String> = ALL.iter().flat_map(failures).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
