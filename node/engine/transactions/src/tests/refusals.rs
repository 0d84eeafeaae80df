//! Tests a refusal of each kind, and a lost reply, at every step of a transaction. The coordinator may drop the
//! transaction's intents and report that nothing was written only if the transaction can never commit.

use super::{
    FakePartitions, cancelled, deletes,
    partitions::{Behavior, CLIENT_TIMEOUT, COMMITTED, at},
    request, throttled, unavailable,
};
use crate::WriteOutcome;
use stator_catalog::CatalogRefusal;
use stator_cluster::ChangeError;
use stator_commands::{
    Command, Refusal, Reply,
    transactions::{
        CancellationReason::{CollectionFull, Conflict, ProvisionedThroughputExceeded, Throttled},
        CommitRecord, Decision, DuplicateRequest, Finish, Forget, TransactionId,
    },
};
use stator_item::NodeId;

/// Two items in partition `a`, which decides the transaction, two in `b` and one in `c`.
const LAYOUT: &str = "abcab";
const DISK_FULL: Refusal = Refusal::DiskFull(NodeId(1));
/// Refusals that prove that the deciding (home) partition has not committed.
const DEFINITE_REFUSALS: [Refusal; 4] =
    [Refusal::TokenMismatch, Refusal::TransactionInProgress, Refusal::NoSuchTable, DISK_FULL];

/// Returns the outcomes after which a command may or may not have taken effect.
fn ambiguous_outcomes() -> [Result<Reply, Refusal>; 4] {
    [Err(Refusal::DeadlinePassed), Err(unavailable()), Err(Refusal::NotLeader { leader: None }), Ok(Reply::Done)]
}

