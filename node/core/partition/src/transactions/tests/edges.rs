//! Tests of the exact contents of transaction decisions and reads, and of their boundary cases.

use super::*;
use crate::testing::features::{bytes_of, key_of, put_of_size, restart, written};
use stator_commands::{
    Ask,
    items::GetReply,
    transactions::{CommitRecord, IntentRead, TRANSACTION_BYTES_MAX, TransactGetResult},
};

fn decision_of(leader: &Leader, number: u128) -> Option<Decision> {
    Decide::parse_outcome(leader.read(&GetDecision { transaction: id(number) }.into())).ok()
}

fn get(line: &str) -> Get {
    let Command::Get(get) = command(&format!("get {line}")) else { panic!("expected a get command") };
    get
}

/// Returns the expected result of a read that returns only the projected attributes of a stored item.
fn get_reply(projected: &str, stored: &str) -> GetReply {
    let item = stator_item::row::item_encoding(&crate::testing::item(projected));
    GetReply { item: Some(item.into()), read_bytes: bytes_of(stored) }
}

#[test]
fn commit_timestamp_exceeds_prepare_timestamps_and_commit_record_lists_participants() {
    let ahead = Timestamp { wall_ms: 9_000, counter: 3, node: 2 };
    let checked = ["check a=1 if attribute_not_exists(a)"];
    for prepared in [Timestamp::MIN, ahead] {
        for (deciding, token) in [(commit(1, prepared, None), 5), (decide_with(1, &checked, prepared, None), 7)] {
            let mut leader = Leader::of(table(false, false));
            let before = leader.replica.state.last_timestamp();
            leader.write(&deciding).unwrap();
            let timestamp = leader.replica.state.last_timestamp();
            assert!(timestamp > prepared.max(before));
            let committed =
                CommitRecord { timestamp, participants: vec![ItemLocation { position: Token(token).start(), ..HOME }] };
            assert_eq!(decision_of(&leader, 1), Some(Decision::Committed(committed.clone())));
            assert_eq!(decision_of(&leader, 1).and_then(|decision| decision.committed()), Some(timestamp));
            assert_eq!(decision_of(&leader, 2), None);
            let unfinished: Vec<_> = leader.replica.state.unfinished_transactions().collect();
            assert_eq!(unfinished[0].waits_for(), committed.participants);
            assert_eq!(unfinished, [UnfinishedTransaction::Committed { transaction: id(1), committed }]);
        }
    }
}

#[test]
fn prepared_transaction_gets_a_later_timestamp_and_is_tracked_until_it_finishes() {
    let mut leader = Leader::of(table(false, false));
    leader.now_ms = 9_000;
    written(&mut leader, "put a=1");
    let before = leader.replica.state.last_timestamp();
    leader.now_ms = 1_000;
    let (transaction, home) = (id(1), ItemLocation { table: stator_item::TableId(99), ..HOME });
    let prepare = Prepare { transaction, home, writes: writes(&["check a=1 if attribute_exists(a)"]), request: None };
    assert!(matches!(leader.write(&prepare.into()), Ok(Reply::Prepared(prepared)) if prepared.timestamp > before));
    assert!(!leader.replica.state.has_no_unfinished_transactions());
    let location = ItemLocation { table: TABLE, position: key("a=1").position() };
    let unfinished: Vec<_> = leader.replica.state.unfinished_transactions().collect();
    assert_eq!(unfinished, [UnfinishedTransaction::Intent { transaction, home, location }]);
    assert_eq!(unfinished[0].waits_for(), [home]);
    leader.write(&finish(1, Some(before))).unwrap();
    assert!(
        leader.replica.state.has_no_unfinished_transactions(),
        "finishing must also remove an intent that changes nothing"
    );
}

