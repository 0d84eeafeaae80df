//! Decisions and reads as whole values, and at their limits.

use super::*;
use crate::{
    Ask,
    items::Got,
    testing::features::{bytes_of, key_of, put_of_size, restart, written},
    transactions::{Committed, Intended, TRANSACTION_BYTES_MAX, TransactGot},
};

fn shown(leader: &Leader, number: u128) -> Option<Decision> {
    Decide::answered(leader.read(&ShowDecision { transaction: id(number) }.into())).ok()
}

fn get(line: &str) -> Get {
    let Command::Get(get) = command(&format!("get {line}")) else { panic!("it is a get") };
    get
}

/// What is shown of an item.
fn got(shown: &str, of: &str) -> Got {
    let item = stator_item::row::item_encoding(&crate::testing::item(shown));
    Got { item: Some(item.into()), read_bytes: bytes_of(of) }
}

#[test]
fn a_commit_lies_above_its_prepares_and_waits_for_its_participants() {
    let ahead = Timestamp { wall_ms: 9_000, counter: 3, node: 2 };
    let checked = ["check a=1 if attribute_not_exists(a)"];
    for prepared in [Timestamp::MIN, ahead] {
        for (deciding, token) in [(commit(1, prepared, None), 5), (decide_with(1, &checked, prepared, None), 7)] {
            let mut leader = Leader::of(table(false, false));
            let before = leader.replica.state.last_timestamp();
            leader.write(&deciding).unwrap();
            let timestamp = leader.replica.state.last_timestamp();
            assert!(timestamp > prepared.max(before));
            let committed = Committed { timestamp, participants: vec![Place { token: Token(token), ..HOME }] };
            assert_eq!(shown(&leader, 1), Some(Decision::Committed(committed.clone())));
            assert_eq!(shown(&leader, 1).and_then(|decision| decision.committed()), Some(timestamp));
            assert_eq!(shown(&leader, 2), None);
            let unfinished: Vec<_> = leader.replica.state.unfinished_transactions().collect();
            assert_eq!(unfinished[0].waits_for(), committed.participants);
            assert_eq!(unfinished, [Unfinished::Committed { transaction: id(1), committed }]);
        }
    }
}

#[test]
fn an_intent_lies_above_its_item_and_waits_for_its_home() {
    let mut leader = Leader::of(table(false, false));
    leader.now_ms = 9_000;
    written(&mut leader, "put a=1");
    let before = leader.replica.state.last_timestamp();
    leader.now_ms = 1_000;
    let (transaction, home) = (id(1), Place { table: stator_item::TableId(99), ..HOME });
    let prepare = Prepare { transaction, home, writes: writes(&["check a=1 if attribute_exists(a)"]), request: None };
    assert!(matches!(leader.write(&prepare.into()), Ok(Reply::Prepared(prepared)) if prepared.timestamp > before));
    assert!(!leader.replica.state.is_settled());
    let place = Place { table: TABLE, token: key("a=1").token() };
    let unfinished: Vec<_> = leader.replica.state.unfinished_transactions().collect();
    assert_eq!(unfinished, [Unfinished::Intent { transaction, home, place }]);
    assert_eq!(unfinished[0].waits_for(), [home]);
    leader.write(&finish(1, Some(before))).unwrap();
    assert!(leader.replica.state.is_settled(), "also what changes nothing is finished");
}

#[test]
fn the_mark_ends_the_transactions_that_were_born_below_it() {
    let born_ms = id(1).birth.wall_ms;
    for (birth_ms, is_over) in [(born_ms, false), (born_ms + 1, true)] {
        let mut leader = Leader::of(table(false, false));
        leader.now_ms = 5_000;
        for transaction in
            [id(1), TransactionId { birth: Timestamp { wall_ms: 4_000, ..id(1).birth }, number: u128::MAX }]
        {
            leader.write(&Decide { transaction, verdict: Verdict::Abort }.into()).unwrap();
        }
        let decided = committed(leader.write(&commit(5, Timestamp::MIN, None)));
        leader.write(&RaiseMark { birth_ms }.into()).unwrap();
        let again = leader.write(&decide_with(5, &["put a=1"], Timestamp::MIN, None));
        assert_eq!(committed(again), decided, "a commit stands, however old");
        assert_eq!(shown(&leader, 1), (!is_over).then_some(Decision::Aborted));
        for deciding in [commit(2, Timestamp::MIN, None), decide_with(3, &["put a=1"], Timestamp::MIN, None)] {
            assert_eq!(leader.write(&deciding).err(), is_over.then_some(Refusal::TooOld), "{deciding:?}");
        }
        assert_eq!(leader.evaluate(&abort(4)).effects.is_none(), is_over, "what is so for ever needs no record");
    }
}