#[tokio::test(start_paused = true)]
async fn throttled_single_partition_transaction_is_cancelled_while_other_errors_are_unchanged() {
    let passed_on = DEFINITE_REFUSALS.into_iter().chain([Refusal::DeadlinePassed, cancelled(".x", Conflict)]);
    let others = [(Err(throttled()), cancelled("xx", ProvisionedThroughputExceeded)), (Ok(Reply::Done), unavailable())];
    for (answer, expected) in passed_on.map(|refusal| (Err(refusal.clone()), refusal)).chain(others) {
        let partitions = FakePartitions::new().script("write a", Behavior::Answer(answer));
        assert_eq!(partitions.write(&deletes("aa"), None).await, (Err(expected), "write a > reply".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_has_no_effect_if_its_request_token_cannot_be_recorded() {
    for (layout, trace) in [("aa", "claim > reply"), (LAYOUT, "claim, prepare b, prepare c > drop b, drop c > reply")] {
        for (outcome, expected) in [
            (Ok(vec![Err(Refusal::TokenMismatch)]), Refusal::TokenMismatch),
            (Ok(vec![Err(Refusal::NoSuchTable)]), Refusal::NoSuchTable),
            (Ok(Vec::new()), unavailable()),
            (Err(Refusal::NoSuchTable), unavailable()),
            (Err(Refusal::DeadlinePassed), unavailable()),
            (Err(DISK_FULL), DISK_FULL),
        ] {
            let partitions = FakePartitions::new().script("claim", Behavior::Answer(outcome.map(Reply::TokensClaimed)));
            assert_eq!(partitions.write(&deletes(layout), request()).await, (Err(expected), trace.to_owned()));
        }
    }
    let refused = ChangeError::Refused(CatalogRefusal::NotInitialised);
    for (failure, expected) in [(refused, unavailable()), (ChangeError::DeadlinePassed, Refusal::DeadlinePassed)] {
        let partitions = FakePartitions::new().without_catalog(failure);
        assert_eq!(partitions.write(&deletes("aa"), request()).await, (Err(expected), "reply".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_prepare_drops_the_intents_of_all_participants() {
    let mut cases = vec![
        (Err(cancelled(".x", Conflict)), cancelled("....x", Conflict)),
        (Err(Refusal::Overloaded), cancelled(".x..x", Throttled)),
        (Err(throttled()), cancelled(".x..x", ProvisionedThroughputExceeded)),
        (Err(Refusal::TooOld), unavailable()),
    ];
    cases.extend(DEFINITE_REFUSALS.map(|refusal| (Err(refusal.clone()), refusal)));
    cases.extend(ambiguous_outcomes().map(|answer| (answer, unavailable())));
    for (answer, expected) in cases {
        let partitions = FakePartitions::new().script("prepare b", Behavior::Answer(answer));
        let trace = "prepare b, prepare c > prepare a > drop a, drop b, drop c > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(expected), trace.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn cancellation_reasons_of_all_partitions_are_in_request_order() {
    let partitions = FakePartitions::new()
        .refuses("prepare a", cancelled(".x", CollectionFull))
        .refuses("prepare b", cancelled("x.", Conflict))
        .refuses("prepare c", Refusal::Overloaded);
    let reasons = vec![None, Some(Conflict), Some(Throttled), Some(CollectionFull), None];
    assert_eq!(partitions.write(&deletes(LAYOUT), None).await.0, Err(Refusal::Cancelled(reasons)));
}

#[tokio::test(start_paused = true)]
async fn transaction_rejected_by_two_partitions_returns_the_more_severe_error() {
    for of_request in [Refusal::Invalid("why".to_owned()), DISK_FULL] {
        let [mismatch, in_progress, no_table, _] = DEFINITE_REFUSALS;
        let most_severe_first =
            [mismatch, in_progress, no_table, of_request, cancelled("x", Conflict), Refusal::DeadlinePassed];
        for (at, more_severe) in most_severe_first.iter().enumerate() {
            for less_severe in &most_severe_first[at + 1..] {
                for (one, other, items) in [("prepare b", "prepare c", ".x."), ("prepare c", "prepare b", "..x")] {
                    let partitions =
                        FakePartitions::new().refuses(one, more_severe.clone()).refuses(other, less_severe.clone());
                    let is_of_item = matches!(more_severe, Refusal::Cancelled(_));
                    let expected = if is_of_item { cancelled(items, Conflict) } else { more_severe.clone() };
                    assert_eq!(
                        partitions.write(&deletes("abc"), None).await.0,
                        Err(expected),
                        "the less severe refusal was {less_severe:?}"
                    );
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_participant_does_not_block_the_reply_to_an_aborted_transaction() {
    let partitions = FakePartitions::new()
        .refuses("prepare b", Refusal::NoSuchTable)
        .script("drop c", Behavior::Delay(10 * CLIENT_TIMEOUT));
    assert_eq!(partitions.write(&deletes(LAYOUT), None).await.0, Err(Refusal::NoSuchTable));
}

#[tokio::test(start_paused = true)]
async fn failed_transaction_keeps_trying_to_release_its_locks_after_the_client_deadline() {
    let partitions = FakePartitions::new()
        .script("prepare b", Behavior::Delay(10 * CLIENT_TIMEOUT))
        .refuses("drop c", Refusal::Overloaded);
    assert!(partitions.write(&deletes(LAYOUT), None).await.0.is_err());
    assert_eq!((partitions.sent("drop c").len(), partitions.sent("decide").len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn refusal_by_the_deciding_partition_drops_the_intents_of_other_participants() {
    let mut cases = vec![
        (Err(cancelled(".x", CollectionFull)), cancelled("...x.", CollectionFull)),
        (Err(Refusal::Overloaded), cancelled("x..x.", Throttled)),
        (Err(throttled()), cancelled("x..x.", ProvisionedThroughputExceeded)),
        (Ok(Reply::Decided(Decision::Aborted)), cancelled("x....", Conflict)),
    ];
    cases.extend(DEFINITE_REFUSALS.map(|refusal| (Err(refusal.clone()), refusal)));
    for (answer, expected) in cases {
        let partitions = FakePartitions::new().script("decide a", Behavior::Answer(answer));
        let trace = "prepare b, prepare c > decide a > drop b, drop c > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(expected), trace.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn coordinator_neither_commits_nor_aborts_a_transaction_whose_outcome_is_unknown() {
    // `TooOld` is ambiguous too: an earlier attempt may have committed, and its command id may have been dropped since.
    let committed = Decision::Committed(CommitRecord { timestamp: COMMITTED, participants: Vec::new() });
    for answer in ambiguous_outcomes().into_iter().chain([Err(Refusal::TooOld), Ok(Reply::Decided(committed))]) {
        let partitions = FakePartitions::new().script("decide a", Behavior::Answer(answer));
        let trace = "prepare b, prepare c > decide a > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(Refusal::DeadlinePassed), trace.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_transaction_releases_its_locks_unless_it_may_have_committed() {
    let dropped = "drop a, drop b, drop c > reply";
    let mut cases = vec![
        ("prepare a", Err(cancelled("x.", Conflict)), cancelled("x....", Conflict), dropped.to_owned()),
        (
            "finish a",
            Err(unavailable()),
            Refusal::DeadlinePassed,
            "commit a > finish a, finish b, finish c > reply".to_owned(),
        ),
    ];
    let aborted =
        [(Ok(Reply::Decided(Decision::Aborted)), cancelled("x....", Conflict)), (Err(Refusal::TooOld), unavailable())];
    let refused = DEFINITE_REFUSALS.map(|refusal| (Err(refusal.clone()), refusal)).into_iter().chain(aborted);
    cases.extend(refused.map(|(answer, expected)| ("commit a", answer, expected, format!("commit a > {dropped}"))));
    cases.extend(
        ambiguous_outcomes().map(|answer| ("commit a", answer, Refusal::DeadlinePassed, "commit a > reply".to_owned())),
    );
    for (step, answer, expected, end) in cases {
        let partitions =
            FakePartitions::new().refuses("decide a", Refusal::TooLargeForOne).script(step, Behavior::Answer(answer));
        let trace = format!("prepare b, prepare c > decide a > prepare a > {end}");
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(expected), trace));
    }
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_committed_transaction_releases_its_own_locks_and_completes_the_original() {
    let first = TransactionId { start_ts: at(5), number: 5 };
    let participants = deletes("bc").into_iter().map(|placed| placed.location).collect();
    let unfinished = Some((first, CommitRecord { timestamp: COMMITTED, participants }));
    // `step` is the command whose reply reveals that an earlier attempt has committed. In the last test case, a
    // participant first runs into an intent of that earlier attempt.
    for (layout, step, before) in [
        ("aa", "write a", "claim > write a"),
        ("ab", "decide a", "claim, prepare b > decide a > drop b"),
        ("ab", "prepare a", "claim, prepare b > prepare a > drop a, drop b"),
    ] {
        let repeating = |unfinished| {
            let partitions = FakePartitions::new().answers(step, Reply::Repeated(DuplicateRequest { unfinished }));
            if step == "prepare a" {
                partitions.refuses("prepare b", Refusal::TransactionInProgress)
            } else {
                partitions
            }
        };
        let (writes, repeated) = (deletes(layout), Ok(WriteOutcome::Repeated));
        assert_eq!(repeating(None).write(&writes, request()).await, (repeated.clone(), format!("{before} > reply")));

        let (partitions, trace) = (repeating(unfinished.clone()), format!("{before} > finish b, finish c > reply"));
        assert_eq!(partitions.write(&writes, request()).await, (repeated, format!("{trace} > forget a")));
        let command = |name| partitions.sent(name).remove(0).command;
        assert_eq!(command("finish"), Command::from(Finish::of(first, Some(COMMITTED))));
        assert_eq!(command("forget"), Command::from(Forget { transactions: vec![first] }));

        let failing = repeating(unfinished.clone()).refuses("finish c", unavailable());
        assert_eq!(failing.write(&writes, request()).await, (Err(Refusal::TransactionInProgress), trace));
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_is_not_reported_as_cancelled_until_its_client_request_token_is_checked() {
    for (of_home, expected) in [
        (Refusal::DeadlinePassed, unavailable()),
        (Refusal::Overloaded, Refusal::Overloaded),
        (cancelled("x", Conflict), cancelled("xx", Conflict)),
    ] {
        let partitions =
            FakePartitions::new().refuses("prepare b", cancelled("x", Conflict)).refuses("prepare a", of_home);
        assert_eq!(partitions.write(&deletes("ab"), request()).await.0, Err(expected));
    }
    let partitions = FakePartitions::new().refuses("decide a", Refusal::Overloaded);
    assert_eq!(partitions.write(&deletes("ab"), request()).await.0, Err(Refusal::Overloaded));
}

#[tokio::test(start_paused = true)]
async fn transaction_with_request_token_is_not_cancelled_if_an_earlier_attempt_may_still_commit() {
    for (of_participant, expected) in [
        (Refusal::Overloaded, Refusal::Overloaded),
        (Refusal::DeadlinePassed, unavailable()),
        (Refusal::TransactionInProgress, Refusal::TransactionInProgress),
        (throttled(), cancelled(".xx", ProvisionedThroughputExceeded)),
    ] {
        let partitions = FakePartitions::new().refuses("prepare b", throttled()).refuses("prepare c", of_participant);
        assert_eq!(partitions.write(&deletes("abc"), request()).await.0, Err(expected));
    }
    let partitions = FakePartitions::new().refuses("prepare b", Refusal::Overloaded);
    let trace = "claim, prepare b > prepare a > drop a, drop b > reply".to_owned();
    assert_eq!(partitions.write(&deletes("ab"), request()).await, (Err(Refusal::Overloaded), trace));
}

#[tokio::test(start_paused = true)]
async fn throttled_transaction_is_cancelled_on_first_attempt_but_gets_retryable_error_on_retry() {
    let retried = || FakePartitions::new().answers("claim", Reply::TokensClaimed(vec![Ok(true)]));
    for (layout, step, items) in [("a", "write a", "x"), ("ab", "decide a", "x."), ("ab", "prepare b", ".x")] {
        let writes = deletes(layout);
        let first = FakePartitions::new().refuses(step, throttled());
        assert_eq!(first.write(&writes, request()).await.0, Err(cancelled(items, ProvisionedThroughputExceeded)));
        for (refusal, expected) in [
            (throttled(), Refusal::Overloaded),
            (cancelled("x", Throttled), Refusal::Overloaded),
            (cancelled("x", Conflict), cancelled(items, Conflict)),
        ] {
            let retry = retried().refuses(step, refusal);
            assert_eq!(retry.write(&writes, request()).await.0, Err(expected), "{step}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_on_a_deleted_table_keeps_its_request_token_reserved_if_it_is_a_retry() {
    for (is_retry, end) in [(false, "claim > reply"), (true, "reply")] {
        let claimed = Reply::TokensClaimed(vec![Ok(is_retry)]);
        let partitions = FakePartitions::new().answers("claim", claimed).refuses("decide a", Refusal::NoSuchTable);
        let trace = format!("claim, prepare c > decide a > drop c > {end}");
        assert_eq!(partitions.write(&deletes("ac"), request()).await, (Err(Refusal::NoSuchTable), trace));
    }
}
