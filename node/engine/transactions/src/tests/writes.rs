//! Tests of transactions that commit: which commands go to which partitions, in which order, and the cleanup after the
//! reply.

use super::{
    FakePartitions, deletes,
    partitions::{Behavior, CLIENT_TIMEOUT, SentCommand, at, prepared_in},
    request, unavailable, written,
};
use crate::batcher::SHARES_MAX;
use futures::future::join_all;
use stator_catalog::SystemTable;
use stator_cluster::known_system_table;
use stator_commands::{
    Command, Refusal, Reply,
    transactions::{
        ClaimTokens, Decide, FORGET_AT_ONCE_MAX, FinishResult, Forget, ItemLocation, LocatedWrite, Prepare,
        PreparedParticipants, TransactOne, TransactionId, TransactionWrite, Verdict,
    },
};
use stator_expression::{Condition, Kind, Placeholders};
use stator_item::{Item, Key, KeyPart, Value};
use std::collections::BTreeSet;

fn of(writes: &[LocatedWrite], positions: &[usize]) -> Vec<TransactionWrite> {
    positions.iter().map(|at| writes[*at].write.clone()).collect()
}

fn locations(writes: &[LocatedWrite], positions: &[usize]) -> Vec<ItemLocation> {
    Vec::from_iter(BTreeSet::from_iter(positions.iter().map(|at| writes[*at].location)))
}

fn commands(partitions: &FakePartitions, name: &str) -> Vec<Command> {
    partitions.sent(name).into_iter().map(|sent| sent.command).collect()
}

/// Returns the id of the first transaction, and asserts that all commands carry its start timestamp, except the one
/// that records the request token.
fn transaction(partitions: &FakePartitions) -> TransactionId {
    let Command::Prepare(prepare) = commands(partitions, "prepare").remove(0) else {
        panic!("expected a Prepare command")
    };
    let has_transaction_start_ts =
        |sent: &SentCommand| sent.start_ts == Some(prepare.transaction.start_ts) || sent.name == "claim";
    assert!(partitions.sent("").iter().all(has_transaction_start_ts), "{:?}", partitions.sent(""));
    prepare.transaction
}

#[tokio::test(start_paused = true)]
async fn single_partition_transaction_records_its_request_token_before_writing() {
    for (request, trace) in [(None, "write b > reply"), (request(), "claim > write b > reply")] {
        let (partitions, writes) = (FakePartitions::new(), deletes("bbb"));
        assert_eq!(partitions.write(&writes, request.clone()).await, (written(&writes), trace.to_owned()));
        let one = TransactOne { writes: of(&writes, &[0, 1, 2]), request: request.clone(), others: None };
        assert_eq!(commands(&partitions, "write"), [one.into()]);
        let Some(request) = request else { continue };
        let table = known_system_table(&*partitions.cluster(), SystemTable::RequestTokens)
            .expect("the claim should have created the request token table");
        let claim = partitions.sent("claim").remove(0);
        let Command::ClaimTokens(ClaimTokens { claims }) = claim.command else { panic!("expected a claim") };
        assert_eq!((claim.location.table, &claims[0].request, claims[0].tables), (table, &request, None));
    }
}