#[test]
fn commits_are_forgotten_together_and_aborts_outlive_that_and_their_table() {
    let mut leader = Leader::of(table(false, false));
    for number in 1..=3 {
        committed(leader.write(&commit(number, Timestamp::MIN, request(&number.to_string(), 1))));
    }
    leader.write(&abort(4)).unwrap();
    leader.write(&Forget { transactions: [9, 1, 4, 3].map(id).to_vec() }.into()).unwrap();
    assert_eq!([1, 2, 3, 4].map(|number| shown(&leader, number).is_some()), [false, true, false, true]);
    leader.write(&forget(2)).unwrap();
    leader.write(&Close.into()).unwrap();
    assert_eq!((shown(&leader, 4), leader.replica.state.requests_count()), (Some(Decision::Aborted), 0));
}

#[test]
fn what_concerns_the_whole_partition_is_no_reason_of_one_item() {
    let mut leader = Leader::of(table(false, false));
    let token = key("a=1").token();
    leader.replica.state.progress.tokens = stator_catalog::TokenRange { first: token, last: token };
    leader.replica.state.progress.epoch = 3;
    let (lines, stale) = (["put a=1", "put a=2"], Err(Refusal::StaleEpoch { current: 3 }));
    assert_eq!(leader.write(&one(&lines, None)), stale);
    assert_eq!(leader.write(&prepare(1, writes(&lines), None)), stale);
    assert_eq!(leader.read(&TransactGet { gets: vec![get("a=1"), get("a=2")], versions_only: false }.into()), stale);
}

#[test]
fn intents_of_one_command_may_have_exactly_four_megabytes() {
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
fn both_items_of_an_intent_are_shown_as_asked() {
    let mut leader = Leader::of(table(false, false));
    ["put a=1 n=1", "put a=2 n=2"].iter().for_each(|line| drop(written(&mut leader, line)));
    prepared(&mut leader, 1, &["put a=1 n=7 x=word", "delete a=2"]);
    for (line, old, new) in [
        ("a=1 only n", got("n=1", "a=1 n=1"), got("n=7", "a=1 n=7 x=word")),
        ("a=2 only n", got("n=2", "a=2 n=2"), Got::default()),
    ] {
        let intended = Box::new(Intended { transaction: id(1), home: HOME, old, new });
        assert_eq!(leader.read(&get(line).into()), Ok(Reply::Intended(intended)), "{line}");
    }
}

#[test]
fn both_looks_of_a_transaction_see_the_same_versions_and_intents() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=2");
    written(&mut leader, "put a=1 n=1");
    let version = ItemVersion::Item(leader.replica.state.last_timestamp());
    prepared(&mut leader, 1, &["put a=1 n=1", "delete a=2", "put a=3"]);
    for (versions_only, got) in [(false, got("n=1", "a=1 n=1")), (true, Got::default())] {
        let look = TransactGet { gets: ["a=4", "a=1 only n", "a=2", "a=3"].map(get).to_vec(), versions_only };
        let missing = TransactGot { version: ItemVersion::Missing { last_delete: 0 }, got: Got::default() };
        let expected = vec![Some(missing), Some(TransactGot { version, got }), None, None];
        assert_eq!(leader.read(&look.into()), Ok(Reply::TransactGot(expected)));
    }
}

#[test]
fn an_item_that_came_and_went_is_noticed_after_a_restart_too() {
    let mut leader = Leader::of(table(false, false));
    let look = |leader: &Leader| transact_get(leader, &["a=1"]);
    let before = look(&leader);
    ["put a=2", "put a=1", "delete a=1"].iter().for_each(|line| drop(written(&mut leader, line)));
    restart(&mut leader);
    let after = look(&leader);
    assert_ne!(after, before);
    for line in ["put a=3 x=word", "put a=3", "delete a=2"] {
        written(&mut leader, line);
        assert_eq!(look(&leader), after, "{line} does not concern it");
    }
}

#[test]
fn an_item_that_comes_and_goes_within_one_entry_has_that_entry_as_its_version() {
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
fn close_waits_for_intents_if_the_table_has_a_stream() {
    let mut leader = Leader::of(table(false, true));
    leader.evaluate(&prepare(1, writes(&["put a=1"]), None));
    for stage in ["in flight", "applied"] {
        assert!(matches!(leader.write(&Close.into()), Err(Refusal::Unavailable(_))), "the intent is {stage}");
    }
    let timestamp = leader.replica.state.last_timestamp();
    leader.write(&finish(1, Some(timestamp))).unwrap();
    leader.write(&Close.into()).unwrap();
    assert_eq!(crate::testing::features::records(&leader).len(), 1);
}
