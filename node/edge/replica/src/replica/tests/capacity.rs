//! What requests consume, and which of them are throttled.

use super::*;
use crate::Throttling;
use stator_catalog::{Billing, CapacityKind, SystemTable, Throughput};
use stator_environment::Clock;
use stator_partition::throttle::Pool;

/// An item of so many bytes costs ten units to write, and three to read.
const TEN_UNITS: usize = 10_000;

fn one_unit() -> Billing {
    let throughput = Throughput { read_units: 1, write_units: 1 };
    Billing::Provisioned { throughput, last_increase_ms: None, last_decrease_ms: None, decreases_today: 0 }
}

fn poor() -> TableDescription {
    TableDescription { billing: one_unit(), ..table() }
}

fn throttling(throttling: Throttling, table: TableDescription) -> Setup {
    Setup { table, ..Setup::with(Settings { throttling, ..Settings::default() }) }
}

/// Which capacity refused it: of what kind, and of which index.
fn throttled(outcome: Outcome) -> Option<(CapacityKind, Option<String>)> {
    match outcome {
        Ok(_) => None,
        Err(Refusal::Throttled(throttled)) => Some((throttled.kind, throttled.index)),
        Err(other) => panic!("{other}"),
    }
}

/// Halves that were read and written of the table, and written of each index.
fn consumed(host: &Host) -> [u64; 4] {
    let consumed = host.node.parts.meters.consumed();
    let of = |rows| consumed.get(&rows).copied().unwrap_or_default();
    [of(TABLE).read, of(TABLE).write, of(INDEXES[0]).write, of(INDEXES[1]).write]
}

#[tokio::test(start_paused = true)]
async fn each_request_is_counted_once() {
    let host = Setup::of(indexed(2)).sole().await;
    let (node, first) = (&host.node, host.node.request(large("a", 1, TEN_UNITS)));
    for (request, halves) in [
        (first.clone(), [0, 20, 20, 20]),
        (node.again(&first), [0, 0, 0, 0]),
        (node.again(&node.request(put("b", 1))), [0, 2, 2, 2]),
        (node.request(insert("b", 2)), [0, 2, 0, 0]),
        (node.request(get("a")), [6, 0, 0, 0]),
        (node.eventual(get("a")), [3, 0, 0, 0]),
        (node.request(Count), [0, 0, 0, 0]),
    ] {
        let before = consumed(&host);
        let _ = host.submit(request).await;
        assert_eq!([0, 1, 2, 3].map(|at| consumed(&host)[at] - before[at]), halves);
    }
}

