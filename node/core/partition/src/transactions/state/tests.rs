//! Tests of the limits on a partition's transaction state. They fill the state directly, because using commands would
//! take too long.

use super::*;
use crate::{
    testing::{Leader, features::key_of, table},
    transactions::tests::{HOME, abort, commit, id, prepare, write},
};
use stator_changelog::ChangedBy;
use stator_commands::{Command, Reply, transactions::RequestToken};

fn put(request: Option<RequestToken>) -> Command {
    prepare(1, vec![write("put a=1")], request)
}

#[test]
fn transaction_is_rejected_as_overloaded_while_pending_writes_use_too_much_memory() {
    let mut leader = Leader::of(table(false, false));
    let (change, key) = (IntendedChange::Put(vec![0; INTENTS_BYTES_MAX / 64].into()), key_of("a=2"));
    let intent = Arc::new(Intent { transaction: id(2), home: HOME, key, change, request: None, by: ChangedBy::Client });
    (0..64).for_each(|number| leader.replica.state.parts.transactions.add_intent(vec![number].into(), intent.clone()));
    assert_eq!(leader.evaluate(&put(None)).reply, Err(Refusal::Overloaded));
    let request = Some(RequestToken { token: "token".to_owned(), payload: 1 });
    leader.evaluate(&commit(3, id(3).start_ts, request.clone()));
    assert!(
        matches!(leader.evaluate(&put(request)).reply, Ok(Reply::Repeated(_))),
        "a retry of a committed request succeeds despite the limit"
    );
    leader.replica.state.parts.transactions.remove_intent(&vec![0].into());
    assert!(leader.evaluate(&put(None)).reply.is_ok());
}

#[test]
fn cleanup_drops_the_oldest_records_of_aborted_transactions_when_there_are_too_many() {
    let count = REMEMBERED_COUNT_MAX as u64;
    let mut transactions =
        Transactions { aborted: (0..count).map(TransactionId::first_of).collect(), ..Transactions::default() };
    assert_eq!(transactions.low_water_mark_due(count), None);
    transactions.aborted.insert(TransactionId::first_of(count));
    assert_eq!(
        transactions.low_water_mark_due(count),
        Some(count / 4 + 1),
        "three quarters of the abort records are kept"
    );

    let mut leader = Leader::of(table(false, false));
    leader.write(&put(None)).unwrap();
    leader.replica.state.parts.transactions = transactions;
    let id_is_old_ms = leader.now_ms + 2 * REMEMBERED_AGE_MS_MAX;
    assert_eq!(
        leader.replica.state.low_water_mark_due(id_is_old_ms),
        Some(id_is_old_ms - REMEMBERED_AGE_MS_MAX),
        "the higher of the marks for command ids and abort records is used"
    );
    let late = (0..=count).map(|start_ms| TransactionId::first_of(200_000 + start_ms));
    leader.replica.state.parts.transactions.aborted = late.collect();
    assert_eq!(leader.replica.state.low_water_mark_due(id_is_old_ms), Some(200_000 + count / 4 + 1));
}

#[test]
fn abort_record_cleanup_is_due_when_the_oldest_record_reaches_twice_the_retention_period() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&abort(1)).unwrap();
    let state = &mut leader.replica.state;
    state.parts.transactions.aborted.insert(TransactionId::first_of(9_000));
    let due_ms = id(1).start_ts.wall_ms + 2 * REMEMBERED_AGE_MS_MAX;
    assert_eq!(state.low_water_mark_due(due_ms - 1), None);
    assert_eq!(state.low_water_mark_due(due_ms), Some(due_ms - REMEMBERED_AGE_MS_MAX));
    state.progress.low_water_mark_ms = due_ms - REMEMBERED_AGE_MS_MAX;
    assert_eq!(state.low_water_mark_due(due_ms), None, "the low-water mark has already advanced that far");
}
