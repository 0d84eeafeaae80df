//! Tables are held to their capacity, whoever leads.

use stator_simulation::throttling::{multi_partition, violations};

#[test]
fn a_throttled_write_has_no_effect_and_a_table_settles_to_its_rate() {
    for seed in 1..=3 {
        assert_eq!(violations(seed), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn requests_over_twelve_partitions_get_their_capacity_on_one_node() {
    assert_eq!(multi_partition::violations(1, 1), Vec::<String>::new());
}

#[test]
fn requests_over_twelve_partitions_get_their_capacity_on_three_nodes() {
    assert_eq!(multi_partition::violations(1, 3), Vec::<String>::new());
}
