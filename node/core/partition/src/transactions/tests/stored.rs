//! What is stored of transactions: rows that go when they are over, and damage that is named.

use super::*;

#[test]
fn a_request_token_under_a_time_that_is_not_its_own_is_damage() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&one(&["put a=1"], request("token", 1))).expect("written");
    let (start, _) = keys::tag_bounds(PARTITION, keys::tag::REQUEST);
    let rows = leader.replica.store.rows.get_mut(&FamilyKind::State).expect("there is a state");
    let mut key = rows.keys().find(|key| key.starts_with(&start)).expect("a row").clone();
    let row = rows.remove(&key).expect("it was found");
    key[start.len()] ^= 1;
    rows.insert(key, row);
    let loaded = PartitionState::load(PARTITION, &leader.replica.store).map_err(|error| error.to_string());
    assert!(loaded.as_ref().is_err_and(|error| error.contains("than its own")), "{loaded:?}");
}

/// Rows with intents and commits. That they are the state is checked after every entry.
fn journal_rows(leader: &Leader) -> usize {
    let (start, _) = keys::tag_bounds(PARTITION, keys::tag::JOURNAL);
    leader.replica.store.family(FamilyKind::State).filter(|(key, _)| key.starts_with(&start)).count()
}

#[test]
fn an_intent_that_is_stored_twice_is_damage() {
    let mut leader = Leader::of(table(false, false));
    prepared(&mut leader, 1, &["put a=1"]);
    let rows = leader.replica.store.rows.get_mut(&FamilyKind::State).expect("there is a state");
    let (start, _) = keys::tag_bounds(PARTITION, keys::tag::JOURNAL);
    let (mut key, row) =
        rows.iter().find(|(key, _)| key.starts_with(&start)).map(|(k, r)| (k.clone(), r.clone())).expect("a row");
    *key.last_mut().expect("it has a number") += 1;
    rows.insert(key, row);
    let loaded = PartitionState::load(PARTITION, &leader.replica.store).map_err(|error| error.to_string());
    assert!(loaded.as_ref().is_err_and(|error| error.contains("two intents")), "{loaded:?}");
}

#[test]
fn a_transaction_that_does_not_end_keeps_few_rows() {
    let mut leader = Leader::of(table(false, false));
    let stuck = prepared(&mut leader, 1, &["put a=1 n=1"]);
    committed(leader.write(&commit(2, stuck, None)));
    for number in 3..3 + JOURNAL_ROWS_MAX as u128 {
        prepared(&mut leader, number, &["put a=2"]);
        leader.write(&finish(number, None)).expect("aborted");
        assert!((1..=JOURNAL_ROWS_MAX).contains(&journal_rows(&leader)), "after transaction {number}");
    }
    leader.write(&finish(1, Some(stuck))).expect("finished");
    assert_eq!(applied(&leader, "a=1"), "a=1 n=1");
    leader.write(&forget(2)).expect("forgotten");
    assert_eq!(journal_rows(&leader), 0, "nothing is open");
}

#[test]
fn no_row_is_left_however_entries_begin_and_end_transactions() {
    let begins = [
        commit(1, Timestamp::MIN, None),
        prepare(2, writes(&["put a=1", "put a=2"]), None),
        commit(3, Timestamp::MIN, None),
    ];
    let ends = [forget(1), finish(2, None), forget(3)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        // Each bit says whether a command ends its entry.
        for cuts in 32..64 {
            let mut leader = Leader::of(table(false, false));
            for (place, command) in begins.iter().chain(order.map(|end| &ends[end])).enumerate() {
                let reply = if cuts >> place & 1 == 1 { leader.write(command) } else { leader.evaluate(command).reply };
                assert!(reply.is_ok());
            }
            assert_eq!(journal_rows(&leader), 0, "{order:?} {cuts:b}");
        }
    }
}

#[test]
fn a_row_does_not_stand_for_the_next_intent_on_its_item() {
    for is_one_entry in [false, true] {
        let mut leader = Leader::of(table(false, false));
        let first = prepare(1, writes(&["put a=1"]), None);
        assert!(if is_one_entry { leader.evaluate(&first).reply } else { leader.write(&first) }.is_ok());
        leader.evaluate(&finish(1, None));
        prepared(&mut leader, 2, &["put a=1"]);
        assert_eq!(journal_rows(&leader), 1);
    }
}

#[test]
fn an_old_row_that_is_written_anew_takes_those_behind_it_along() {
    let mut leader = Leader::of(table(false, false));
    prepared(&mut leader, 0, &["put a=1"]);
    // Rows that begin and end nothing that stays, without the harness's look at all rows after each entry.
    for number in 1..=JOURNAL_ROWS_MAX as u128 {
        leader.evaluate(&commit(number, Timestamp::MIN, None));
        leader.evaluate(&forget(number));
        let entry = leader.propose().unwrap();
        leader.overlay.release(entry.number);
        let applied = crate::apply(entry, crate::testing::TERM, &mut leader.replica.state);
        leader.replica.store.write(&applied.writes);
    }
    assert_eq!(journal_rows(&leader), 1);
    assert_eq!(PartitionState::load(PARTITION, &leader.replica.store).unwrap(), Some(leader.replica.state));
}
