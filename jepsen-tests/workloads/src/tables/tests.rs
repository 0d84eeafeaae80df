use super::*;
use crate::testing::{assert_valid, assert_violation, event, unknown};

fn tables() -> Tables {
    Tables::new("t".to_owned())
}

/// Builds a history in which one client runs `operations` sequentially.
fn sequential(operations: &[(Operation, Answer)]) -> Vec<Event> {
    let timed = operations.iter().enumerate();
    timed
        .map(|(at, operation)| Event { group: 1, ..event(10 * at as u64, 10 * at as u64 + 9, operation.clone()) })
        .collect()
}

fn name() -> String {
    "t-0-0".to_owned()
}

fn create() -> (Operation, Answer) {
    let shape = Shape::HashAndRange;
    (Operation::CreateTable { table: name(), shape }, Answer::Table(TableStatus::Creating))
}

fn describe(answer: Answer) -> (Operation, Answer) {
    (Operation::DescribeTable { table: name() }, answer)
}

fn status_is(status: TableStatus) -> (Operation, Answer) {
    describe(Answer::Table(status))
}

fn delete() -> (Operation, Answer) {
    (Operation::DeleteTable { table: name() }, Answer::Table(TableStatus::Deleting))
}

fn stored(number: i64) -> crate::Item {
    item([("pk", "life 1".into()), ("sk", number.into())])
}

fn put(number: i64) -> (Operation, Answer) {
    (Operation::Put { table: name(), item: stored(number), condition: None }, Answer::Written(None))
}

fn scan(items: &[i64]) -> (Operation, Answer) {
    let (of, consistency) = (PageSource::Scan, Consistency::Strong);
    let items = items.iter().map(|number| stored(*number)).collect();
    let operation = Operation::Page { table: name(), of, consistency, limit: None, after: None };
    (operation, Answer::Page { items, next: None })
}

#[test]
fn checker_accepts_a_history_that_creates_and_deletes_the_same_table_repeatedly() {
    use TableStatus::{Active, Creating, Deleting};
    let one = [
        create(),
        status_is(Creating),
        status_is(Active),
        put(1),
        scan(&[1]),
        delete(),
        status_is(Deleting),
        describe(Answer::NoSuchTable),
    ];
    assert_valid(&tables(), &sequential(&one));
    let two = [create(), status_is(Active), scan(&[]), delete(), describe(Answer::NoSuchTable)];
    assert_valid(&tables(), &sequential(&[&one[..], &two].concat()));
    // A lagging node may still describe the previous table with the same name.
    let behind = [
        create(),
        status_is(Active),
        (put(1).0, Answer::NoSuchTable),
        status_is(Creating),
        status_is(Active),
        scan(&[]),
    ];
    assert_valid(&tables(), &sequential(&[&one[..], &behind].concat()));
    // After a CreateTable with an unknown outcome, any status is accepted.
    let mut open = vec![Event { group: 1, ..unknown(0, create().0) }];
    open.extend(sequential(&[describe(Answer::NoSuchTable), status_is(Active)]));
    assert_valid(&tables(), &open);
}

#[test]
fn lost_tables_lost_items_and_resurrected_items_are_violations() {
    use TableStatus::{Active, Deleting};
    assert_violation(&tables(), &sequential(&[create(), status_is(Active), describe(Answer::NoSuchTable)]));
    assert_violation(&tables(), &sequential(&[create(), status_is(Active), (put(1).0, Answer::NoSuchTable)]));
    assert_violation(&tables(), &sequential(&[create(), status_is(Active), status_is(Deleting)]));
    assert_violation(&tables(), &sequential(&[create(), status_is(Active), put(1), scan(&[])]));
    let first = [create(), status_is(Active), put(1), delete(), describe(Answer::NoSuchTable)];
    assert_violation(&tables(), &sequential(&[&first[..], &[create(), status_is(Active), scan(&[1])]].concat()));
    assert_violation(&tables(), &sequential(&[&first[..], &[(create().0, Answer::TableInUse)]].concat()));
}

#[test]
fn write_with_unknown_outcome_may_appear_in_the_recreated_table() {
    use TableStatus::Active;
    let mut history = sequential(&[
        create(),
        status_is(Active),
        put(1),
        delete(),
        describe(Answer::NoSuchTable),
        create(),
        status_is(Active),
        scan(&[1]),
    ]);
    history[2] = Event { group: 1, ..unknown(20, put(1).0) };
    assert_valid(&tables(), &history);
}

#[test]
fn successful_scan_of_a_deleted_table_is_a_violation() {
    let gone = [create(), status_is(TableStatus::Active), delete(), describe(Answer::NoSuchTable)];
    assert_valid(&tables(), &sequential(&[&gone[..], &[(scan(&[]).0, Answer::NoSuchTable)]].concat()));
    assert_violation(&tables(), &sequential(&[&gone[..], &[scan(&[])]].concat()));
}
