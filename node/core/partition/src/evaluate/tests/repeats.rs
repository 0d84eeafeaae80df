//! Commands that come again have one effect, and the outcome of it.

use crate::{
    Attempt, Call, Command, CommandId, Evaluated, FamilyKind, RaiseMark, Refusal, Reply, ShowLatestBirth,
    evaluate::{Now, Turn},
    keys,
    testing::{Leader, PARTITION, check_partition, command, table},
};
use stator_item::Timestamp;

fn birth(wall_ms: u64) -> Timestamp {
    Timestamp { wall_ms, counter: 0, node: 9 }
}

fn attempt(leader: &mut Leader, id: u128, wall_ms: u64, attempt: Attempt, line: &str) -> Evaluated {
    leader.evaluate_as(&Call { id: CommandId(id), birth: birth(wall_ms), attempt, command: &command(line) })
}

fn commit(leader: &mut Leader) {
    let entry = leader.propose().expect("effects wait");
    leader.commit(&entry);
}

#[test]
fn in_flight_and_applied_alike() {
    let mut leader = Leader::of(table(false, true));
    let add = "update a=1 ADD n :1 returns ALL_NEW";
    let first = attempt(&mut leader, 100, 2_000, Attempt::First, add);
    let carrying = leader.overlay.last_entry();
    let again = attempt(&mut leader, 100, 2_000, Attempt::Repeated, add);
    assert_eq!((&again.reply, &again.effects), (&first.reply, &None));
    assert_eq!(again.based_on, Some(carrying), "a repeat's reply waits for the first one's effect");
    commit(&mut leader);
    let again = attempt(&mut leader, 100, 2_000, Attempt::Repeated, add);
    assert_eq!((again.reply, again.effects, again.based_on), (first.reply, None, None));
    check_partition(&mut leader, "get a=1 -> a=1 n=1");
}

#[test]
fn a_late_first_attempt_changes_nothing_after_a_repeat_was_refused() {
    let mut leader = Leader::of(table(false, true));
    let put = "put a=1 n=5 if attribute_exists(a)";
    let refused = Err(Refusal::ConditionFailed { old_item: None });
    let first = attempt(&mut leader, 100, 2_000, Attempt::First, put);
    assert_eq!((first.reply, first.effects), (refused.clone(), None), "a first refusal costs no entry");
    let repeated = attempt(&mut leader, 101, 2_000, Attempt::Repeated, put);
    assert_eq!(repeated.reply, refused);
    commit(&mut leader);
    check_partition(&mut leader, "put a=1 n=1 -> ok log insert");
    let late = attempt(&mut leader, 101, 2_000, Attempt::First, put);
    assert_eq!((late.reply, late.effects), (refused, None));
    let other = attempt(&mut leader, 102, 2_000, Attempt::First, put);
    assert!(other.reply.is_ok() && other.effects.is_some());
}

#[test]
fn below_the_mark_nothing_is_tried_again() {
    let mut leader = Leader::of(table(false, true));
    let add = "update a=1 ADD n :1";
    attempt(&mut leader, 100, 2_000, Attempt::First, add);
    attempt(&mut leader, 101, 3_000, Attempt::First, add);
    commit(&mut leader);
    let raised = leader.evaluate(&Command::RaiseMark(RaiseMark { birth_ms: 3_000 }));
    assert!(raised.effects.is_some());
    let marking = leader.overlay.last_entry();
    let old = attempt(&mut leader, 105, 2_999, Attempt::First, add);
    assert_eq!((old.reply, old.effects, old.based_on), (Err(Refusal::TooOld), None, Some(marking)));
    commit(&mut leader);
    let forgotten = attempt(&mut leader, 100, 2_000, Attempt::Repeated, add);
    assert_eq!((forgotten.reply, forgotten.effects), (Err(Refusal::TooOld), None));
    let kept = attempt(&mut leader, 101, 3_000, Attempt::Repeated, add);
    assert!(matches!(kept.reply, Ok(Reply::Written(_))) && kept.effects.is_none());
    assert_eq!(leader.evaluate(&Command::RaiseMark(RaiseMark { birth_ms: 2_500 })).effects, None, "a mark never falls");
    check_partition(&mut leader, "get a=1 -> a=1 n=2");
}

