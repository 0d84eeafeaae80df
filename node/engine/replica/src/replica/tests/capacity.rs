//! Tests of consumed capacity and throttling.

use super::*;
use crate::Throttling;
use stator_capacity::throttle::Pool;
use stator_catalog::{Billing, CapacityKind, SystemTable, Throughput};
use stator_environment::Clock;

/// Size in bytes of an item that costs ten capacity units to write and three to read.
const TEN_UNITS: usize = 10_000;

fn one_unit() -> Billing {
    let throughput = Throughput { read_units: 1, write_units: 1 };
    Billing::Provisioned { throughput, last_increase_ms: None, last_decrease_ms: None, decreases_today: 0 }
}

fn one_unit_table() -> TableDescription {
    TableDescription { billing: one_unit(), ..table() }
}

fn throttling(throttling: Throttling, table: TableDescription) -> Setup {
    Setup { table, ..Setup::with(Settings { throttling, ..Settings::default() }) }
}

/// Returns the capacity kind and the index that throttled the request, or `None` if it succeeded.
fn throttled(outcome: Outcome) -> Option<(CapacityKind, Option<String>)> {
    match outcome {
        Ok(_) => None,
        Err(Refusal::Throttled(throttled)) => Some((throttled.kind, throttled.index)),
        Err(other) => panic!("{other}"),
    }
}

/// Returns the consumed capacity in half capacity units: table reads, table writes, and the writes of each of the two
/// indexes.
fn consumed(host: &Host) -> [u64; 4] {
    let consumed = host.node.deps.meters.consumed();
    let of = |rows| consumed.get(&rows).copied().unwrap_or_default();
    [of(TABLE).read, of(TABLE).write, of(INDEXES[0]).write, of(INDEXES[1]).write]
}

