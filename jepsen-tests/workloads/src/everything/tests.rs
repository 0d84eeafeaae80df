//! Histories by hand: what is sound, and each way in which an answer could contradict others.

use super::{
    item::{ITEM_BYTES_MAX, size},
    requests::update,
    *,
};
use crate::{
    client::{Expression, Padding},
    global_index::read_index,
    testing::{by_second, event, refused, sound, unknown},
};

const PLACE: Place = (0, 1);
/// In the table that is made again.
const OTHER: Place = (2, 1);
/// When the first items expire.
const SOON_S: i64 = LONG_AGO_S + 1_000_000;

fn workload() -> Everything {
    Everything::new("t")
}

fn new(value: i64, expires: i64) -> Item {
    new_item(PLACE, value, [("expires", Some(expires.into())), ("grade", Some(1.into()))])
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
    let key = key_item(PLACE);
    (Operation::Get { table: "t".to_owned(), key, consistency: Consistency::Strong }, Answer::Item(seen))
}

fn seen_in(index: &str, items: Vec<Item>) -> (Operation, Answer) {
    (read_index("t", index, None, None), Answer::Page { items, next: None })
}

fn transaction(codes: &[&str]) -> (Operation, Answer) {
    let write = |place, value| TransactItem::Put {
        table: workload().table(place).to_owned(),
        item: new_item((place, 1), value, []),
        condition: was(1),
    };
    let writes = vec![write(PLACE.0, 21), write(OTHER.0, 22)];
    let codes = codes.iter().map(|code| (*code).to_owned()).collect();
    (Operation::TransactWrite { writes, token: None }, Answer::Cancelled(codes))
}

/// A history without the stream, which would have to tell it all. The first items are due, unless an event says otherwise.
#[track_caller]
fn judge(history: &[Event], is_sound: bool) {
    let mut judgement = Judgement::default();
    let in_time = |event: &Event| by_second(event.latest_s.unwrap_or(SOON_S), event.clone());
    check_items(&history.iter().map(in_time).collect::<Vec<_>>(), &workload().tables[1], &mut judgement);
    assert_eq!(judgement.holds(), is_sound, "{judgement:#?}");
}

#[test]
fn an_update_changes_what_it_names() {
    let first = event(0, 9, done(put(1, SOON_S, None)));
    let update = Operation::Update {
        table: "t".to_owned(),
        key: key_item(PLACE),
        update: update(2, [("expires", Some("never".into())), ("grade", None)].into_iter()),
        condition: None,
    };
    let left = new_item(PLACE, 2, [("expires", Some("never".into()))]);
    let changed = event(10, 19, (update.clone(), Answer::Written(Some(left.clone()))));
    judge(&[first.clone(), changed, event(20, 29, read(Some(left.clone())))], true);
    judge(&[first.clone(), event(10, 19, (update, Answer::Written(Some(new(2, SOON_S)))))], false);
    judge(&[first, event(20, 29, read(Some(left)))], false);
}

#[test]
fn an_item_may_leave_when_it_is_due_and_not_before() {
    let due = event(0, 9, done(put(1, SOON_S, None)));
    judge(&[due.clone(), event(10, 19, read(Some(new(1, SOON_S)))), event(20, 29, read(None))], true);
    judge(&[due.clone(), event(10, 19, read(None)), event(20, 29, read(Some(new(1, SOON_S))))], false);
    let gone_by = |second| by_second(second, event(20, 29, read(None)));
    judge(&[due.clone(), gone_by(SOON_S)], true);
    judge(&[due.clone(), gone_by(SOON_S - 1)], false);
    for expires in [LONG_AGO_S, SOON_S + DAY_S] {
        judge(&[due.clone(), event(10, 19, done(put(2, expires, None))), gone_by(SOON_S)], false);
    }
}

#[test]
fn a_refusal_is_true_of_the_item() {
    let stays = SOON_S + DAY_S;
    let first = event(0, 9, done(put(1, SOON_S, None)));
    let second = event(10, 19, done(put(2, stays, None)));
    let refusal = |from, to, value| event(from, to, (put(3, stays, was(value)), Answer::ConditionFailed));
    judge(&[first.clone(), second.clone(), refusal(20, 29, 1)], true);
    judge(&[first.clone(), second.clone(), refusal(20, 29, 2)], false);
    judge(&[first.clone(), second.clone(), refusal(15, 29, 2)], true);
    // What was refused is never seen.
    let late = [event(30, 39, read(Some(new(3, stays)))), event(30, 39, seen_in(GLOBAL_INDEX, vec![new(3, stays)]))];
    for late in late {
        judge(&[first.clone(), second.clone(), refusal(20, 29, 1), late.clone()], false);
        judge(&[first.clone(), second.clone(), unknown(20, put(3, stays, None)), late], true);
    }
}

