//! Each refusal and lost answer at each step. Intents are dropped only if the transaction can never be committed, and only then is the
//! client told that nothing was done.

use super::{
    Partitions, cancelled, deletes,
    partitions::{COMMITTED, Does, PATIENCE, at},
    request, throttled, unavailable,
};
use crate::Transacted;
use stator_catalog::CatalogRefusal;
use stator_cluster::ChangeError;
use stator_item::NodeId;
use stator_partition::{
    Command, Refusal, Reply,
    items::Written,
    transactions::{
        CancellationReason::{CollectionFull, Conflict, ProvisionedThroughputExceeded, Throttled},
        Committed, Decision, Finish, Forget, Repeated, TransactionId,
    },
};

/// Two items in the home and in `b`, one in `c`.
const LAYOUT: &str = "abcab";
const DISK_FULL: Refusal = Refusal::DiskFull(NodeId(1));
/// What a home says only if it has not committed.
const SURE: [Refusal; 4] = [Refusal::TokenMismatch, Refusal::TransactionInProgress, Refusal::NoSuchTable, DISK_FULL];

/// After these a command may have had its effect.
fn unsure() -> [Result<Reply, Refusal>; 4] {
    [Err(Refusal::DeadlinePassed), Err(unavailable()), Err(Refusal::NotLeader { leader: None }), Ok(Reply::Done)]
}

