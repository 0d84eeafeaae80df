//! Divides a node's stream quota among the tables by max-min fairness.

use stator_item::TableId;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the tables whose writes must be throttled, given the size of each table's records.
///
/// Below the quota there are none. At the quota, tables that need less than an equal share keep what they have, and
/// those that have reached an equal share of the rest are returned. The others go on growing while the large streams
/// wait to expire. So from a quarter above the quota, every table with a hundredth of it is returned too.
pub(super) fn tables_over_their_share(sizes: &BTreeMap<TableId, u64>, quota_bytes: u64) -> BTreeSet<TableId> {
    let used_bytes: u64 = sizes.values().sum();
    if used_bytes < quota_bytes {
        return BTreeSet::new();
    }
    let mut ascending: Vec<u64> = sizes.values().copied().collect();
    ascending.sort_unstable();
    let (mut left_bytes, mut share_bytes) = (quota_bytes, 0);
    for (smaller, bytes) in ascending.iter().enumerate() {
        share_bytes = left_bytes / (ascending.len() - smaller) as u64;
        if *bytes >= share_bytes {
            break;
        }
        left_bytes -= bytes;
    }
    if used_bytes - quota_bytes >= quota_bytes / 4 {
        share_bytes = share_bytes.min(quota_bytes / 100);
    }
    sizes.iter().filter(|(_, bytes)| **bytes >= share_bytes).map(|(table, _)| *table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tables_at_their_fair_share_of_a_full_quota_are_throttled() {
        for (sizes, expected) in [
            (&[999][..], &[][..]),
            (&[1_000], &[0]),
            (&[990, 9, 1], &[0]),
            (&[600, 450], &[0]),
            (&[500, 500, 20], &[0, 1]),
            (&[1_000, 249], &[0]),
            (&[1_000, 241, 9], &[0, 1]),
        ] {
            let by_table = (0..).map(TableId).zip(sizes.iter().copied()).collect();
            let throttled: Vec<u64> = tables_over_their_share(&by_table, 1_000).iter().map(|table| table.0).collect();
            assert_eq!(throttled, expected, "{sizes:?}");
        }
    }
}
