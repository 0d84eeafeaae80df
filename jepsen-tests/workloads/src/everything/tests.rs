//! Tests the checker of the `everything` workload with handwritten valid and invalid histories.

use super::{
    item::{ITEM_BYTES_MAX, size},
    requests::update,
    *,
};
use crate::{
    client::{Expression, Padding},
    global_index::read_index,
    testing::{assert_valid, assert_violation, event, unknown, with_latest_s},
};

const ITEM: ItemId = (0, 1);
/// An item in the table that gets deleted and recreated.
const OTHER_ITEM: ItemId = (2, 1);
/// Expiry time of the first items written, in Unix seconds.
const SOON_S: i64 = LONG_AGO_S + 1_000_000;

fn workload() -> Everything {
    Everything::new("t")
}

fn new(value: i64, expires: i64) -> Item {
    new_item(ITEM, value, [("expires", Some(expires.into())), ("grade", Some(1.into()))])
}

fn put(value: i64, expires: i64, condition: Option<Expression>) -> Operation {
    Operation::Put { table: "t".to_owned(), item: new(value, expires), condition }
}

fn was(value: i64) -> Option<Expression> {
    Some(Expression::new("v = :was", [(":was", value.into())]))
}

fn done(operation: Operation) -> (Operation, Answer) {
    (operation, Answer::Written(None))
}

fn read(seen: Option<Item>) -> (Operation, Answer) {
    let key = key_item(ITEM);
    (Operation::Get { table: "t".to_owned(), key, consistency: Consistency::Strong }, Answer::Item(seen))
}

fn seen_in(index: &str, items: Vec<Item>) -> (Operation, Answer) {
    (read_index("t", index, None, None), Answer::Page { items, next: None })
}

fn transaction(codes: &[&str]) -> (Operation, Answer) {
    let write = |collection, value| TransactItem::Put {
        table: workload().table(collection).to_owned(),
        item: new_item((collection, 1), value, []),
        condition: was(1),
    };
    let writes = vec![write(ITEM.0, 21), write(OTHER_ITEM.0, 22)];
    let codes = codes.iter().map(|code| (*code).to_owned()).collect();
    (Operation::TransactWrite { writes, token: None }, Answer::Cancelled(codes))
}

/// Asserts whether the per-item checks accept `history`. The stream is not checked. For events without an upper bound
/// on the database's clocks (`latest_s`), the bound is `SOON_S`, the expiry time of the first items.
#[track_caller]
fn assert_validity(history: &[Event], is_valid: bool) {
    let mut result = CheckResult::default();
    let in_time = |event: &Event| with_latest_s(event.latest_s.unwrap_or(SOON_S), event.clone());
    check_items(&history.iter().map(in_time).collect::<Vec<_>>(), &workload().tables[1], &mut result);
    assert_eq!(result.is_valid(), is_valid, "{result:#?}");
}

#[test]
fn update_changes_only_the_attributes_it_names() {
    let first = event(0, 9, done(put(1, SOON_S, None)));
    let update = Operation::Update {
        table: "t".to_owned(),
        key: key_item(ITEM),
        update: update(2, [("expires", Some("never".into())), ("grade", None)].into_iter()),
        condition: None,
    };
    let left = new_item(ITEM, 2, [("expires", Some("never".into()))]);
    let changed = event(10, 19, (update.clone(), Answer::Written(Some(left.clone()))));
    assert_validity(&[first.clone(), changed, event(20, 29, read(Some(left.clone())))], true);
    assert_validity(&[first.clone(), event(10, 19, (update, Answer::Written(Some(new(2, SOON_S)))))], false);
    assert_validity(&[first, event(20, 29, read(Some(left)))], false);
}

