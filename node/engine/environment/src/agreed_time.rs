//! Derives a common time from the differing clocks of several nodes or regions.

/// Returns the lower median of `clocks`, which is the latest time that more than half of them have reached. Returns
/// `None` if `clocks` covers fewer than half of the `nodes_count` nodes, because a single wrong clock could then
/// determine the result.
pub fn agreed_ms(mut clocks: Vec<u64>, nodes_count: usize) -> Option<u64> {
    if 2 * clocks.len() < nodes_count {
        return None;
    }
    clocks.sort_unstable();
    clocks.get(clocks.len().saturating_sub(1) / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_is_the_lower_median_of_node_clocks_if_at_least_half_are_known() {
        for (clocks, nodes_count, agreed) in [
            (vec![5], 1, Some(5)),
            (vec![90, 5], 2, Some(5)),
            (vec![90], 2, Some(90)),
            (vec![90, 5, 6], 3, Some(6)),
            (vec![1, 6, 5], 3, Some(5)),
            (vec![90, 5], 3, Some(5)),
            (vec![90], 3, None),
            (vec![90, 91, 5, 6], 4, Some(6)),
            (vec![90, 91, 5], 5, Some(90)),
            (vec![90, 91], 5, None),
            (vec![], 0, None),
        ] {
            assert_eq!(
                agreed_ms(clocks.clone(), nodes_count),
                agreed,
                "clock readings {clocks:?} in a cluster of {nodes_count} nodes"
            );
        }
    }
}