#[tokio::test(start_paused = true)]
async fn one_partition_tells_its_refusal_and_throttling_as_a_cancellation() {
    let passed_on = SURE.into_iter().chain([Refusal::DeadlinePassed, cancelled(".x", Conflict)]);
    let others = [(Err(throttled()), cancelled("xx", ProvisionedThroughputExceeded)), (Ok(Reply::Done), unavailable())];
    for (answer, told) in passed_on.map(|refusal| (Err(refusal.clone()), refusal)).chain(others) {
        let partitions = Partitions::new().does("write a", Does::Answer(answer));
        assert_eq!(partitions.write(&deletes("aa"), None).await, (Err(told), "write a > reply".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn without_its_claim_a_transaction_has_no_effect() {
    for (layout, story) in [("aa", "claim > reply"), (LAYOUT, "claim, prepare b, prepare c > drop b, drop c > reply")] {
        for (refusal, told) in [
            (Refusal::ConditionFailed { old_item: None }, Refusal::TokenMismatch),
            (Refusal::NoSuchTable, unavailable()),
            (Refusal::DeadlinePassed, Refusal::DeadlinePassed),
            (DISK_FULL, DISK_FULL),
        ] {
            let partitions = Partitions::new().refuses("claim", refusal);
            assert_eq!(partitions.write(&deletes(layout), request()).await, (Err(told), story.to_owned()));
        }
    }
    let refused = ChangeError::Refused(CatalogRefusal::NotInitialised);
    for (failure, told) in [(refused, unavailable()), (ChangeError::DeadlinePassed, Refusal::DeadlinePassed)] {
        let partitions = Partitions::new().without_catalog(failure);
        assert_eq!(partitions.write(&deletes("aa"), request()).await, (Err(told), "reply".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_has_not_prepared_has_all_drop_their_intents() {
    let mut cases = vec![
        (Err(cancelled(".x", Conflict)), cancelled("....x", Conflict)),
        (Err(Refusal::Overloaded), cancelled(".x..x", Throttled)),
        (Err(throttled()), cancelled(".x..x", ProvisionedThroughputExceeded)),
        (Err(Refusal::TooOld), unavailable()),
    ];
    cases.extend(SURE.map(|refusal| (Err(refusal.clone()), refusal)));
    cases.extend(unsure().map(|answer| (answer, unavailable())));
    for (answer, told) in cases {
        let partitions = Partitions::new().does("prepare b", Does::Answer(answer));
        let story = "prepare b, prepare c > prepare a > drop a, drop b, drop c > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(told), story.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_reasons_of_all_partitions_are_told_in_the_order_of_the_request() {
    let partitions = Partitions::new()
        .refuses("prepare a", cancelled(".x", CollectionFull))
        .refuses("prepare b", cancelled("x.", Conflict))
        .refuses("prepare c", Refusal::Overloaded);
    let reasons = vec![None, Some(Conflict), Some(Throttled), Some(CollectionFull), None];
    assert_eq!(partitions.write(&deletes(LAYOUT), None).await.0, Err(Refusal::Cancelled(reasons)));
}

#[tokio::test(start_paused = true)]
async fn of_two_refusals_the_client_hears_the_graver_one() {
    for of_request in [Refusal::Invalid("why".to_owned()), DISK_FULL] {
        let [mismatch, in_progress, no_table, _] = SURE;
        let gravest_first =
            [mismatch, in_progress, no_table, of_request, cancelled("x", Conflict), Refusal::DeadlinePassed];
        for (at, graver) in gravest_first.iter().enumerate() {
            for lesser in &gravest_first[at + 1..] {
                for (one, other, items) in [("prepare b", "prepare c", ".x."), ("prepare c", "prepare b", "..x")] {
                    let partitions = Partitions::new().refuses(one, graver.clone()).refuses(other, lesser.clone());
                    let is_of_item = matches!(graver, Refusal::Cancelled(_));
                    let told = if is_of_item { cancelled(items, Conflict) } else { graver.clone() };
                    assert_eq!(partitions.write(&deletes("abc"), None).await.0, Err(told), "beside {lesser:?}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_does_not_hear_of_an_abort_does_not_hold_up_the_reply() {
    let partitions =
        Partitions::new().refuses("prepare b", Refusal::NoSuchTable).does("drop c", Does::Take(10 * PATIENCE));
    assert_eq!(partitions.write(&deletes(LAYOUT), None).await.0, Err(Refusal::NoSuchTable));
}

#[tokio::test(start_paused = true)]
async fn intents_are_dropped_also_after_the_clients_deadline() {
    let partitions =
        Partitions::new().does("prepare b", Does::Take(10 * PATIENCE)).refuses("drop c", Refusal::Overloaded);
    assert!(partitions.write(&deletes(LAYOUT), None).await.0.is_err());
    assert_eq!((partitions.sent("drop c").len(), partitions.sent("decide").len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_home_that_refuses_its_writes_has_the_others_drop_their_intents() {
    let mut cases = vec![
        (Err(cancelled(".x", CollectionFull)), cancelled("...x.", CollectionFull)),
        (Err(Refusal::Overloaded), cancelled("x..x.", Throttled)),
        (Err(throttled()), cancelled("x..x.", ProvisionedThroughputExceeded)),
        (Ok(Reply::Decided(Decision::Aborted)), cancelled("x....", Conflict)),
    ];
    cases.extend(SURE.map(|refusal| (Err(refusal.clone()), refusal)));
    for (answer, told) in cases {
        let partitions = Partitions::new().does("decide a", Does::Answer(answer));
        let story = "prepare b, prepare c > decide a > drop b, drop c > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(told), story.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_decision_that_may_stand_is_left_to_the_sweep() {
    // An earlier attempt may have committed, and be forgotten as a command by now.
    let committed = Decision::Committed(Committed { timestamp: COMMITTED, participants: Vec::new() });
    for answer in unsure().into_iter().chain([Err(Refusal::TooOld), Ok(Reply::Decided(committed))]) {
        let partitions = Partitions::new().does("decide a", Does::Answer(answer));
        let story = "prepare b, prepare c > decide a > reply";
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(Refusal::DeadlinePassed), story.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn on_the_long_way_the_home_drops_its_intents_too_unless_it_may_have_committed() {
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
    let refused = SURE.map(|refusal| (Err(refusal.clone()), refusal)).into_iter().chain(aborted);
    cases.extend(refused.map(|(answer, told)| ("commit a", answer, told, format!("commit a > {dropped}"))));
    cases.extend(unsure().map(|answer| ("commit a", answer, Refusal::DeadlinePassed, "commit a > reply".to_owned())));
    for (step, answer, told, end) in cases {
        let partitions =
            Partitions::new().refuses("decide a", Refusal::TooLargeForOne).does(step, Does::Answer(answer));
        let story = format!("prepare b, prepare c > decide a > prepare a > {end}");
        assert_eq!(partitions.write(&deletes(LAYOUT), None).await, (Err(told), story));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_drops_its_own_intents_and_finishes_the_first_transaction() {
    let first = TransactionId { birth: at(5), number: 5 };
    let participants = deletes("bc").into_iter().map(|placed| placed.place).collect();
    let unfinished = Some((first, Committed { timestamp: COMMITTED, participants }));
    // Who says that it was carried out; on the last way the first transaction's intent is met before.
    for (layout, step, before) in [
        ("aa", "write a", "claim > write a"),
        ("ab", "decide a", "claim, prepare b > decide a > drop b"),
        ("ab", "prepare a", "claim, prepare b > prepare a > drop a, drop b"),
    ] {
        let repeating = |unfinished| {
            let partitions = Partitions::new().answers(step, Reply::Repeated(Repeated { unfinished }));
            if step == "prepare a" {
                partitions.refuses("prepare b", Refusal::TransactionInProgress)
            } else {
                partitions
            }
        };
        let (writes, repeated) = (deletes(layout), Ok(Transacted::Repeated));
        assert_eq!(repeating(None).write(&writes, request()).await, (repeated.clone(), format!("{before} > reply")));

        let (partitions, story) = (repeating(unfinished.clone()), format!("{before} > finish b, finish c > reply"));
        assert_eq!(partitions.write(&writes, request()).await, (repeated, format!("{story} > forget a")));
        let command = |name| partitions.sent(name).remove(0).command;
        assert_eq!(command("finish"), Command::from(Finish { transaction: first, committed: Some(COMMITTED) }));
        assert_eq!(command("forget"), Command::from(Forget { transactions: vec![first] }));

        let hindered = repeating(unfinished.clone()).refuses("finish c", unavailable());
        assert_eq!(hindered.write(&writes, request()).await, (Err(Refusal::TransactionInProgress), story));
    }
}

#[tokio::test(start_paused = true)]
async fn request_with_token_is_not_cancelled_unless_the_home_has_looked_the_token_up() {
    for (of_home, expected) in [
        (Refusal::DeadlinePassed, unavailable()),
        (Refusal::Overloaded, Refusal::Overloaded),
        (cancelled("x", Conflict), cancelled("xx", Conflict)),
    ] {
        let partitions = Partitions::new().refuses("prepare b", cancelled("x", Conflict)).refuses("prepare a", of_home);
        assert_eq!(partitions.write(&deletes("ab"), request()).await.0, Err(expected));
    }
    let partitions = Partitions::new().refuses("decide a", Refusal::Overloaded);
    assert_eq!(partitions.write(&deletes("ab"), request()).await.0, Err(Refusal::Overloaded));
}

#[tokio::test(start_paused = true)]
async fn request_with_token_is_not_cancelled_if_a_participant_may_have_intents_of_the_first_attempt() {
    for (of_participant, expected) in [
        (Refusal::Overloaded, Refusal::Overloaded),
        (Refusal::DeadlinePassed, unavailable()),
        (Refusal::TransactionInProgress, Refusal::TransactionInProgress),
        (throttled(), cancelled(".xx", ProvisionedThroughputExceeded)),
    ] {
        let partitions = Partitions::new().refuses("prepare b", throttled()).refuses("prepare c", of_participant);
        assert_eq!(partitions.write(&deletes("abc"), request()).await.0, Err(expected));
    }
    let partitions = Partitions::new().refuses("prepare b", Refusal::Overloaded);
    let story = "claim, prepare b > prepare a > drop a, drop b > reply".to_owned();
    assert_eq!(partitions.write(&deletes("ab"), request()).await, (Err(Refusal::Overloaded), story));
}

#[tokio::test(start_paused = true)]
async fn throttling_cancels_a_first_attempt_but_not_a_retry() {
    let retried = || Partitions::new().answers("claim", Reply::Written(Written { old_bytes: 1, ..Written::default() }));
    for (layout, step, items) in [("a", "write a", "x"), ("ab", "decide a", "x."), ("ab", "prepare b", ".x")] {
        let writes = deletes(layout);
        let first = Partitions::new().refuses(step, throttled());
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
async fn deleted_table_resets_the_claim_of_a_first_attempt_but_not_of_a_retry() {
    for (old_bytes, end) in [(0, "claim > reply"), (1, "reply")] {
        let claimed = Reply::Written(Written { old_bytes, ..Written::default() });
        let partitions = Partitions::new().answers("claim", claimed).refuses("decide a", Refusal::NoSuchTable);
        let story = format!("claim, prepare c > decide a > drop c > {end}");
        assert_eq!(partitions.write(&deletes("ac"), request()).await, (Err(Refusal::NoSuchTable), story));
    }
}
