//! Tests of the integrity check: an intact partition has no findings, and each kind of damage has its own finding.

mod damage;

use super::check;
use crate::testing::{Leader, Replica, TABLE, check_partition, table};
use bytes::Bytes;
use stator_item::{IndexNumber, key};
use stator_rows::{FamilyKind, items::COLLECTION_SIZES};

fn filled(local_indexes: bool) -> Replica {
    let mut leader = Leader::of(table(local_indexes, true));
    let lines = if local_indexes {
        "put a=1 r=1 n=5 s=p    -> ok log insert
         put a=1 r=2 n=6 i=3    -> ok log insert
         put a=2 r=1 s=q x=1    -> ok log insert
         put a=3 r=1 n=1        -> ok log insert
         delete a=3 r=1         -> ok log remove"
    } else {
        "put a=1 n=5 -> ok log insert\n put a=2 -> ok log insert\n delete a=2 -> ok log remove"
    };
    check_partition(&mut leader, lines);
    leader.replica
}

fn findings(replica: &Replica) -> Vec<String> {
    check(&replica.state, &replica.store).expect("reading the in-memory store cannot fail").findings
}

/// Returns the key of the first row of the given index.
fn first(replica: &Replica, index: IndexNumber) -> Vec<u8> {
    let (start, _) = key::prefix_bounds([&TABLE.0.to_be_bytes()[..], &index.0.to_be_bytes()].concat());
    let found = replica.store.family(FamilyKind::Items).find(|(row_key, _)| row_key.starts_with(&start));
    found.expect("the index should have a row").0.clone()
}

#[test]
fn intact_partitions_have_no_findings() {
    assert_eq!(findings(&Replica::new()), Vec::<String>::new());
    for local_indexes in [false, true] {
        assert_eq!(findings(&filled(local_indexes)), Vec::<String>::new());
    }
    let checked = check(&filled(true).state, &filled(true).store).expect("reading the in-memory store cannot fail");
    assert_eq!((checked.items, checked.index_entries, checked.changes), (3, 5, 5));
}

#[test]
fn check_reports_a_missing_row() {
    let cases = [
        (IndexNumber::ITEMS, "the counters say"),
        (IndexNumber(1), "its entry in the index by_n is missing or wrong"),
        (COLLECTION_SIZES, "its stored size differs"),
    ];
    for (index, expected) in cases {
        let mut replica = filled(true);
        let row_key = first(&replica, index);
        replica.store.rows.entry(FamilyKind::Items).or_default().remove(&row_key);
        let found = findings(&replica);
        assert!(found.iter().any(|finding| finding.contains(expected)), "{expected}: {found:?}");
    }
}

#[test]
fn check_reports_a_surplus_row() {
    for (index, expected) in [(IndexNumber(2), "index by_s has 3 entries"), (COLLECTION_SIZES, "3 stored sizes")] {
        let mut replica = filled(true);
        let mut row_key = first(&replica, index);
        row_key.push(1);
        replica.store.rows.entry(FamilyKind::Items).or_default().insert(row_key, Bytes::from_static(b"?"));
        let found = findings(&replica);
        assert!(found.iter().any(|finding| finding.contains(expected)), "{expected}: {found:?}");
    }
}

#[test]
fn check_reports_an_item_stored_under_the_wrong_key() {
    let mut replica = filled(false);
    let row_key = first(&replica, IndexNumber::ITEMS);
    let items = replica.store.rows.entry(FamilyKind::Items).or_default();
    let stored = items.remove(&row_key).expect("the row was just found");
    let mut foreign = row_key;
    *foreign.last_mut().expect("a row key is never empty") ^= 1;
    items.insert(foreign, stored);
    let found = findings(&replica);
    assert!(found.iter().any(|finding| finding.starts_with("item at ")), "{found:?}");
}

#[test]
fn check_reports_a_missing_change_record() {
    let mut replica = filled(false);
    let changes = replica.store.rows.entry(FamilyKind::Changes).or_default();
    let second = changes.keys().nth(1).expect("three change records were written").clone();
    changes.remove(&second);
    let found = findings(&replica);
    assert!(found.iter().any(|finding| finding.contains("expected sequence number 2")), "{found:?}");
    assert!(found.iter().any(|finding| finding.contains("has 2 records, and its counters say 3")), "{found:?}");
}

#[test]
fn findings_beyond_the_limit_are_only_counted() {
    let mut checked = super::CheckReport::default();
    (0..2 * super::FINDINGS_MAX).for_each(|_| checked.add_finding(String::new));
    assert_eq!((checked.findings.len(), checked.findings_count), (super::FINDINGS_MAX, 2 * super::FINDINGS_MAX as u64));
}
