//! Tests of request tokens, and of the size estimates that a coordinator computes before it sends commands.

use super::*;
use crate::testing::features::bytes_of;
use stator_catalog::CapacityKind;
use stator_commands::{
    capacity::{Limit, Throttled},
    transactions::{LocatedWrite, REQUEST_AGE_MS_MAX},
};
use stator_item::{TableId, size::ITEM_BYTES_MAX};

const REPEATED: Result<Reply, Refusal> = Ok(Reply::Repeated(DuplicateRequest { unfinished: None }));

#[test]
fn request_hash_depends_on_writes_and_table_names_but_not_table_ids() {
    let payload = |table: u64, lines: &[(&str, &str)]| {
        let located =
            |line: &str| LocatedWrite { location: ItemLocation { table: TableId(table), ..HOME }, write: write(line) };
        let located: Vec<_> = lines.iter().map(|(name, line)| (*name, located(line))).collect();
        RequestToken::of("token", located.iter().map(|(name, located)| (*name, located))).payload
    };
    let (first, second) = (("t", "put a=1"), ("t", "put a=2"));
    assert_eq!(
        payload(1, &[first, second]),
        payload(2, &[first, second]),
        "recreating the table must not change the hash"
    );
    for other in [&[first][..], &[second, first], &[first, ("u", "put a=2")], &[first, ("t", "put a=2 n=1")]] {
        assert_ne!(payload(1, &[first, second]), payload(1, other), "{other:?}");
    }
}

#[test]
fn write_in_a_transaction_reports_its_request_size_and_its_largest_possible_result() {
    let (item, key) = (bytes_of("a=1 r=2 x=word") as usize, 4);
    for (line, request_bytes, outcome_bytes) in [
        ("put a=1 r=2 x=word", item, item),
        ("put a=1 r=2 x=word if n = :1", item, ITEM_BYTES_MAX),
        ("update a=1 r=2 ADD n :1", key, ITEM_BYTES_MAX),
        ("delete a=1 r=2", key, key),
        ("delete a=1 r=2 if n = :1", key, ITEM_BYTES_MAX),
        ("check a=1 r=2 if n = :1", key, key),
    ] {
        let write = write(line);
        assert_eq!((write.request_bytes(), write.outcome_bytes_max()), (request_bytes, outcome_bytes), "{line}");
    }
    let TransactionWrite::Check(mut check) = write("check a=1 if n = :1") else { panic!("expected a check") };
    check.options.old_item_on_failure = true;
    assert_eq!(TransactionWrite::Check(check).outcome_bytes_max(), ITEM_BYTES_MAX);
}

#[test]
fn cancellation_reason_for_throttling_depends_on_the_billing_mode() {
    let throttled = |is_on_demand| {
        let (table, kind, limit) = (String::new(), CapacityKind::Write, Limit::Partition);
        Refusal::Throttled(Box::new(Throttled { table, index: None, kind, limit, is_on_demand, entry: None }))
    };
    for (refusal, reason) in [
        (throttled(true), CancellationReason::Throttled),
        (throttled(false), CancellationReason::ProvisionedThroughputExceeded),
        (Refusal::ChangeLogFull, CancellationReason::Throttled),
    ] {
        assert_eq!(CancellationReason::of(refusal), Ok(reason));
    }
}

#[test]
fn only_a_retry_of_a_running_transaction_gets_the_transaction_in_progress_error() {
    for existing in [None, request("token", 1)] {
        let mut leader = Leader::of(table(false, false));
        leader.write(&prepare(1, writes(&["put a=1"]), existing.clone())).unwrap();
        for incoming in [None, request("token", 1), request("token", 2), request("other", 1)] {
            let is_same = incoming.is_some() && incoming == existing;
            let refusal =
                if is_same { Refusal::TransactionInProgress } else { Refusal::Cancelled(vec![None, CONFLICT]) };
            let lines = ["put a=2", "put a=1"];
            for command in [one(&lines, incoming.clone()), prepare(2, writes(&lines), incoming)] {
                assert_eq!(leader.write(&command), Err(refusal.clone()), "{command:?}");
            }
        }
    }
}

#[test]
fn only_the_first_of_two_transactions_with_the_same_token_commits() {
    let mut leader = Leader::of(table(false, false));
    let commit = |number| commit(number, Timestamp::MIN, request("token", 1));
    committed(leader.write(&commit(1)));
    assert_eq!(leader.write(&commit(2)), Err(Refusal::TransactionInProgress));
    leader.write(&ForgetRequests { before_ms: u64::MAX }.into()).unwrap();
    committed(leader.write(&commit(2)));
}

#[test]
fn request_token_is_recorded_for_a_no_op_transaction_but_not_for_a_cancelled_one() {
    let mut leader = Leader::of(table(false, false));
    assert_eq!(leader.evaluate(&one(&["delete a=1"], None)).effects, None);
    assert!(leader.write(&one(&["check a=1 if n = :1"], request("token", 1))).is_err());
    let delete = one(&["delete a=1"], request("token", 2));
    assert!(matches!(leader.write(&delete), Ok(Reply::Transacted(_))));
    assert_eq!(leader.write(&delete), REPEATED);
}

fn token_rows(leader: &Leader) -> usize {
    leader.replica.store.family(FamilyKind::Items).count()
}

/// Drops the expired request tokens, as a leader does.
fn clean_up(leader: &mut Leader) {
    if let Some(before_ms) = leader.replica.state.requests_due(leader.now_ms) {
        leader.write(&ForgetRequests { before_ms }.into()).unwrap();
    }
}

