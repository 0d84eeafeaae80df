//! Tests of stored transaction state: rows are deleted when transactions end, and corrupt rows are reported.

use super::*;

/// Returns the number of stored transaction journal rows. The test harness already checks their contents after every
/// log entry.
fn journal_rows(leader: &Leader) -> usize {
    let (start, _) = keys::tag_bounds(PARTITION, keys::tag::JOURNAL);
    leader.replica.store.family(FamilyKind::State).filter(|(key, _)| key.starts_with(&start)).count()
}

#[test]
fn load_fails_if_an_intent_is_stored_twice() {
    let mut leader = Leader::of(table(false, false));
    prepared(&mut leader, 1, &["put a=1"]);
    let rows = leader.replica.store.rows.get_mut(&FamilyKind::State).expect("the partition has state rows");
    let (start, _) = keys::tag_bounds(PARTITION, keys::tag::JOURNAL);
    let (mut key, row) = rows
        .iter()
        .find(|(key, _)| key.starts_with(&start))
        .map(|(k, r)| (k.clone(), r.clone()))
        .expect("a journal row exists");
    *key.last_mut().expect("the key ends with an entry number") += 1;
    rows.insert(key, row);
    let loaded = PartitionState::load(PARTITION, &leader.replica.store).map_err(|error| error.to_string());
    assert!(loaded.as_ref().is_err_and(|error| error.contains("two intents")), "{loaded:?}");
}

#[test]
fn transaction_journal_stays_bounded_while_one_transaction_stays_open() {
    let mut leader = Leader::of(table(false, false));
    let stuck = prepared(&mut leader, 1, &["put a=1 n=1"]);
    committed(leader.write(&commit(2, stuck, None)));
    for number in 3..3 + JOURNAL_ROWS_MAX as u128 {
        prepared(&mut leader, number, &["put a=2"]);
        leader.write(&finish(number, None)).expect("the intent is discarded");
        assert!((1..=JOURNAL_ROWS_MAX).contains(&journal_rows(&leader)), "after transaction {number}");
    }
    leader.write(&finish(1, Some(stuck))).expect("the finish succeeds");
    assert_eq!(applied(&leader, "a=1"), "a=1 n=1");
    leader.write(&forget(2)).expect("the commit record is dropped");
    assert_eq!(journal_rows(&leader), 0, "no journal row may remain after all transactions have ended");
}

#[test]
fn finished_transactions_leave_no_journal_rows_however_commands_are_batched() {
    let begins = [
        commit(1, Timestamp::MIN, None),
        prepare(2, writes(&["put a=1", "put a=2"]), None),
        commit(3, Timestamp::MIN, None),
    ];
    let ends = [forget(1), finish(2, None), forget(3)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        // Each bit determines whether the corresponding command is the last one in its log entry.
        for boundaries in 32..64 {
            let mut leader = Leader::of(table(false, false));
            for (index, command) in begins.iter().chain(order.map(|end| &ends[end])).enumerate() {
                let reply =
                    if boundaries >> index & 1 == 1 { leader.write(command) } else { leader.evaluate(command).reply };
                assert!(reply.is_ok());
            }
            assert_eq!(journal_rows(&leader), 0, "{order:?} {boundaries:b}");
        }
    }
}

#[test]
fn aborted_transaction_leaves_no_journal_row_even_if_another_one_locks_the_same_item() {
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
fn transaction_journal_is_compacted_to_one_row_if_only_its_oldest_transaction_is_open() {
    let mut leader = Leader::of(table(false, false));
    prepared(&mut leader, 0, &["put a=1"]);
    // Add journal rows whose records are all removed again. Bypass the test harness, which would reload all rows after
    // each log entry.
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
