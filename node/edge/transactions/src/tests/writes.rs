//! Transactions that are committed: what is sent where, in which order, and what is left to do after the reply.

use super::{
    Partitions, deletes,
    partitions::{Does, NOW_MS, PATIENCE, Sent, at, prepared_in},
    request, unavailable, written,
};
use stator_catalog::SystemTable;
use stator_cluster::known_system_table;
use stator_expression::{Condition, Kind, Placeholders};
use stator_item::{Item, Key, KeyPart, Value};
use stator_partition::{
    Command, Refusal, Reply,
    transactions::{
        Decide, Elsewhere, FORGET_AT_ONCE_MAX, Finish, Finished, Forget, Place, PlacedWrite, Prepare, TransactOne,
        TransactionId, TransactionWrite, Verdict,
    },
};
use std::collections::BTreeSet;

fn of(writes: &[PlacedWrite], positions: &[usize]) -> Vec<TransactionWrite> {
    positions.iter().map(|at| writes[*at].write.clone()).collect()
}

fn places(writes: &[PlacedWrite], positions: &[usize]) -> Vec<Place> {
    Vec::from_iter(BTreeSet::from_iter(positions.iter().map(|at| writes[*at].place)))
}

fn commands(partitions: &Partitions, name: &str) -> Vec<Command> {
    partitions.sent(name).into_iter().map(|sent| sent.command).collect()
}

/// The id of the first transaction, whose birth all commands have but the claim.
fn transaction(partitions: &Partitions) -> TransactionId {
    let Command::Prepare(prepare) = commands(partitions, "prepare").remove(0) else { panic!("it has that name") };
    let is_born_with_it = |sent: &Sent| sent.birth == Some(prepare.transaction.birth) || sent.name == "claim";
    assert!(partitions.sent("").iter().all(is_born_with_it), "{:?}", partitions.sent(""));
    prepare.transaction
}