#[test]
fn reasons_of_a_cancelled_transaction_are_each_true() {
    let first = event(0, 9, done(put(1, LONG_AGO_S, None)));
    judge(&[first.clone(), event(10, 19, transaction(&["None", "ConditionalCheckFailed"]))], true);
    judge(&[first.clone(), event(10, 19, transaction(&["ConditionalCheckFailed", "None"]))], false);
    judge(&[first, event(10, 19, transaction(&["TransactionConflict", "None"]))], true);
}

#[test]
fn a_table_that_was_made_again_is_empty() {
    let table = || workload().tables[1].clone();
    let put = Operation::Put { table: table(), item: new_item(OTHER, 1, []), condition: None };
    let read = |seen| {
        let key = key_item(OTHER);
        (Operation::Get { table: table(), key, consistency: Consistency::Strong }, Answer::Item(seen))
    };
    let status = || Answer::Table(crate::client::TableStatus::Active);
    let deleted = event(10, 19, (Operation::DeleteTable { table: table() }, status()));
    let made = event(20, 29, (Operation::CreateTable { table: table(), shape: Shape::Everything }, status()));
    let old = || Some(new_item(OTHER, 1, []));
    let first = event(0, 9, done(put));
    judge(&[first.clone(), deleted.clone(), event(15, 19, read(old())), made.clone(), event(30, 39, read(None))], true);
    judge(&[first.clone(), deleted, made, event(30, 39, read(old()))], false);
    judge(&[first, event(30, 39, read(None))], false);
}

#[test]
fn a_table_that_stays_is_there() {
    refused(&workload(), &[event(0, 9, (put(1, SOON_S, None), Answer::NoSuchTable))]);
    sound(&workload(), &[event(0, 9, (transaction(&[]).0, Answer::NoSuchTable))]);
}

#[test]
fn an_item_is_refused_exactly_if_it_is_unfit() {
    let with = |name, value| new_item(PLACE, 1, [(name, Some(value))]);
    let room = ITEM_BYTES_MAX - size(&with("body", "".into()));
    let padded = |bytes| with("body", Value::Padding(Padding { marker: 1, bytes }));
    for (item, fits) in [(padded(room), true), (padded(room + 1), false), (with("grade", "best".into()), false)] {
        let put = || Operation::Put { table: "t".to_owned(), item: item.clone(), condition: None };
        judge(&[event(0, 9, done(put()))], fits);
        let refusal = event(0, 9, (put(), Answer::UnfitItem));
        judge(&[refusal.clone(), event(10, 19, read(None))], !fits);
        judge(&[refusal, event(10, 19, read(Some(item.clone())))], false);
    }
}

#[test]
fn a_batch_has_done_what_it_does_not_give_back() {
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
        |answer| event(10, 19, (Operation::BatchGet { table: "t".to_owned(), keys: vec![key_item(PLACE)] }, answer));
    let nothing = || batch(Vec::new(), Vec::new());
    judge(&[write(nothing()), get(batch(vec![stored()], Vec::new()))], true);
    judge(&[write(nothing()), get(batch(Vec::new(), vec![key_item(PLACE)]))], true);
    judge(&[write(nothing()), get(nothing())], false);
    judge(&[write(batch(Vec::new(), vec![stored()])), get(nothing())], true);
    judge(&[write(batch(Vec::new(), vec![stored()])), get(batch(vec![stored()], Vec::new()))], false);
    judge(&[write(Answer::Conflict), get(batch(vec![stored()], Vec::new()))], false);
}

#[test]
fn a_scan_leaves_nothing_out() {
    let first = event(0, 9, done(Operation::Statement(Box::new(put(1, LONG_AGO_S, None)))));
    let scan = |sort| {
        let (table, after) = ("t".to_owned(), Some(key_item((PLACE.0, sort))));
        let scan = Operation::Page { table, of: PageOf::Scan, consistency: Consistency::Strong, limit: None, after };
        event(10, 19, (scan, Answer::Page { items: Vec::new(), next: None }))
    };
    judge(&[first.clone(), scan(PLACE.1)], true);
    judge(&[first, scan(PLACE.1 - 1)], false);
}

#[test]
fn a_select_may_lag_behind_a_get_until_the_transaction_ends() {
    let writes = writes::asked(&put(1, LONG_AGO_S, None));
    let transaction = event(0, 50, done(Operation::TransactWrite { writes, token: None }));
    let get = event(10, 19, read(Some(new(1, LONG_AGO_S))));
    let select = |from| event(from, from + 9, (Operation::Statement(Box::new(read(None).0)), Answer::Item(None)));
    judge(&[transaction.clone(), get.clone(), select(20)], true);
    judge(&[transaction, get, select(60)], false);
}