#[test]
fn transaction_started_before_the_low_water_mark_cannot_commit() {
    let started_ms = id(1).start_ts.wall_ms;
    for (start_ms, is_too_old) in [(started_ms, false), (started_ms + 1, true)] {
        let mut leader = Leader::of(table(false, false));
        leader.now_ms = 5_000;
        for transaction in
            [id(1), TransactionId { start_ts: Timestamp { wall_ms: 4_000, ..id(1).start_ts }, number: u128::MAX }]
        {
            leader.write(&Decide { transaction, verdict: Verdict::Abort }.into()).unwrap();
        }
        let decided = committed(leader.write(&commit(5, Timestamp::MIN, None)));
        leader.write(&AdvanceLowWaterMark { start_ms }.into()).unwrap();
        let again = leader.write(&decide_with(5, &["put a=1"], Timestamp::MIN, None));
        assert_eq!(committed(again), decided, "a commit record is kept regardless of its age");
        assert_eq!(decision_of(&leader, 1), (!is_too_old).then_some(Decision::Aborted));
        for deciding in [commit(2, Timestamp::MIN, None), decide_with(3, &["put a=1"], Timestamp::MIN, None)] {
            assert_eq!(leader.write(&deciding).err(), is_too_old.then_some(Refusal::TooOld), "{deciding:?}");
        }
        assert_eq!(
            leader.evaluate(&abort(4)).effects.is_none(),
            is_too_old,
            "a transaction that can never commit needs no abort record"
        );
    }
}

#[test]
fn forget_command_deletes_commit_records_but_keeps_abort_records() {
    let mut leader = Leader::of(table(false, false));
    for number in 1..=3 {
        committed(leader.write(&commit(number, Timestamp::MIN, request(&number.to_string(), 1))));
    }
    leader.write(&abort(4)).unwrap();
    leader.write(&Forget { transactions: [9, 1, 4, 3].map(id).to_vec() }.into()).unwrap();
    assert_eq!([1, 2, 3, 4].map(|number| decision_of(&leader, number).is_some()), [false, true, false, true]);
    leader.write(&forget(2)).unwrap();
    leader.write(&Close.into()).unwrap();
    assert_eq!((decision_of(&leader, 4), leader.replica.state.has_requests()), (Some(Decision::Aborted), false));
    assert_eq!(leader.replica.store.family(FamilyKind::Items).count(), 0);
}

#[test]
fn transaction_with_a_key_outside_the_partition_fails_as_a_whole_with_stale_epoch() {
    let mut leader = Leader::of(table(false, false));
    let token = key("a=1").token();
    leader.replica.state.progress.span = stator_catalog::KeySpan::of_tokens(token, token);
    leader.replica.state.progress.epoch = 3;
    let (lines, stale) = (["put a=1", "put a=2"], Err(Refusal::StaleEpoch { current: 3 }));
    assert_eq!(leader.write(&one(&lines, None)), stale);
    assert_eq!(leader.write(&prepare(1, writes(&lines), None)), stale);
    assert_eq!(leader.read(&TransactGet { gets: vec![get("a=1"), get("a=2")], versions_only: false }.into()), stale);
}

#[test]
fn prepare_accepts_exactly_4_mib_of_intents() {
    let mut leader = Leader::of(table(false, false));
    let each = TRANSACTION_BYTES_MAX / 16;
    let mut all: Vec<_> = (1..16).map(|a| write(&put_of_size(&format!("a={a}"), each))).collect();
    for (last, refusal) in [(each + 1, Some(Refusal::TooLargeForOne)), (each, None)] {
        all.push(write(&put_of_size("a=16", last)));
        assert_eq!(leader.evaluate(&prepare(1, all.clone(), None)).reply.err(), refusal);
        all.pop();
    }
}