#[test]
fn item_may_disappear_only_after_its_expiry_time() {
    let due = event(0, 9, done(put(1, SOON_S, None)));
    assert_validity(&[due.clone(), event(10, 19, read(Some(new(1, SOON_S)))), event(20, 29, read(None))], true);
    assert_validity(&[due.clone(), event(10, 19, read(None)), event(20, 29, read(Some(new(1, SOON_S))))], false);
    let absent_at = |second| with_latest_s(second, event(20, 29, read(None)));
    assert_validity(&[due.clone(), absent_at(SOON_S)], true);
    assert_validity(&[due.clone(), absent_at(SOON_S - 1)], false);
    for expires in [LONG_AGO_S, SOON_S + DAY_S] {
        assert_validity(&[due.clone(), event(10, 19, done(put(2, expires, None))), absent_at(SOON_S)], false);
    }
}

#[test]
fn write_may_fail_its_condition_only_if_the_condition_is_false_for_the_item() {
    let stays = SOON_S + DAY_S;
    let first = event(0, 9, done(put(1, SOON_S, None)));
    let second = event(10, 19, done(put(2, stays, None)));
    let refusal = |from, to, value| event(from, to, (put(3, stays, was(value)), Answer::ConditionFailed));
    assert_validity(&[first.clone(), second.clone(), refusal(20, 29, 1)], true);
    assert_validity(&[first.clone(), second.clone(), refusal(20, 29, 2)], false);
    assert_validity(&[first.clone(), second.clone(), refusal(15, 29, 2)], true);
    // A rejected write must never be visible, but a write with an unknown outcome may be.
    let late = [event(30, 39, read(Some(new(3, stays)))), event(30, 39, seen_in(GLOBAL_INDEX, vec![new(3, stays)]))];
    for late in late {
        assert_validity(&[first.clone(), second.clone(), refusal(20, 29, 1), late.clone()], false);
        assert_validity(&[first.clone(), second.clone(), unknown(20, put(3, stays, None)), late], true);
    }
}

#[test]
fn checker_rejects_a_cancellation_reason_reported_for_the_wrong_transaction_item() {
    let first = event(0, 9, done(put(1, LONG_AGO_S, None)));
    assert_validity(&[first.clone(), event(10, 19, transaction(&["None", "ConditionalCheckFailed"]))], true);
    assert_validity(&[first.clone(), event(10, 19, transaction(&["ConditionalCheckFailed", "None"]))], false);
    assert_validity(&[first, event(10, 19, transaction(&["TransactionConflict", "None"]))], true);
}

#[test]
fn read_by_key_may_see_a_transaction_before_a_query_does_but_not_after_its_response() {
    let written = new(1, LONG_AGO_S);
    let writes = vec![TransactItem::Put { table: "t".to_owned(), item: written.clone(), condition: None }];
    let transaction = event(0, 50, done(Operation::TransactWrite { writes, token: None }));
    let (get, seen) = read(Some(written));
    let (table, of) = ("t".to_owned(), query(ITEM.0, None));
    let page = Operation::Page { table, of, consistency: Consistency::Strong, limit: None, after: None };
    let missed = |from, to| event(from, to, (page.clone(), Answer::Page { items: Vec::new(), next: None }));
    for get in [get.clone(), Operation::Statement(Box::new(get))] {
        let early = event(10, 19, (get, seen.clone()));
        assert_validity(&[transaction.clone(), early.clone(), missed(20, 29)], true);
        assert_validity(&[transaction.clone(), early, missed(60, 69)], false);
    }
}

#[test]
fn recreated_table_must_be_empty() {
    let table = || workload().tables[1].clone();
    let put = Operation::Put { table: table(), item: new_item(OTHER_ITEM, 1, []), condition: None };
    let read = |seen| {
        let key = key_item(OTHER_ITEM);
        (Operation::Get { table: table(), key, consistency: Consistency::Strong }, Answer::Item(seen))
    };
    let status = || Answer::Table(crate::client::TableStatus::Active);
    let deleted = event(10, 19, (Operation::DeleteTable { table: table() }, status()));
    let created = event(20, 29, (Operation::CreateTable { table: table(), shape: Shape::Everything }, status()));
    let old = || Some(new_item(OTHER_ITEM, 1, []));
    let first = event(0, 9, done(put));
    assert_validity(
        &[first.clone(), deleted.clone(), event(15, 19, read(old())), created.clone(), event(30, 39, read(None))],
        true,
    );
    assert_validity(&[first.clone(), deleted, created, event(30, 39, read(old()))], false);
    assert_validity(&[first, event(30, 39, read(None))], false);
}