#[tokio::test(start_paused = true)]
async fn first_partition_of_a_transaction_commits_in_one_step_after_all_others_have_prepared() {
    // The highest prepare timestamp comes from the first participant in one test case, and from the last in the other.
    for (layout, [of_b, of_c]) in [("abcabc", [[1, 4], [2, 5]]), ("acbacb", [[2, 5], [1, 4]])] {
        let (partitions, writes) = (FakePartitions::new(), deletes(layout));
        let trace = "claim, prepare b, prepare c > decide a > finish b, finish c > reply > forget a";
        assert_eq!(partitions.write(&writes, request()).await, (written(&writes), trace.to_owned()));
        let (transaction, home) = (transaction(&partitions), writes[0].location);
        for (name, positions) in [("prepare b", of_b), ("prepare c", of_c)] {
            let prepare = Prepare { transaction, home, writes: of(&writes, &positions), request: request() };
            assert_eq!(commands(&partitions, name), [prepare.into()]);
        }
        let elsewhere = PreparedParticipants {
            transaction,
            prepared: prepared_in('b'),
            participants: locations(&writes, &[1, 2, 4, 5]),
        };
        let decide = TransactOne { writes: of(&writes, &[0, 3]), request: request(), others: Some(elsewhere) };
        assert_eq!(commands(&partitions, "decide"), [decide.into()]);
        let is_same_transaction =
            |command: &Command| matches!(command, Command::Finish(it) if it.transactions.keys().eq([&transaction]));
        assert!(commands(&partitions, "finish").iter().all(is_same_transaction));
        assert_eq!(commands(&partitions, "forget"), [Forget { transactions: vec![transaction] }.into()]);
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_prepares_all_partitions_if_prepare_and_commit_do_not_fit_in_one_log_entry() {
    let (partitions, mut writes) =
        (FakePartitions::new().refuses("decide a", Refusal::TooLargeForOne), deletes("abcab"));
    // Add an item with the same partition key as another item. It is a participant too, as that key may split.
    let mut sibling = writes[1].clone();
    if let TransactionWrite::Delete(delete) = &mut sibling.write {
        delete.key = Key { range: Some(KeyPart::String("more".to_owned())), ..delete.key.clone() };
        sibling.location.position = delete.key.position();
    }
    writes.push(sibling);
    let trace = "claim, prepare b, prepare c > decide a > prepare a > commit a > finish a, finish b, finish c > reply \
        > forget a";
    assert_eq!(partitions.write(&writes, request()).await, (written(&writes), trace.to_owned()));
    let participants = locations(&writes, &[0, 1, 2, 3, 4, 5]);
    let home = writes[0].location.position;
    let verdict = Verdict::Commit { prepared: prepared_in('a'), participants, request: request(), home };
    assert_eq!(commands(&partitions, "commit"), [Decide { transaction: transaction(&partitions), verdict }.into()]);
}

#[tokio::test(start_paused = true)]
async fn transaction_too_large_for_one_command_is_prepared_in_chunks() {
    for (count, steps) in
        [(10, "prepare a > commit a"), (11, "prepare a > decide a"), (21, "prepare a, prepare a > decide a")]
    {
        let (partitions, mut writes) =
            (FakePartitions::new().refuses("write a", Refusal::TooLargeForOne), deletes(&"a".repeat(count)));
        for placed in &mut writes {
            let TransactionWrite::Delete(delete) = &mut placed.write else { continue };
            delete.options.old_item_on_failure = true;
        }
        let trace = format!("claim > write a > {steps} > finish a > reply > forget a");
        assert_eq!(partitions.write(&writes, request()).await, (written(&writes), trace));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_whose_expressions_do_not_fit_one_message_are_sent_in_chunks() {
    let names = std::collections::BTreeMap::new();
    let values = Item::from([(":v".to_owned(), Value::String("x".repeat(3 << 19)))]);
    let condition = Condition::parse("a <> :v", Kind::Condition, &Placeholders::new(&names, &values));
    let condition = condition.expect("the condition should parse");
    for (count, trace) in
        [(2, "claim > write a > reply"), (5, "claim, prepare a, prepare a > decide a > finish a > reply > forget a")]
    {
        let mut writes = deletes(&"a".repeat(count));
        for placed in &mut writes {
            let TransactionWrite::Delete(delete) = &mut placed.write else { continue };
            delete.options.condition = Some(condition.clone());
        }
        assert_eq!(FakePartitions::new().write(&writes, request()).await, (written(&writes), trace.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn commit_succeeds_for_the_client_only_after_all_partitions_have_applied_the_writes() {
    let (more, writes) = (Behavior::Answer(Ok(Reply::Finished(FinishResult { has_more: true }))), deletes("abc"));
    let refuse = |refusal| Behavior::Answer(Err(refusal));
    for (behavior, is_answered, end) in [
        (vec![more.clone(), more], true, "finish b > finish b > reply > forget a"),
        (vec![refuse(Refusal::Overloaded); 2], true, "finish b > finish b > reply > forget a"),
        (vec![refuse(Refusal::NoSuchTable)], true, "reply > forget a"),
        (vec![refuse(unavailable())], false, "reply"),
        (vec![refuse(Refusal::TooOld)], false, "reply"),
        (vec![Behavior::Answer(Ok(Reply::Done))], false, "reply"),
        (vec![Behavior::Hang], false, "reply"),
        // The participant finishes only after the client has timed out.
        (vec![Behavior::Delay(2 * CLIENT_TIMEOUT)], false, "reply > forget a"),
    ] {
        let partitions = behavior
            .into_iter()
            .fold(FakePartitions::new(), |partitions, behavior| partitions.script("finish b", behavior));
        let outcome = if is_answered { written(&writes) } else { Err(Refusal::DeadlinePassed) };
        let trace = format!("prepare b, prepare c > decide a > finish b, finish c > {end}");
        assert_eq!(partitions.write(&writes, None).await, (outcome, trace));
    }
}

#[tokio::test(start_paused = true)]
async fn commit_is_resent_to_an_overloaded_partition_with_delays_until_it_times_out() {
    let partitions =
        (0..2_000).fold(FakePartitions::new(), |partitions, _| partitions.refuses("finish b", Refusal::Overloaded));
    assert_eq!(partitions.write(&deletes("ab"), None).await.0, Err(Refusal::DeadlinePassed));
    assert!((100..1_000).contains(&partitions.sent("finish").len()) && partitions.sent("forget").is_empty());
}

#[tokio::test(start_paused = true)]
async fn concurrent_transactions_share_their_claims_and_finishes_but_get_their_own_results() {
    let results = vec![Ok(false), Err(Refusal::TokenMismatch), Ok(false)];
    let (partitions, writes) = (FakePartitions::new().answers("claim", Reply::TokensClaimed(results)), deletes("ab"));
    let coordinator = partitions.coordinator();
    let outcomes = join_all((0..3).map(|_| coordinator.write(writes.clone(), request(), partitions.deadline()))).await;
    assert_eq!(outcomes, [written(&writes), Err(Refusal::TokenMismatch), written(&writes)]);
    let trace = "claim, prepare b, prepare b, prepare b > decide a, decide a, drop b > finish b > forget a";
    assert_eq!(partitions.take_trace().await, trace);
    assert!(matches!(&commands(&partitions, "finish")[..], [Command::Finish(it)] if it.transactions.len() == 2));
}

#[tokio::test(start_paused = true)]
async fn more_claims_than_fit_in_one_command_are_all_sent_and_a_split_sends_each_alone() {
    let retired = FakePartitions::new().refuses("claim", Refusal::Retired { successors: Vec::new() });
    for (partitions, count, sent) in [(FakePartitions::new(), SHARES_MAX + 1, 2), (retired, 3, 4)] {
        let (coordinator, writes) = (partitions.coordinator(), deletes("a"));
        let all = (0..count).map(|_| coordinator.write(writes.clone(), request(), partitions.deadline()));
        assert_eq!(join_all(all).await, vec![written(&writes); count]);
        assert_eq!(partitions.sent("claim").len(), sent);
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_completes_after_the_client_disconnects() {
    let partitions = FakePartitions::new().script("prepare b", Behavior::Delay(CLIENT_TIMEOUT / 2));
    let coordinator = partitions.coordinator();
    let writing = coordinator.write(deletes("ab"), None, partitions.deadline());
    assert!(tokio::time::timeout(CLIENT_TIMEOUT / 4, writing).await.is_err());
    assert_eq!(partitions.take_trace().await, "prepare b > decide a > finish b > forget a");
}

#[tokio::test(start_paused = true)]
async fn without_routing_information_new_transactions_fail_but_committed_ones_still_finish() {
    let writes = deletes("abbc");
    assert_eq!(
        FakePartitions::new().unrouted(None).write(&writes, request()).await,
        (Err(unavailable()), "reply".to_owned())
    );
    let trace = "prepare b, prepare c > decide a > finish b, finish b, finish c > reply > forget a";
    let partitions = FakePartitions::new().unrouted(Some("decide a"));
    assert_eq!(partitions.write(&writes, None).await, (written(&writes), trace.to_owned()));
    assert!(matches!(FakePartitions::new().write(&[], None).await.0, Err(Refusal::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn coordinator_deletes_commit_records_in_batches_grouped_by_partition() {
    let partitions = FakePartitions::new();
    let (coordinator, homes) = (partitions.coordinator(), deletes("ab"));
    let ids = Vec::from_iter((0..=FORGET_AT_ONCE_MAX as u64).map(|ms| TransactionId { start_ts: at(ms), number: 1 }));
    ids.iter().for_each(|id| coordinator.forget_soon(homes[0].location, *id));
    tokio::time::sleep(CLIENT_TIMEOUT / 1_000).await;
    coordinator.forget_soon(homes[1].location, ids[3]);
    assert_eq!(partitions.take_trace().await, "forget a, forget a, forget b");
    // One command drops a batch of commit records. It carries the latest start timestamp of their transactions, so that
    // the partition does not refuse it as too old.
    let forget =
        |ids: &[TransactionId]| (Forget { transactions: ids.to_vec() }.into(), ids.last().map(|id| id.start_ts));
    let (most, rest) = ids.split_at(FORGET_AT_ONCE_MAX);
    let sent: Vec<(Command, _)> = partitions.sent("").into_iter().map(|sent| (sent.command, sent.start_ts)).collect();
    assert_eq!(sent, [forget(most), forget(rest), forget(&ids[3..4])]);

    coordinator.forget_soon(homes[1].location, ids[4]);
    assert_eq!(
        partitions.take_trace().await,
        "forget b",
        "the next batch must contain only newly finished transactions"
    );
}