#[test]
fn get_of_an_item_in_a_pending_transaction_projects_both_its_old_and_new_value() {
    let mut leader = Leader::of(table(false, false));
    ["put a=1 n=1", "put a=2 n=2"].iter().for_each(|line| drop(written(&mut leader, line)));
    prepared(&mut leader, 1, &["put a=1 n=7 x=word", "delete a=2"]);
    for (line, old, new) in [
        ("a=1 only n", get_reply("n=1", "a=1 n=1"), get_reply("n=7", "a=1 n=7 x=word")),
        ("a=2 only n", get_reply("n=2", "a=2 n=2"), GetReply::default()),
    ] {
        let intended = Box::new(IntentRead { transaction: id(1), home: HOME, old, new });
        assert_eq!(leader.read(&get(line).into()), Ok(Reply::Intended(intended)), "{line}");
    }
}

#[test]
fn transact_get_returns_the_same_versions_whether_or_not_it_also_returns_the_items() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=2");
    written(&mut leader, "put a=1 n=1");
    let version = ItemVersion::Item(leader.replica.state.last_timestamp());
    prepared(&mut leader, 1, &["put a=1 n=1", "delete a=2", "put a=3"]);
    for (versions_only, reply) in [(false, get_reply("n=1", "a=1 n=1")), (true, GetReply::default())] {
        let read = TransactGet { gets: ["a=4", "a=1 only n", "a=2", "a=3"].map(get).to_vec(), versions_only };
        let missing =
            TransactGetResult { version: ItemVersion::Missing { last_delete: 0 }, reply: GetReply::default() };
        let expected = vec![Some(missing), Some(TransactGetResult { version, reply }), None, None];
        assert_eq!(leader.read(&read.into()), Ok(Reply::TransactGet(expected)));
    }
}

#[test]
fn putting_and_then_deleting_a_missing_item_changes_its_version_even_across_a_restart() {
    let mut leader = Leader::of(table(false, false));
    let read = |leader: &Leader| transact_get(leader, &["a=1"]);
    let before = read(&leader);
    ["put a=2", "put a=1", "delete a=1"].iter().for_each(|line| drop(written(&mut leader, line)));
    restart(&mut leader);
    let after = read(&leader);
    assert_ne!(after, before);
    for line in ["put a=3 x=word", "put a=3", "delete a=2"] {
        written(&mut leader, line);
        assert_eq!(read(&leader), after, "{line} must not change the version of another item");
    }
}

#[test]
fn transactional_read_of_a_deleted_item_returns_the_log_entry_number_of_the_last_delete() {
    for restarts in [false, true] {
        let mut leader = Leader::of(table(false, false));
        leader.evaluate(&command("put a=1"));
        written(&mut leader, "delete a=1");
        let last_delete = leader.replica.state.last_entry().0;
        if restarts {
            restart(&mut leader);
        }
        assert_eq!(transact_get(&leader, &["a=1"]), [Some((ItemVersion::Missing { last_delete }, None))]);
    }
}

#[test]
fn a_transactional_read_above_the_size_limit_is_refused_by_the_partition() {
    let mut leader = Leader::of(table(false, false));
    let keys: Vec<String> = (0..17).map(|a| format!("a={a}")).collect();
    for key in &keys {
        written(&mut leader, &put_of_size(key, TRANSACTION_BYTES_MAX / 16));
    }
    let refusal = |count: usize| {
        let gets = keys[..count].iter().map(|key| Get { key: key_of(key), projection: None }).collect();
        leader.read(&TransactGet { gets, versions_only: false }.into()).err()
    };
    assert_eq!([refusal(16), refusal(17)], [None, Some(Refusal::TransactionTooLarge)]);
}

#[test]
fn partition_with_a_stream_cannot_close_until_its_prepared_transactions_finish() {
    let mut leader = Leader::of(table(false, true));
    leader.evaluate(&prepare(1, writes(&["put a=1"]), None));
    for phase in ["in flight", "applied"] {
        assert!(matches!(leader.write(&Close.into()), Err(Refusal::Unavailable(_))), "the intent is {phase}");
    }
    let timestamp = leader.replica.state.last_timestamp();
    leader.write(&finish(1, Some(timestamp))).unwrap();
    leader.write(&Close.into()).unwrap();
    assert_eq!(crate::testing::features::records(&leader).len(), 1);
}
