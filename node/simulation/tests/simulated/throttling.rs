//! Tests that tables are limited to their capacity, regardless of which node leads.

use stator_simulation::throttling::{multi_partition, violations};

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn throttled_writes_have_no_effect_and_throughput_matches_the_capacity() {
    for seed in 1..=3 {
        assert_eq!(violations(seed), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn one_node_serves_the_full_provisioned_throughput_for_requests_that_span_12_partitions() {
    assert_eq!(multi_partition::violations(1, 1), Vec::<String>::new());
}

#[test]
fn requests_spanning_twelve_partitions_reach_provisioned_throughput_on_three_nodes() {
    assert_eq!(multi_partition::violations(1, 3), Vec::<String>::new());
}
