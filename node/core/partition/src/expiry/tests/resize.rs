//! Tests of the expiry index across splits and merges.

use super::*;
use crate::{
    test_helpers::{ask, resize_at, run_check, send_write, write_all},
    testing::{
        features::key_of,
        successors::{merge, split},
    },
};

const ITEMS: u64 = 400;

/// Completes the backfill, checks all rows, and returns whether a backfill was needed and how many items are indexed.
fn backfill_and_check(leader: &mut Leader) -> (bool, u64) {
    let was_filling = leader.replica.state.is_filling_expiries();
    while leader.replica.state.is_filling_expiries() {
        let page = ask(leader, ReadUnindexed);
        send_write(leader, IndexExpiries(*page));
    }
    let checked = run_check(&leader.replica);
    assert_eq!((checked.findings, checked.expiries), (Vec::new(), checked.items));
    (was_filling, checked.expiries)
}

#[test]
fn expiry_index_is_kept_at_the_start_of_a_slice_and_rebuilt_inside_a_slice() {
    for (cut, is_rebuilt) in [(Token(1 << 63), false), (Token(1 << 63 | 1 << 57), true)] {
        let mut source = Leader::of(TableDescription { streams: Vec::new(), ..described(1, Some("n"), false) });
        write_all(&mut source, (0..ITEMS).map(|a| format!("put a={a} n=5")));
        let [mut left, mut right] = split(&mut source, cut);
        assert!(!source.replica.state.has_expiries());
        let (of_left, of_right) = (backfill_and_check(&mut left), backfill_and_check(&mut right));
        assert_eq!((of_left.0, of_right.0, of_left.1 + of_right.1), (is_rebuilt, is_rebuilt, ITEMS));
        assert_eq!(backfill_and_check(&mut merge(&mut left, &mut right)), (is_rebuilt, ITEMS));
    }
}

#[test]
fn partitions_that_share_a_partition_key_each_expire_their_own_items() {
    let table = TableDescription { streams: Vec::new(), local_indexes: Vec::new(), ..described(1, Some("n"), true) };
    let mut source = Leader::of(table);
    write_all(&mut source, (0..9).map(|r| format!("put a=1 r={r} n={}", NOW_S - 1)));
    let cut = |r: u64| Some(key_of(&format!("a=1 r={r}")).position());
    let mut parts = resize_at(&mut [&mut source], cut(2));
    let mut upper = parts.remove(1);
    parts.extend(resize_at(&mut [&mut upper], cut(5)));
    for (part, items) in parts.iter_mut().zip([2, 3, 4]) {
        assert_eq!(backfill_and_check(part), (true, items));
        part.now_ms = NOW_S * 1_000 + 1;
        assert_eq!(sweep(part), items);
        assert_eq!(part.replica.store.family(FamilyKind::Items).count(), 0);
    }
}