#[tokio::test(start_paused = true)]
async fn beyond_its_capacity_a_table_takes_only_repeats_and_commands_of_the_cluster() {
    let host = throttling(Throttling::Enforce, poor()).sole().await;
    let (node, refused) = (&host.node, host.node.parts.meters.refused());
    host.send(large("a", 1, TEN_UNITS)).await.unwrap();
    host.send(get("a")).await.unwrap();
    assert!(!refused.has_changed().unwrap());
    for (request, kind) in [
        (node.request(put("b", 1)), CapacityKind::Write),
        (node.request(insert("a", 2)), CapacityKind::Write),
        (node.request(transact(put("b", 1), token("new", 1))), CapacityKind::Write),
        (node.request(get("a")), CapacityKind::Read),
        (node.eventual(get("a")), CapacityKind::Read),
    ] {
        assert_eq!(throttled(host.submit(request).await), Some((kind, None)));
    }
    assert!(refused.has_changed().unwrap());
    assert!(matches!(host.replica.ask(put("b", 1)).await, Err(Refusal::Throttled(_))));
    assert_eq!((consumed(&host), node.request_tokens()), ([6, 20, 0, 0], 0));
    for command in [Command::from(insert("b", 2)), get("a").into()] {
        host.submit(node.again(&node.request(command))).await.unwrap();
    }
    host.send(TableDescription { version: 2, ..poor() }).await.unwrap();
    host.send(Count).await.unwrap();
    sleep(9 * SECOND).await;
    assert!(throttled(host.send(put("c", 1)).await).is_some(), "the repeat was paid for, too");
    sleep(SECOND).await;
    host.send(put("c", 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn nothing_is_throttled_where_capacity_is_only_counted_or_in_system_tables() {
    let system = TableDescription { name: SystemTable::RequestTokens.name().to_owned(), ..poor() };
    for setup in [throttling(Throttling::Count, poor()), throttling(Throttling::Enforce, system)] {
        let host = setup.sole().await;
        for number in 0..2 {
            host.send(large("a", number, TEN_UNITS)).await.unwrap();
            host.send(get("a")).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_came_before_is_never_told_that_nothing_was_done() {
    let host = throttling(Throttling::Enforce, poor()).sole().await;
    sleep(SECOND).await;
    host.send(prepare(put("a", 1), token("open", 1))).await.unwrap();
    sleep(2 * SECOND).await;
    host.send(transact(large("b", 1, TEN_UNITS), token("done", 1))).await.unwrap();
    assert!(throttled(host.send(put("c", 1)).await).is_some());
    assert!(matches!(host.send(transact(put("b", 1), token("done", 1))).await, Ok(Reply::Repeated(_))));
    assert_eq!(host.send(transact(put("b", 1), token("done", 2))).await, Err(Refusal::TokenMismatch));
    assert_eq!(host.send(transact(put("a", 1), token("open", 1))).await, Err(Refusal::TransactionInProgress));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_any_index_has_no_room_for_has_no_effect_and_costs_nothing() {
    let mut table = indexed(2);
    table.global_indexes[1].billing = one_unit();
    let host = throttling(Throttling::Enforce, table).sole().await;
    host.send(large("a", 1, TEN_UNITS)).await.unwrap();
    let request = host.node.request(insert("b", 1));
    assert_eq!(throttled(host.submit(request.clone()).await), Some((CapacityKind::Write, Some("index11".to_owned()))));
    assert_eq!(consumed(&host), [0, 20, 20, 20]);
    assert_eq!(host.number("b").await, None);
    host.submit(host.node.again(&request)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_partition_of_an_index_says_for_how_long_it_is_full_and_its_table_waits_so_long() {
    let source = Node::alone(2).machine(&partition());
    apply(&source, indexed(1));
    (0..4).for_each(|number| apply(&source, large("a", number, 390_000)));
    let receiver = partition_of(INDEXES[0], 20, TokenRange::ALL);
    let index = Setup { partition: receiver.clone(), ..throttling(Throttling::Enforce, indexed(1)) }.sole().await;
    let full_for = index.replica.ask(deliver(&source, &receiver)).await.unwrap().full_for;
    assert_eq!(full_for.as_millis(), 524, "4 times 381 units, of which it has 1,000 a second");

    let host = throttling(Throttling::Enforce, indexed(1)).sole().await;
    for time in [full_for, Duration::ZERO] {
        host.node.parts.meters.note_full((TABLE, INDEXES[0]), receiver.tokens, time, host.node.clock.elapsed());
    }
    sleep(500 * MS).await;
    assert_eq!(throttled(host.send(put("a", 1)).await), Some((CapacityKind::Write, Some("index10".to_owned()))));
    sleep(30 * MS).await;
    host.send(put("a", 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn where_capacity_is_enforced_followers_leave_first_attempts_to_the_leader() {
    for mode in [Throttling::Count, Throttling::Enforce] {
        let [leader, follower, _] = throttling(mode, table()).voters().await;
        let read = follower.node.eventual(get("a"));
        let elsewhere = (mode == Throttling::Enforce).then_some(Refusal::NotLeader { leader: Some(leader.node.id) });
        assert_eq!(follower.submit(read.clone()).await.err(), elsewhere);
        follower.submit(follower.node.again(&read)).await.unwrap();
        follower.submit(follower.node.eventual(Count)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn capacity_goes_with_the_leadership() {
    let [first, second, _] = throttling(Throttling::Enforce, poor()).voters().await;
    first.send(large("a", 1, TEN_UNITS)).await.unwrap();
    assert!(throttled(first.send(put("b", 1)).await).is_some());
    let wanted = first.node.parts.meters.take_requests(9);
    assert_eq!(wanted.iter().map(|request| (request.rows, request.pool)).collect::<Vec<_>>(), [(TABLE, Pool::Write)]);
    first.transfer(&second).await;
    second.send(put("b", 1)).await.unwrap();
    sleep(20 * SECOND).await;
    let lends = |host: &Host| !host.node.parts.meters.lend(&poor(), wanted[0], host.node.clock.elapsed()).is_empty();
    assert_eq!((lends(&first), lends(&second)), (false, true));
    second.replica.close().await;
    sleep(20 * SECOND).await;
    assert!(!lends(&second));
}

#[tokio::test(start_paused = true)]
async fn half_of_the_tokens_earn_half_of_the_capacity() {
    let tokens = [0, 1].map(|half| TokenRange::slice(half, 2)).into_iter().find(|half| half.contains(key("a").token()));
    let partition = partition_of(TABLE, 8, tokens.unwrap());
    let host = Setup { partition, ..throttling(Throttling::Enforce, poor()) }.sole().await;
    host.send(large("a", 1, TEN_UNITS)).await.unwrap();
    for (seconds, is_throttled) in [(18, true), (2, false)] {
        sleep(seconds * SECOND).await;
        assert_eq!(throttled(host.send(put("a", 2)).await).is_some(), is_throttled);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_table_and_a_raised_capacity_save_units_without_any_request() {
    let host = throttling(Throttling::Enforce, poor()).sole().await;
    let passing_puts = async || {
        let mut count = 0;
        while throttled(host.send(large("a", 1, TEN_UNITS)).await).is_none() {
            count += 1;
        }
        count
    };
    sleep(30 * SECOND).await;
    assert_eq!(passing_puts().await, 4, "31 units were saved");
    let mut raised = TableDescription { version: 2, ..poor() };
    if let Billing::Provisioned { throughput, .. } = &mut raised.billing {
        throughput.write_units = 2;
    }
    host.send(raised).await.unwrap();
    sleep(30 * SECOND).await;
    assert_eq!(passing_puts().await, 6, "60 units were saved, less a debt of 9");
}