#[tokio::test(start_paused = true)]
async fn in_one_partition_the_token_is_claimed_before_the_one_command() {
    for (request, story) in [(None, "write b > reply"), (request(), "claim > write b > reply")] {
        let (partitions, writes) = (Partitions::new(), deletes("bbb"));
        assert_eq!(partitions.write(&writes, request.clone()).await, (written(&writes), story.to_owned()));
        let one = TransactOne { writes: of(&writes, &[0, 1, 2]), request: request.clone(), elsewhere: None };
        assert_eq!(commands(&partitions, "write"), [one.into()]);
        let Some(put) = request.map(|request| request.claim(None, NOW_MS)) else { continue };
        let table = known_system_table(&*partitions, SystemTable::RequestTokens).expect("it was made");
        let claim = partitions.sent("claim").remove(0);
        assert_eq!((claim.place, claim.command), (Place { table, token: put.key.token() }, put.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_home_decides_with_its_writes_when_all_others_have_prepared() {
    // The highest timestamp is that of the first participant, or of the last.
    for (layout, [of_b, of_c]) in [("abcabc", [[1, 4], [2, 5]]), ("acbacb", [[2, 5], [1, 4]])] {
        let (partitions, writes) = (Partitions::new(), deletes(layout));
        let story = "claim, prepare b, prepare c > decide a > finish b, finish c > reply > forget a";
        assert_eq!(partitions.write(&writes, request()).await, (written(&writes), story.to_owned()));
        let (transaction, home) = (transaction(&partitions), writes[0].place);
        for (name, positions) in [("prepare b", of_b), ("prepare c", of_c)] {
            let prepare = Prepare { transaction, home, writes: of(&writes, &positions), request: request() };
            assert_eq!(commands(&partitions, name), [prepare.into()]);
        }
        let elsewhere =
            Elsewhere { transaction, prepared: prepared_in('b'), participants: places(&writes, &[1, 2, 4, 5]) };
        let decide = TransactOne { writes: of(&writes, &[0, 3]), request: request(), elsewhere: Some(elsewhere) };
        assert_eq!(commands(&partitions, "decide"), [decide.into()]);
        let is_its_own = |command: &Command| matches!(command, Command::Finish(Finish { transaction: id, .. }) if *id == transaction);
        assert!(commands(&partitions, "finish").iter().all(is_its_own));
        assert_eq!(commands(&partitions, "forget"), [Forget { transactions: vec![transaction] }.into()]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_home_whose_writes_do_not_fit_an_entry_prepares_like_the_others() {
    let (partitions, mut writes) = (Partitions::new().refuses("decide a", Refusal::TooLargeForOne), deletes("abcab"));
    // One more item of an item collection, which has no place of its own.
    let mut beside = writes[1].clone();
    if let TransactionWrite::Delete(delete) = &mut beside.write {
        delete.key = Key { range: Some(KeyPart::String("more".to_owned())), ..delete.key.clone() };
    }
    writes.push(beside);
    let story = "claim, prepare b, prepare c > decide a > prepare a > commit a > finish a, finish b, finish c > reply > forget a";
    assert_eq!(partitions.write(&writes, request()).await, (written(&writes), story.to_owned()));
    let participants = places(&writes, &[0, 1, 2, 3, 4]);
    let verdict = Verdict::Commit { prepared: prepared_in('a'), participants, request: request() };
    assert_eq!(commands(&partitions, "commit"), [Decide { transaction: transaction(&partitions), verdict }.into()]);
}

#[tokio::test(start_paused = true)]
async fn what_is_too_large_for_one_command_takes_the_long_way_in_pieces() {
    for (count, way) in
        [(10, "prepare a > commit a"), (11, "prepare a > decide a"), (21, "prepare a, prepare a > decide a")]
    {
        let (partitions, mut writes) =
            (Partitions::new().refuses("write a", Refusal::TooLargeForOne), deletes(&"a".repeat(count)));
        for placed in &mut writes {
            let TransactionWrite::Delete(delete) = &mut placed.write else { continue };
            delete.options.old_item_on_failure = true;
        }
        let story = format!("claim > write a > {way} > finish a > reply > forget a");
        assert_eq!(partitions.write(&writes, request()).await, (written(&writes), story));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_whose_expressions_do_not_fit_one_message_are_sent_in_pieces() {
    let names = std::collections::BTreeMap::new();
    let values = Item::from([(":v".to_owned(), Value::String("x".repeat(3 << 19)))]);
    let condition = Condition::parse("a <> :v", Kind::Condition, &Placeholders::new(&names, &values));
    let condition = condition.expect("a condition");
    for (count, story) in
        [(2, "claim > write a > reply"), (5, "claim, prepare a, prepare a > decide a > finish a > reply > forget a")]
    {
        let mut writes = deletes(&"a".repeat(count));
        for placed in &mut writes {
            let TransactionWrite::Delete(delete) = &mut placed.write else { continue };
            delete.options.condition = Some(condition.clone());
        }
        assert_eq!(Partitions::new().write(&writes, request()).await, (written(&writes), story.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_answered_and_forgotten_only_when_all_have_finished() {
    let (more, writes) = (Does::Answer(Ok(Reply::Finished(Finished { is_more: true }))), deletes("abc"));
    let refuse = |refusal| Does::Answer(Err(refusal));
    for (does, is_answered, end) in [
        (vec![more.clone(), more], true, "finish b > finish b > reply > forget a"),
        (vec![refuse(Refusal::Overloaded); 2], true, "finish b > finish b > reply > forget a"),
        (vec![refuse(Refusal::NoSuchTable)], true, "reply > forget a"),
        (vec![refuse(unavailable())], false, "reply"),
        (vec![refuse(Refusal::TooOld)], false, "reply"),
        (vec![Does::Answer(Ok(Reply::Done))], false, "reply"),
        (vec![Does::Hang], false, "reply"),
        // The client has gone by then.
        (vec![Does::Take(2 * PATIENCE)], false, "reply > forget a"),
    ] {
        let partitions = does.into_iter().fold(Partitions::new(), |partitions, does| partitions.does("finish b", does));
        let outcome = if is_answered { written(&writes) } else { Err(Refusal::DeadlinePassed) };
        let story = format!("prepare b, prepare c > decide a > finish b, finish c > {end}");
        assert_eq!(partitions.write(&writes, None).await, (outcome, story));
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_participant_is_asked_with_pauses_and_not_for_ever() {
    let partitions =
        (0..2_000).fold(Partitions::new(), |partitions, _| partitions.refuses("finish b", Refusal::Overloaded));
    assert_eq!(partitions.write(&deletes("ab"), None).await.0, Err(Refusal::DeadlinePassed));
    assert!((100..1_000).contains(&partitions.sent("finish").len()) && partitions.sent("forget").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_goes_away_changes_nothing() {
    let partitions = Partitions::new().does("prepare b", Does::Take(PATIENCE / 2));
    let coordinator = partitions.coordinator();
    let writing = coordinator.write(deletes("ab"), None, partitions.deadline());
    assert!(tokio::time::timeout(PATIENCE / 4, writing).await.is_err());
    assert_eq!(partitions.story().await, "prepare b > decide a > finish b > forget a");
}

#[tokio::test(start_paused = true)]
async fn where_partitions_are_not_known_nothing_begins_and_each_item_is_finished() {
    let writes = deletes("abbc");
    assert_eq!(
        Partitions::new().unrouted(None).write(&writes, request()).await,
        (Err(unavailable()), "reply".to_owned())
    );
    let story = "prepare b, prepare c > decide a > finish b, finish b, finish c > reply";
    let partitions = Partitions::new().unrouted(Some("decide a"));
    assert_eq!(partitions.write(&writes, None).await, (written(&writes), story.to_owned()));
    assert!(matches!(Partitions::new().write(&[], None).await.0, Err(Refusal::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn commits_are_forgotten_together_each_at_its_home() {
    let partitions = Partitions::new();
    let (coordinator, homes) = (partitions.coordinator(), deletes("ab"));
    let ids = Vec::from_iter((0..=FORGET_AT_ONCE_MAX as u64).map(|ms| TransactionId { birth: at(ms), number: 1 }));
    ids.iter().for_each(|id| coordinator.forget_soon(homes[0].place, *id));
    tokio::time::sleep(PATIENCE / 1_000).await;
    coordinator.forget_soon(homes[1].place, ids[3]);
    assert_eq!(partitions.story().await, "forget a, forget a, forget b");
    // The youngest birth, so that the partition refuses none as too old.
    let forget = |ids: &[TransactionId]| (Forget { transactions: ids.to_vec() }.into(), ids.last().map(|id| id.birth));
    let (most, rest) = ids.split_at(FORGET_AT_ONCE_MAX);
    let sent: Vec<(Command, _)> = partitions.sent("").into_iter().map(|sent| (sent.command, sent.birth)).collect();
    assert_eq!(sent, [forget(most), forget(rest), forget(&ids[3..4])]);

    coordinator.forget_soon(homes[1].place, ids[4]);
    assert_eq!(partitions.story().await, "forget b", "the next round has only what is new");
}
