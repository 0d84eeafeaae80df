use super::*;
use crate::testing::{assert_valid, assert_violation, event, unknown};

fn set() -> Set {
    Set::new("t".to_owned())
}

fn put(member: i64) -> (Operation, Answer) {
    (set().put(member), Answer::Written(None))
}

fn delete(member: i64) -> (Operation, Answer) {
    (set().delete(member), Answer::Written(None))
}

fn stored(member: i64) -> Item {
    let mut item = key_item(member);
    item.insert("v".to_owned(), content(member).into());
    item
}

/// Builds the event for one page that returns `members`. `more` says whether further pages follow.
fn page(started_us: u64, reading: ReadKind, members: &[i64], more: bool) -> Event {
    let items: Vec<Item> = members.iter().map(|member| stored(*member)).collect();
    let next = more.then(|| items.last().map(|_| key_item(members[members.len() - 1])).unwrap_or_default());
    let answer = Answer::Page { items, next };
    Event { group: 1, ..event(started_us, started_us + 9, (set().page(reading, Some(2), None), answer)) }
}

const QUERY: ReadKind = ReadKind::Query { collection: 0, backward: false };

#[test]
fn checker_accepts_a_paginated_query_that_returns_every_written_item() {
    assert_valid(
        &set(),
        &[
            event(0, 9, put(3)),
            event(0, 9, put(6)),
            event(0, 9, put(9)),
            page(10, QUERY, &[3, 6], true),
            page(20, QUERY, &[9], false),
        ],
    );
    let backward = ReadKind::Query { collection: 0, backward: true };
    assert_valid(&set(), &[event(0, 9, put(3)), event(0, 9, put(6)), page(10, backward, &[6, 3], false)]);
    // A Query need not return members of other partition keys.
    assert_valid(&set(), &[event(0, 9, put(4)), page(10, QUERY, &[], false)]);
}

#[test]
fn item_added_or_removed_during_a_paginated_read_may_or_may_not_be_returned() {
    for seen in [&[3][..], &[]] {
        assert_valid(&set(), &[event(5, 25, put(3)), page(10, QUERY, seen, false)]);
        assert_valid(&set(), &[event(0, 4, put(3)), event(5, 25, delete(3)), page(10, QUERY, seen, false)]);
        assert_valid(&set(), &[unknown(0, put(3).0), page(10, QUERY, seen, false)]);
        assert_valid(&set(), &[event(0, 2, put(3)), unknown(4, delete(3).0), page(10, QUERY, seen, false)]);
    }
    // An unfinished read is not checked for missing members.
    assert_valid(&set(), &[event(0, 9, put(3)), event(0, 9, put(6)), page(10, QUERY, &[3], true)]);
}

#[test]
fn missing_phantom_duplicate_or_misordered_items_are_violations() {
    let scan = ReadKind::Scan;
    assert_violation(&set(), &[event(0, 9, put(3)), page(10, QUERY, &[], false)]);
    assert_violation(&set(), &[event(0, 9, put(4)), page(10, scan, &[], false)]);
    assert_violation(&set(), &[page(10, QUERY, &[3], false)]);
    assert_violation(&set(), &[event(0, 4, put(3)), event(5, 9, delete(3)), page(10, QUERY, &[3], false)]);
    assert_violation(&set(), &[event(20, 29, put(3)), page(5, QUERY, &[3], false)]);
    assert_violation(&set(), &[event(0, 9, put(3)), page(10, scan, &[3], true), page(20, scan, &[3], false)]);
    assert_violation(&set(), &[event(0, 9, put(3)), event(0, 9, put(6)), page(10, QUERY, &[6, 3], false)]);
    assert_violation(&set(), &[event(0, 9, put(4)), page(10, QUERY, &[4], false)]);
    let three = [event(0, 9, put(3)), event(0, 9, put(6)), event(0, 9, put(9)), page(10, QUERY, &[3, 6, 9], false)];
    assert_violation(&set(), &three);
    // An item with one member's key and another member's payload is a violation.
    let mut mixed = page(10, QUERY, &[3], false);
    let Some(Ok(Answer::Page { items, .. })) = &mut mixed.outcome else { panic!("expected a page response") };
    items[0].insert("v".to_owned(), content(6).into());
    assert_violation(&set(), &[event(0, 9, put(3)), mixed]);
}