#[test]
fn a_repeat_is_remembered_if_it_was_decided_and_not_if_it_may_pass_later() {
    let decided = [
        Refusal::ConditionFailed { old_item: None },
        Refusal::Invalid(String::new()),
        Refusal::CollectionFull,
        Refusal::TransactionConflict,
        Refusal::Cancelled(Vec::new()),
        Refusal::TokenMismatch,
        Refusal::TransactionInProgress,
        Refusal::TooLargeForOne,
    ];
    let passing = [
        Refusal::NoSuchTable,
        Refusal::StaleEpoch { current: 1 },
        Refusal::TooOld,
        Refusal::Overloaded,
        Refusal::Unavailable(String::new()),
        Refusal::ChangeLogFull,
        Refusal::StreamFull,
    ];
    let is_remembered = |attempt, reply: &Result<Reply, Refusal>| {
        let call = Call { id: CommandId(1), birth: birth(1), attempt, command: &command("put a=1") };
        let turn = Turn { call: &call, now: Now { wall_ms: 1, regions_ms: None, node: 1 }, timestamp: birth(1) };
        turn.remember(None, reply).is_some()
    };
    for reply in decided.map(Err).iter().chain([&Ok(Reply::Done)]) {
        assert!(is_remembered(Attempt::Repeated, reply) && !is_remembered(Attempt::First, reply), "{reply:?}");
    }
    for reply in passing.map(Err) {
        assert!(!is_remembered(Attempt::Repeated, &reply), "{reply:?}");
    }
}

#[test]
fn the_clusters_own_commands_are_never_too_old_nor_remembered() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&RaiseMark { birth_ms: 500 }.into()).unwrap();
    let command = &RaiseMark { birth_ms: 600 }.into();
    let raised = leader.evaluate_as(&Call { id: CommandId(100), birth: birth(1), attempt: Attempt::Repeated, command });
    assert_eq!((raised.reply, raised.effects.map(|effects| effects.remembered)), (Ok(Reply::Done), Some(None)));
}

#[test]
fn wherever_the_mark_stands_an_id_is_remembered_or_too_old() {
    let mut leader = Leader::of(table(false, false));
    let (add, entries) = (command("update a=1 ADD n :1"), [&[12, 15][..], &[11], &[17, 13], &[16]]);
    // The first birth that a millisecond can have.
    let call = |wall_ms| {
        let birth = Timestamp { wall_ms, ..Timestamp::MIN };
        Call { id: CommandId(0), birth, attempt: Attempt::First, command: &add }
    };
    for births in entries {
        births.iter().for_each(|wall_ms| assert!(leader.evaluate_as(&call(*wall_ms)).effects.is_some()));
        commit(&mut leader);
    }
    for (birth_ms, rows) in (11..).zip([4, 4, 4, 4, 4, 2, 2, 0]) {
        leader.write(&RaiseMark { birth_ms }.into()).unwrap();
        for wall_ms in entries.concat() {
            let again = leader.evaluate_as(&call(wall_ms));
            assert_eq!((again.reply.err(), again.effects), ((wall_ms < birth_ms).then_some(Refusal::TooOld), None));
        }
        assert_eq!(leader.read(&ShowLatestBirth.into()), Ok(Reply::Birth(birth_ms.max(17))));
        let (start, _) = keys::tag_bounds(PARTITION, keys::tag::REMEMBERED);
        let stored = leader.replica.store.family(FamilyKind::State).filter(|(key, _)| key.starts_with(&start));
        assert_eq!(stored.count(), rows, "at {birth_ms}");
    }
}

#[test]
fn an_id_stays_in_flight_while_earlier_entries_are_applied() {
    let mut leader = Leader::of(table(false, false));
    let entries = [100, 101].map(|id| {
        attempt(&mut leader, id, 2_000, Attempt::First, "update a=1 ADD n :1");
        leader.propose().expect("effects wait")
    });
    leader.commit(&entries[0]);
    for (id, based_on) in [(100, None), (101, Some(entries[1].number))] {
        let again = attempt(&mut leader, id, 2_000, Attempt::Repeated, "update a=1 ADD n :1");
        assert_eq!((again.effects, again.based_on), (None, based_on));
    }
}
