//! Request tokens, and what a coordinator reckons with before it asks.

use super::*;
use crate::{
    Throttled,
    capacity::CapacityKind,
    testing::features::bytes_of,
    throttle::Limit,
    transactions::{PlacedWrite, REQUEST_AGE_MS_MAX},
};
use stator_item::{TableId, size::ITEM_BYTES_MAX};

const REPEATED: Result<Reply, Refusal> = Ok(Reply::Repeated(Repeated { unfinished: None }));

#[test]
fn a_request_is_the_same_if_it_asks_the_same_of_tables_of_the_same_names() {
    let payload = |table: u64, asked: &[(&str, &str)]| {
        let placed = |line: &str| PlacedWrite { place: Place { table: TableId(table), ..HOME }, write: write(line) };
        let placed: Vec<_> = asked.iter().map(|(name, line)| (*name, placed(line))).collect();
        RequestToken::of("token", placed.iter().map(|(name, placed)| (*name, placed))).payload
    };
    let (first, second) = (("t", "put a=1"), ("t", "put a=2"));
    assert_eq!(payload(1, &[first, second]), payload(2, &[first, second]), "the table was made anew");
    for other in [&[first][..], &[second, first], &[first, ("u", "put a=2")], &[first, ("t", "put a=2 n=1")]] {
        assert_ne!(payload(1, &[first, second]), payload(1, other), "{other:?}");
    }
}

#[test]
fn a_write_says_how_large_it_is_and_how_large_its_outcome_may_be() {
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
    let TransactionWrite::Check(mut check) = write("check a=1 if n = :1") else { panic!("it is a check") };
    check.options.old_item_on_failure = true;
    assert_eq!(TransactionWrite::Check(check).outcome_bytes_max(), ITEM_BYTES_MAX);
}

#[test]
fn who_is_throttled_is_told_so_by_the_billing_mode() {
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
fn only_the_same_request_is_told_that_it_is_under_way() {
    for standing in [None, request("token", 1)] {
        let mut leader = Leader::of(table(false, false));
        leader.write(&prepare(1, writes(&["put a=1"]), standing.clone())).unwrap();
        for coming in [None, request("token", 1), request("token", 2), request("other", 1)] {
            let is_same = coming.is_some() && coming == standing;
            let refusal =
                if is_same { Refusal::TransactionInProgress } else { Refusal::Cancelled(vec![None, CONFLICT]) };
            let lines = ["put a=2", "put a=1"];
            for command in [one(&lines, coming.clone()), prepare(2, writes(&lines), coming)] {
                assert_eq!(leader.write(&command), Err(refusal.clone()), "{command:?}");
            }
        }
    }
}

#[test]
fn of_two_transactions_of_one_request_only_the_first_commits() {
    let mut leader = Leader::of(table(false, false));
    let commit = |number| commit(number, Timestamp::MIN, request("token", 1));
    committed(leader.write(&commit(1)));
    assert_eq!(leader.write(&commit(2)), Err(Refusal::TransactionInProgress));
    leader.write(&ForgetRequests { before_ms: u64::MAX }.into()).unwrap();
    committed(leader.write(&commit(2)));
}

#[test]
fn a_token_is_taken_by_what_changes_nothing_and_not_by_what_is_cancelled() {
    let mut leader = Leader::of(table(false, false));
    assert_eq!(leader.evaluate(&one(&["delete a=1"], None)).effects, None);
    assert!(leader.write(&one(&["check a=1 if n = :1"], request("token", 1))).is_err());
    let delete = one(&["delete a=1"], request("token", 2));
    assert!(matches!(leader.write(&delete), Ok(Reply::Transacted(_))));
    assert_eq!(leader.write(&delete), REPEATED);
}

#[test]
fn tokens_are_forgotten_by_when_they_were_decided() {
    let mut leader = Leader::of(table(false, false));
    let put = |token| one(&["put a=1"], request(token, 1));
    let late_ms = 2_000 + REQUEST_AGE_MS_MAX;
    for (now_ms, token) in [(1_000, "oldest"), (2_000, "old"), (late_ms - 1, "young"), (late_ms, "newest")] {
        leader.now_ms = now_ms;
        assert!(matches!(leader.write(&put(token)), Ok(Reply::Transacted(_))));
    }
    let state = &leader.replica.state;
    assert_eq!(state.requests_due(late_ms + 1_000), None, "not for each by itself");
    assert_eq!(state.requests_due(late_ms + 60_000), Some(62_000), "none that is younger than ten minutes");
    for (before_ms, count) in [(2_000, 3), (2_001, 2), (late_ms, 1)] {
        leader.write(&ForgetRequests { before_ms }.into()).unwrap();
        assert_eq!(leader.replica.state.requests_count(), count, "before {before_ms}");
    }
    assert_eq!(leader.write(&put("newest")), REPEATED);
}

#[test]
fn token_in_flight_is_not_forgotten_after_a_clock_jump() {
    let (mut leader, put) = (Leader::of(table(false, false)), one(&["put a=1"], request("token", 1)));
    leader.evaluate(&put);
    leader.now_ms += 2 * REQUEST_AGE_MS_MAX;
    leader.write(&ForgetRequests { before_ms: REQUEST_AGE_MS_MAX }.into()).unwrap();
    assert_eq!(leader.write(&put), REPEATED);
}

#[test]
fn a_command_that_was_long_on_its_way_counts_from_its_turn() {
    let (mut leader, command) = (Leader::of(table(false, false)), &one(&["put a=1"], request("token", 1)));
    leader.now_ms = 50_000;
    let late = leader.evaluate_as(&Call { id: CommandId(99), birth: id(1).birth, attempt: Attempt::First, command });
    assert_eq!(late.timestamp.wall_ms, leader.now_ms);
    leader.now_ms += REQUEST_AGE_MS_MAX - 1;
    assert_eq!(leader.write(command), REPEATED);
}

#[test]
fn the_read_of_a_write_asks_for_the_whole_item_at_its_place() {
    let read = PlacedWrite { place: HOME, write: write("put a=1 n=5") }.read();
    assert_eq!((read.place, read.get.into()), (HOME, command("get a=1")));
}
