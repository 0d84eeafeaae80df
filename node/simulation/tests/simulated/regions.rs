//! Tests global tables that are replicated across several regions.

use stator_simulation::regions::run;

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn regions_converge_under_random_faults() {
    // Seeds 1 to 3 are covered by the test that runs all scenarios.
    for seed in 4..=12 {
        assert_eq!(run(seed).violations, Vec::<String>::new(), "seed {seed}");
    }
}
