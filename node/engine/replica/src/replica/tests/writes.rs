//! Tests of writes: when they are acknowledged, and how they fail when a proposal or the leadership is lost.

use super::*;
use crate::WaitPolicy;
use futures::{FutureExt, future::join_all};
use stator_commands::transactions::Forget;
use stator_environment::{Clock, Family};
use stator_item::row::split_row;
use stator_partition::codec::encode_entry;
use std::pin::pin;

#[tokio::test(start_paused = true)]
async fn concurrent_commands_are_executed_in_order_with_low_latency() {
    let [leader, ..] = Setup::default().voters::<3>().await;
    // After a large batch of commands, the leader delays a small batch to wait for more commands, which never arrive
    // here.
    for count in [5, 5, 5, 5, 5, 5, 5, 5, 300, 2, 1] {
        let sent: Vec<_> = (1..=count).map(|number| leader.send(put("a", number))).collect();
        let (outcomes, time) = timed(join_all(sent)).await;
        assert!(outcomes.iter().all(Result::is_ok) && time < 50 * MS, "{count} in {time:?}");
        assert_eq!(leader.number("a").await, Some(count as i64));
    }
    assert_eq!(leader.send(insert("a", 0)).await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn large_commands_are_spread_over_several_log_entries() {
    let host = Setup::default().single_voter().await;
    let sent: Vec<_> = (0..7).map(|number| host.send(large("a", number, 390_000))).collect();
    assert!(join_all(sent).await.iter().all(Result::is_ok));
}

/// Returns the leader of a Raft group that stores the large item "a". Its time budget for evaluating a batch is zero,
/// so it defers writes to large items.
async fn without_time_slice() -> Host {
    let [leader, ..] =
        Setup::with(Settings { batch_time_slice: Duration::ZERO, ..Settings::default() }).voters::<3>().await;
    leader.send(large("a", 0, 100_000)).await.unwrap();
    leader
}

#[tokio::test(start_paused = true)]
async fn small_write_overtakes_writes_to_a_large_item_once_the_batch_time_budget_is_used_up() {
    let leader = without_time_slice().await;
    let large_writes: Vec<_> = (1..=5).map(|number| leader.send(large("a", number, 100_000))).collect();
    leader.send(put("b", 1)).await.unwrap();
    assert!(leader.number("a").await < Some(5));
    assert!(join_all(large_writes).await.iter().all(Result::is_ok));
    assert_eq!(leader.number("a").await, Some(5), "deferred writes keep their order");
}

#[tokio::test(start_paused = true)]
async fn every_write_gets_a_reply_when_failed_conditional_writes_span_several_batches() {
    let leader = without_time_slice().await;
    let refused: Vec<_> = (1..=5).map(|number| leader.send(insert("a", number))).collect();
    assert_eq!(join_all(refused).await, [EXISTS; 5]);
}

#[tokio::test(start_paused = true)]
async fn replies_do_not_reveal_uncommitted_writes() {
    let [leader, ..] = Setup::default().voters::<3>().await;
    leader.node.isolate();
    let (mut written, mut refused) = (pin!(leader.send(put("a", 1))), pin!(leader.send(insert("a", 2))));
    sleep(100 * MS).await;
    assert_eq!(((&mut written).now_or_never(), (&mut refused).now_or_never()), (None, None));
    assert_eq!(leader.number("a").await, None);
    leader.node.heal();
    assert!(written.await.is_ok());
    assert_eq!(refused.await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn number_of_entries_in_flight_is_limited() {
    let settings = Settings { entries_in_flight_max: 2, commands_ahead_min: 1, ..Settings::default() };
    let [leader, ..] = Setup::with(settings).voters::<3>().await;
    let last = || leader.replica.group().status().unwrap().last.unwrap();
    let (before, mut sent) = (last(), Vec::new());
    leader.node.isolate();
    for number in 1..=4 {
        sent.push(leader.send(put("a", number)));
        sleep(10 * MS).await;
    }
    assert_eq!(last(), before + 2);
    leader.node.heal();
    assert!(join_all(sent).await.iter().all(Result::is_ok));
    assert_eq!(leader.number("a").await, Some(4));
}

#[tokio::test(start_paused = true)]
async fn full_command_queue_still_accepts_commands_that_end_transactions() {
    let host = Setup::with(Settings { mailbox_commands_max: 3, ..Settings::default() }).single_voter().await;
    let writes = (0..4).map(|number| Command::from(put("a", number)));
    let ends = (0..=TRANSACTION_END_SLOTS).map(|_| Forget { transactions: Vec::new() }.into());
    let sent: Vec<_> = writes.chain(ends).map(|command| host.send(command)).collect();
    let outcomes = join_all(sent).await.into_iter().enumerate();
    let refused: Vec<_> = outcomes.filter_map(|(at, outcome)| Some((at, outcome.err()?))).collect();
    assert_eq!(refused, [(3, Refusal::Overloaded), (4 + TRANSACTION_END_SLOTS, Refusal::Overloaded)]);
    assert_eq!(host.number("a").await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn request_is_refused_if_its_routing_epoch_is_outdated_or_its_deadline_has_passed() {
    let host = Setup::default().single_voter().await;
    for command in [Command::from(get("a")), Count.into(), insert("a", 1).into()] {
        let request = host.node.request(command);
        assert_eq!(host.submit(Request { epoch: 0, ..request.clone() }).await, Err(Refusal::StaleEpoch { current: 1 }));
        let late = Request { deadline: host.node.clock.elapsed(), ..request.clone() };
        assert_eq!(host.submit(late).await, Err(Refusal::DeadlinePassed));
        sleep(10 * MS).await;
        assert_eq!(host.number("a").await, None);
        host.submit(Request { epoch: 2, ..request }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_accepts_writes_and_strong_reads() {
    let [first, second, _] = Setup::default().voters().await;
    for (number, leader, follower) in [(1, &first, &second), (2, &second, &first), (3, &first, &second)] {
        let redirect = Refusal::NotLeader { leader: Some(leader.node.id) };
        assert_eq!(follower.replica.ask(put("a", 0)).await, Err(redirect.clone()));
        assert_eq!(follower.replica.ask(Count).await, Err(redirect));
        leader.replica.ask(put("a", 0)).await.unwrap();
        leader.replica.ask(put("a", number)).await.unwrap();
        assert_eq!(leader.number("a").await, Some(number as i64));
        leader.transfer(follower).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_discards_its_uncommitted_writes() {
    let [deposed, second, third] = Setup::default().voters().await;
    deposed.node.isolate();
    let long_deadline =
        Request { deadline: deposed.node.clock.elapsed() + 50 * SECOND, ..deposed.node.request(put("a", 1)) };
    let lost = deposed.submit(long_deadline);
    let (sent, asked) = tokio::join!(timed(deposed.send(put("b", 1))), timed(deposed.replica.ask(put("b", 1))));
    assert_eq!(sent, (Err(Refusal::DeadlinePassed), 5 * SECOND));
    assert_eq!(asked, (Err(Refusal::DeadlinePassed), ASK_TIMEOUT));
    assert_unavailable(deposed.send(put("b", 1)).await);
    let leader = if second.replica.leadership().leads { second } else { third };
    leader.send(put("c", 1)).await.unwrap();
    deposed.node.heal();
    assert_unavailable(lost.await);
    sleep(3 * SECOND).await;
    leader.transfer(&deposed).await;
    assert!(deposed.send(insert("a", 2)).await.is_ok());
    assert_eq!(deposed.send(insert("c", 2)).await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn commands_that_follow_a_lost_raft_proposal_fail_and_write_nothing() {
    for lease_reads in [true, false] {
        let mut setup = refusing_above(1 << 20);
        setup.replicas.lease_reads = lease_reads;
        let [leader, ..] = setup.voters::<3>().await;
        // The first three puts fill a log entry that is rejected as too large. The last put goes into another entry,
        // which is committed.
        let puts =
            [large("a", 1, 390_000), large("b", 1, 390_000), large("c", 1, 390_000), insert("a", 2), put("d", 1)];
        let sent = puts.map(|put| leader.send(put));
        join_all(sent).await.into_iter().for_each(assert_unavailable);
        for name in ["d", "a"] {
            assert!(leader.send(insert(name, 3)).await.is_ok());
        }
        // After the proposal is lost, this order of commands makes the leader evaluate further commands before a quorum
        // has confirmed that it is still the leader.
        let puts = [large("e", 1, 390_000), large("f", 1, 390_000), insert("e", 2), large("g", 1, 390_000)];
        join_all(puts.map(|put| leader.send(put))).await.into_iter().for_each(assert_unavailable);
    }
}

#[tokio::test(start_paused = true)]
async fn write_after_a_failed_raft_proposal_sees_earlier_writes_that_commit_late() {
    let mut setup = refusing_above(10_000);
    setup.replicas.commands_ahead_min = 1;
    let [leader, ..] = setup.voters::<3>().await;
    leader.node.isolate();
    let in_flight = leader.send(put("a", 1));
    sleep(10 * MS).await;
    assert_unavailable(leader.send(large("b", 1, 20_000)).await);
    assert_unavailable(in_flight.await);
    let next = leader.send(insert("a", 2));
    sleep(10 * MS).await;
    leader.node.heal();
    assert_eq!(next.await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn proposal_that_commits_after_being_reported_lost_is_not_mistaken_for_a_later_write() {
    let host = refusing_above(10_000).single_voter().await;
    let abandoned = next_entry(&machine(&host), host.replica.leadership().term, put("a", 1));
    assert_unavailable(host.send(large("a", 1, 20_000)).await);
    sleep(10 * MS).await;
    let from = host.replica.watch(&Arc::default(), WaitPolicy::Never).await;
    assert_eq!(from, Some(abandoned.number), "reads from before the abandoned entry must not be cached");
    host.replica.group().propose(encode_entry(&abandoned).into()).await.unwrap();
    assert_unavailable(host.send(put("b", 1)).await);
    assert_eq!((host.number("a").await, host.number("b").await), (Some(1), None));
    assert!(host.send(insert("b", 2)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn disk_reads_delay_only_the_commands_that_need_them() {
    let host = Setup::default().single_voter().await;
    host.send(put("a", 1)).await.unwrap();
    host.node.disk.flush().unwrap();
    let cold = host.send(insert("a", 2));
    let (warm, time) = timed(host.send(put("b", 1))).await;
    assert!(warm.is_ok() && time < 5 * MS);
    assert_eq!(cold.await, EXISTS);
    host.node.disk.has_no_cache.store(true, Ordering::Relaxed);
    let sent: Vec<_> = (0..600).map(|_| host.send(insert("a", 2))).collect();
    assert!(join_all(sent).await.iter().all(|outcome| *outcome == EXISTS));
    assert!(!host.node.must_stop());
}

#[tokio::test(start_paused = true)]
async fn write_to_an_idle_raft_group_succeeds_unless_the_leader_is_isolated() {
    let [leader, ..] = Setup::quiescing().voters::<3>().await;
    leader.wait_until_quiescent().await;
    let first = leader.send(insert("a", 1));
    sleep(MS).await;
    assert_eq!(leader.send(insert("a", 2)).await, EXISTS);
    assert!(first.await.is_ok());
    leader.wait_until_quiescent().await;
    leader.node.isolate();
    assert_unavailable(leader.send(put("a", 3)).await);
    leader.node.heal();
    leader.wait_for_lease().await;
    sleep(SECOND).await;
    assert_eq!(leader.number("a").await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn write_timestamp_follows_a_slower_clock_in_another_region_only_in_a_global_table() {
    let host = Setup::default().single_voter().await;
    let version = async |name| {
        let now_ms = host.node.clock.wall_ms();
        host.send(put(name, 1)).await.unwrap();
        let row = host.node.disk.get(Family::Items, &item_key(name)).unwrap().unwrap();
        let written = split_row(&row).unwrap().header.written;
        (now_ms - written.wall_ms, written.node)
    };
    let clock = &host.node.clock;
    host.node.deps.region_clocks.record(region(1), clock.wall_ms() - 60_000, clock.elapsed());
    assert_eq!(version("a").await, (0, host.replica.group().replica().0 as u32));
    host.send(replicate(1)).await.unwrap();
    assert_eq!(version("b").await, (60_000, region(0).0));
}