#[test]
fn table_not_found_is_a_violation_only_for_the_table_that_is_never_deleted() {
    assert_violation(&workload(), &[event(0, 9, (put(1, SOON_S, None), Answer::NoSuchTable))]);
    assert_valid(&workload(), &[event(0, 9, (transaction(&[]).0, Answer::NoSuchTable))]);
}

#[test]
fn put_must_be_rejected_exactly_if_item_is_too_large_or_index_key_invalid() {
    let with = |name, value| new_item(ITEM, 1, [(name, Some(value))]);
    let max_padding = ITEM_BYTES_MAX - size(&with("body", "".into()));
    let padded = |bytes| with("body", Value::Padding(Padding { marker: 1, bytes }));
    for (item, fits) in
        [(padded(max_padding), true), (padded(max_padding + 1), false), (with("grade", "best".into()), false)]
    {
        let put = || Operation::Put { table: "t".to_owned(), item: item.clone(), condition: None };
        assert_validity(&[event(0, 9, done(put()))], fits);
        let refusal = event(0, 9, (put(), Answer::InvalidItem));
        assert_validity(&[refusal.clone(), event(10, 19, read(None))], !fits);
        assert_validity(&[refusal, event(10, 19, read(Some(item.clone())))], false);
    }
}

#[test]
fn batch_must_process_every_item_not_returned_as_unprocessed() {
    let stored = || new(1, LONG_AGO_S);
    let write = |answer| {
        event(
            0,
            9,
            (Operation::BatchWrite { table: "t".to_owned(), puts: vec![stored()], deletes: Vec::new() }, answer),
        )
    };
    let batch = |items, unprocessed| Answer::Batch { items, unprocessed };
    let get =
        |answer| event(10, 19, (Operation::BatchGet { table: "t".to_owned(), keys: vec![key_item(ITEM)] }, answer));
    let nothing = || batch(Vec::new(), Vec::new());
    assert_validity(&[write(nothing()), get(batch(vec![stored()], Vec::new()))], true);
    assert_validity(&[write(nothing()), get(batch(Vec::new(), vec![key_item(ITEM)]))], true);
    assert_validity(&[write(nothing()), get(nothing())], false);
    assert_validity(&[write(batch(Vec::new(), vec![stored()])), get(nothing())], true);
    assert_validity(&[write(batch(Vec::new(), vec![stored()])), get(batch(vec![stored()], Vec::new()))], false);
    assert_validity(&[write(Answer::Conflict), get(batch(vec![stored()], Vec::new()))], false);
}

#[test]
fn scan_that_skips_an_item_is_a_violation() {
    let first = event(0, 9, done(Operation::Statement(Box::new(put(1, LONG_AGO_S, None)))));
    let scan = |sort| {
        let (table, after) = ("t".to_owned(), Some(key_item((ITEM.0, sort))));
        let scan =
            Operation::Page { table, of: PageSource::Scan, consistency: Consistency::Strong, limit: None, after };
        event(10, 19, (scan, Answer::Page { items: Vec::new(), next: None }))
    };
    assert_validity(&[first.clone(), scan(ITEM.1)], true);
    assert_validity(&[first, scan(ITEM.1 - 1)], false);
}

#[test]
fn checker_accepts_a_stale_partiql_select_only_while_the_write_transaction_is_running() {
    let writes = writes::requested(&put(1, LONG_AGO_S, None));
    let transaction = event(0, 50, done(Operation::TransactWrite { writes, token: None }));
    let get = event(10, 19, read(Some(new(1, LONG_AGO_S))));
    let select = |from| event(from, from + 9, (Operation::Statement(Box::new(read(None).0)), Answer::Item(None)));
    assert_validity(&[transaction.clone(), get.clone(), select(20)], true);
    assert_validity(&[transaction, get, select(60)], false);
}