#[tokio::test(start_paused = true)]
async fn each_request_is_charged_capacity_once() {
    let host = Setup::of(indexed(2)).single_voter().await;
    let (node, first) = (&host.node, host.node.request(large("a", 1, TEN_UNITS)));
    for (request, halves) in [
        (first.clone(), [0, 20, 20, 20]),
        (node.retry(&first), [0, 0, 0, 0]),
        (node.retry(&node.request(put("b", 1))), [0, 2, 2, 2]),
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
async fn table_over_capacity_admits_only_retries_and_internal_commands() {
    let host = throttling(Throttling::Enforce, one_unit_table()).single_voter().await;
    let (node, refused) = (&host.node, host.node.deps.meters.refused());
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
    assert_eq!((consumed(&host), host.replica.shared.request_tokens.is_empty()), ([6, 20, 0, 0], true));
    for command in [Command::from(insert("b", 2)), get("a").into()] {
        host.submit(node.retry(&node.request(command))).await.unwrap();
    }
    host.send(TableDescription { version: 2, ..one_unit_table() }).await.unwrap();
    host.send(Count).await.unwrap();
    sleep(9 * SECOND).await;
    assert!(throttled(host.send(put("c", 1)).await).is_some(), "the retried write must also have been charged");
    sleep(SECOND).await;
    host.send(put("c", 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_are_not_throttled_if_throttling_is_off_or_the_table_is_a_system_table() {
    let system = TableDescription { name: SystemTable::RequestTokens.name().to_owned(), ..one_unit_table() };
    for setup in [throttling(Throttling::Count, one_unit_table()), throttling(Throttling::Enforce, system)] {
        let host = setup.single_voter().await;
        for number in 0..2 {
            host.send(large("a", number, TEN_UNITS)).await.unwrap();
            host.send(get("a")).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_with_an_already_used_request_token_is_never_throttled() {
    let host = throttling(Throttling::Enforce, one_unit_table()).single_voter().await;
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
async fn write_throttled_by_an_index_has_no_effect_and_is_not_charged() {
    let mut table = indexed(2);
    table.global_indexes[1].billing = one_unit();
    let host = throttling(Throttling::Enforce, table).single_voter().await;
    host.send(large("a", 1, TEN_UNITS)).await.unwrap();
    let request = host.node.request(insert("b", 1));
    assert_eq!(throttled(host.submit(request.clone()).await), Some((CapacityKind::Write, Some("index11".to_owned()))));
    assert_eq!(consumed(&host), [0, 20, 20, 20]);
    assert_eq!(host.number("b").await, None);
    host.submit(host.node.retry(&request)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn index_partition_reports_throttling_in_its_load_only_if_a_delivery_exceeds_its_capacity() {
    for (item_bytes, is_throttled) in [(1_000, false), (390_000, true)] {
        let source = Node::standalone(2).machine(&partition());
        apply(&source, indexed(1));
        (0..4).for_each(|number| apply(&source, large("a", number, item_bytes)));
        let receiver = partition_of(INDEXES[0], 20, KeySpan::ALL);
        let index =
            Setup { partition: receiver.clone(), ..throttling(Throttling::Enforce, indexed(1)) }.single_voter().await;
        index.replica.ask(deliver(&source, &receiver)).await.unwrap();
        assert_eq!(index.replica.take_load().is_throttled, is_throttled, "items of {item_bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn table_writes_are_throttled_while_an_index_partition_is_out_of_capacity() {
    let source = Node::standalone(2).machine(&partition());
    apply(&source, indexed(1));
    (0..4).for_each(|number| apply(&source, large("a", number, 390_000)));
    let receiver = partition_of(INDEXES[0], 20, KeySpan::ALL);
    let index =
        Setup { partition: receiver.clone(), ..throttling(Throttling::Enforce, indexed(1)) }.single_voter().await;
    let full_for = index.replica.ask(deliver(&source, &receiver)).await.unwrap().full_for;
    assert_eq!(full_for.as_millis(), 524, "4 writes of 381 units exceed the 1,000 units per second by 524");

    let host = throttling(Throttling::Enforce, indexed(1)).single_voter().await;
    for time in [full_for, Duration::ZERO] {
        host.node.deps.meters.record_index_full((TABLE, INDEXES[0]), receiver.span, time, host.node.clock.elapsed());
    }
    sleep(500 * MS).await;
    assert_eq!(throttled(host.send(put("a", 1)).await), Some((CapacityKind::Write, Some("index10".to_owned()))));
    sleep(30 * MS).await;
    host.send(put("a", 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn follower_redirects_first_read_attempts_to_leader_if_capacity_is_enforced() {
    for mode in [Throttling::Count, Throttling::Enforce] {
        let [leader, follower, _] = throttling(mode, table()).voters().await;
        let read = follower.node.eventual(get("a"));
        let redirect = (mode == Throttling::Enforce).then_some(Refusal::NotLeader { leader: Some(leader.node.id) });
        assert_eq!(follower.submit(read.clone()).await.err(), redirect);
        follower.submit(follower.node.retry(&read)).await.unwrap();
        follower.submit(follower.node.eventual(Count)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn throughput_capacity_moves_to_the_new_leader_after_a_leadership_transfer() {
    let [first, second, _] = throttling(Throttling::Enforce, one_unit_table()).voters().await;
    first.send(large("a", 1, TEN_UNITS)).await.unwrap();
    assert!(throttled(first.send(put("b", 1)).await).is_some());
    let requests = first.node.deps.meters.take_requests(9);
    assert_eq!(requests.iter().map(|request| (request.rows, request.pool)).collect::<Vec<_>>(), [(TABLE, Pool::Write)]);
    first.transfer(&second).await;
    second.send(put("b", 1)).await.unwrap();
    sleep(20 * SECOND).await;
    let grants_capacity = |host: &Host| {
        !host.node.deps.meters.grant_capacity(&one_unit_table(), requests[0], host.node.clock.elapsed()).is_empty()
    };
    assert_eq!((grants_capacity(&first), grants_capacity(&second)), (false, true));
    second.replica.close().await;
    sleep(20 * SECOND).await;
    assert!(!grants_capacity(&second));
}

#[tokio::test(start_paused = true)]
async fn partition_with_half_the_key_space_gets_half_the_table_capacity() {
    let span = [0, 1].map(|half| KeySpan::slice(half, 2)).into_iter().find(|half| half.contains(key("a").position()));
    let partition = partition_of(TABLE, 8, span.unwrap());
    let host = Setup { partition, ..throttling(Throttling::Enforce, one_unit_table()) }.single_voter().await;
    host.send(large("a", 1, TEN_UNITS)).await.unwrap();
    for (seconds, is_throttled) in [(18, true), (2, false)] {
        sleep(seconds * SECOND).await;
        assert_eq!(throttled(host.send(put("a", 2)).await).is_some(), is_throttled);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_table_accumulates_burst_capacity_after_creation_and_after_a_throughput_increase() {
    let host = throttling(Throttling::Enforce, one_unit_table()).single_voter().await;
    let passing_puts = async || {
        let mut count = 0;
        while throttled(host.send(large("a", 1, TEN_UNITS)).await).is_none() {
            count += 1;
        }
        count
    };
    sleep(30 * SECOND).await;
    assert_eq!(passing_puts().await, 4, "31 units of burst capacity should have accumulated");
    let mut raised = TableDescription { version: 2, ..one_unit_table() };
    if let Billing::Provisioned { throughput, .. } = &mut raised.billing {
        throughput.write_units = 2;
    }
    host.send(raised).await.unwrap();
    sleep(30 * SECOND).await;
    assert_eq!(passing_puts().await, 6, "60 units of burst capacity should have accumulated, minus a debt of 9");
}