#[test]
fn request_token_expires_after_ten_minutes_and_its_row_is_deleted_within_twenty() {
    const MINUTE_MS: u64 = 60_000;
    // Tokens from a clock that was a day ahead must not keep the rows of later ones, even if they fill two generations.
    for minutes_ahead in [0, 1, 15] {
        let mut leader = Leader::of(table(false, false));
        let delete = |minute: u64| one(&["delete a=1"], request(&minute.to_string(), 1));
        for minute in 1_440..1_440 + minutes_ahead {
            leader.now_ms = minute * MINUTE_MS;
            clean_up(&mut leader);
            leader.write(&delete(minute)).unwrap();
        }
        for minute in 0..60 {
            leader.now_ms = 1_000 + minute * MINUTE_MS;
            clean_up(&mut leader);
            assert!(matches!(leader.write(&delete(minute)), Ok(Reply::Transacted(_))));
            for earlier in 0..=minute {
                let is_known = leader.evaluate(&delete(earlier)).reply == REPEATED;
                leader.discard_in_flight();
                assert_eq!(is_known, minute - earlier <= 10, "token of minute {earlier} in minute {minute}");
            }
            assert!(
                token_rows(&leader) <= if minutes_ahead > 0 { 33 + minutes_ahead as usize } else { 22 },
                "in minute {minute}"
            );
        }
        leader.now_ms = 1_500 * MINUTE_MS;
        clean_up(&mut leader);
        assert_eq!((token_rows(&leader), leader.replica.state.has_requests()), (0, false));
    }
}

#[test]
fn request_tokens_add_nothing_to_the_state_in_memory_and_are_in_snapshots() {
    let mut leader = Leader::of(table(false, false));
    let mut commit = |number: u32| {
        leader.write(&one(&["delete a=1"], request(&number.to_string(), 1))).unwrap();
        leader.replica.state.parts.transactions.clone()
    };
    let first = commit(0);
    assert!((1..50).all(|number| commit(number) == first));
    let bounds = leader.replica.state.items_bounds();
    let is_covered = |key: &Vec<u8>| bounds.iter().any(|(start, end)| key >= start && Some(key) < end.as_ref());
    assert_eq!(leader.replica.store.family(FamilyKind::Items).filter(|(key, _)| is_covered(key)).count(), 50);
}

#[test]
fn request_token_of_an_unapplied_transaction_survives_cleanup_after_a_clock_jump() {
    let (mut leader, put) = (Leader::of(table(false, false)), one(&["put a=1"], request("token", 1)));
    leader.evaluate(&put);
    leader.now_ms += 2 * REQUEST_AGE_MS_MAX;
    leader.write(&ForgetRequests { before_ms: REQUEST_AGE_MS_MAX }.into()).unwrap();
    assert_eq!(leader.write(&put), REPEATED);
}

#[test]
fn client_request_token_lifetime_starts_when_the_transaction_runs_not_when_it_is_sent() {
    let (mut leader, command) = (Leader::of(table(false, false)), &one(&["put a=1"], request("token", 1)));
    leader.now_ms = 50_000;
    let late =
        leader.evaluate_as(&Call { id: CommandId(99), start_ts: id(1).start_ts, attempt: Attempt::First, command });
    assert_eq!(late.timestamp.wall_ms, leader.now_ms);
    leader.now_ms += REQUEST_AGE_MS_MAX - 1;
    assert_eq!(leader.write(command), REPEATED);
}

#[test]
fn transaction_write_can_be_converted_to_a_read_of_the_whole_item() {
    let read = LocatedWrite { location: HOME, write: write("put a=1 n=5") }.read();
    assert_eq!((read.location, read.get.into()), (HOME, command("get a=1")));
}

#[test]
fn request_token_is_checked_again_at_commit() {
    let mut leader = Leader::of(table(false, true));
    let token = |payload| request("token", payload);
    let prepared = |leader: &mut Leader, number, line, payload| match leader.write(&prepare(
        number,
        writes(&[line]),
        token(payload),
    )) {
        Ok(Reply::Prepared(prepared)) => Ok(prepared.timestamp),
        Ok(other) => panic!("{other:?}"),
        Err(refusal) => Err(refusal),
    };
    let timestamp = prepared(&mut leader, 1, "put a=1", 1).unwrap();
    assert_eq!(prepared(&mut leader, 2, "put a=1", 1), Err(Refusal::TransactionInProgress));
    let other = prepared(&mut leader, 3, "put a=2", 2).expect("the token has not committed yet");
    let decided = committed(leader.write(&commit(1, timestamp, token(1))));
    assert_eq!(leader.write(&commit(3, other, token(2))), Err(Refusal::TokenMismatch));
    let again = leader.write(&prepare(4, writes(&["put a=1"]), token(1)));
    let Ok(Reply::Repeated(DuplicateRequest { unfinished: Some((transaction, commit)) })) = again else {
        panic!("{again:?}")
    };
    assert_eq!((transaction, commit.timestamp), (id(1), decided));
    leader.write(&finish(1, Some(decided))).unwrap();
    leader.write(&forget(1)).unwrap();
    let again = leader.write(&prepare(5, writes(&["put a=1"]), token(1)));
    assert_eq!(again, Ok(Reply::Repeated(DuplicateRequest { unfinished: None })));
}
