//! Tests of the key ranges that a partition owns. Snapshots copy these ranges, and deleting the table clears them.

use super::*;
use crate::{
    apply,
    testing::{
        TABLE,
        features::{GLOBAL, key_of, replicate, written},
    },
};
use stator_catalog::LocalIndex;
use stator_commands::Close;
use stator_item::key;
use stator_rows::items::{COLLECTION_SIZES, EXPIRIES, TOMBSTONES, every_items_bounds};
use std::collections::BTreeSet;

/// Returns the leader of one of the two partitions of a table with five local indexes. The partition has rows of every
/// kind.
fn half(number: u64) -> Leader {
    let mut table = rich_table();
    let more = |number| LocalIndex { number: IndexNumber(number), ..table.local_indexes[0].clone() };
    let more = [4, 5].map(more);
    table.local_indexes.extend(more);
    let span = KeySpan::slice(number, 2);
    // The TTL index is divided into ranges of partition key hashes. Start the partition in the middle of such a range.
    let first = (0..20).map(|a| key_of(&format!("a={a}")).position()).filter(|at| span.contains(*at)).min();
    let span = KeySpan { first: first.expect("both halves contain items").token().start(), ..span };
    let mut leader = Leader::with(Replica::of(PartitionId(number), TABLE, span), table);
    leader.write(&replicate()).unwrap();
    for a in (0..20).filter(|a| span.contains(key_of(&format!("a={a}")).position())) {
        written(&mut leader, &format!("put a={a} r=1 n=1 s=x i=1 t=99"));
        written(&mut leader, &format!("delete a={a} r=2"));
    }
    leader
}

fn row_keys(leader: &Leader) -> Vec<Vec<u8>> {
    leader.replica.store.family(FamilyKind::Items).map(|(key, _)| key.clone()).collect()
}

#[test]
fn key_ranges_of_a_partition_contain_all_its_rows_and_none_of_another_partition() {
    let halves = [half(0), half(1)];
    let all = halves.each_ref().map(row_keys).concat();
    let indexes: BTreeSet<IndexNumber> = all.iter().filter_map(|row_key| key::row_key_index(row_key)).collect();
    assert_eq!(indexes, (0..=5).map(IndexNumber).chain([COLLECTION_SIZES, EXPIRIES, TOMBSTONES]).collect());
    for half in &halves {
        let state = &half.replica.state;
        for bounds in [state.items_bounds(), every_items_bounds(TABLE, state.span())] {
            let holds = |key: &&Vec<u8>| bounds.iter().any(|(start, end)| *key >= start && Some(*key) < end.as_ref());
            assert_eq!(all.iter().filter(holds).cloned().collect::<Vec<_>>(), row_keys(half));
        }
    }
}

#[test]
fn deleting_a_partition_keeps_the_rows_of_other_partitions_in_the_same_store() {
    let (mut closing, other) = (half(0), half(1));
    let others = other.replica.store.rows[&FamilyKind::Items].clone();
    closing.replica.store.rows.entry(FamilyKind::Items).or_default().extend(others);
    closing.write(&Close.into()).unwrap();
    assert_eq!(row_keys(&closing), row_keys(&other));
    let state = &closing.replica.state;
    assert!(state.remembered.is_empty() && state.counts().iter().all(|count| (count.items, count.bytes) == (0, 0)));
}

#[test]
fn global_index_partition_has_no_counts_or_key_ranges_for_local_indexes() {
    let state = index_leader(rich_table()).replica.state;
    assert_eq!(state.counts(), [IndexCount::default()]);
    assert_eq!(state.items_bounds(), [state.span().bounds(GLOBAL, IndexNumber::ITEMS)]);
}

#[test]
fn applying_a_log_entry_returns_the_earliest_ttl_expiry_of_the_written_items() {
    let mut leader = Leader::of(rich_table());
    for (lines, soonest) in [
        (&["put a=1 r=1 t=70", "put a=1 r=2 t=50", "put a=1 r=3 t=90"][..], Some(50)),
        (&["put a=1 r=2 t=80"], Some(80)),
        (&["delete a=1 r=1", "put a=2 r=1 n=5"], None),
    ] {
        lines.iter().for_each(|line| drop(leader.evaluate(&command(line))));
        let entry = leader.propose().unwrap();
        let applied = apply(entry.clone(), entry.term, &mut leader.replica.state.clone());
        assert_eq!(applied.writes.soonest_expiry_s(), soonest, "{lines:?}");
        leader.commit(&entry);
    }
}
