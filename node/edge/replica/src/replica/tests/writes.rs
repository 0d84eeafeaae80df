//! Writes: when they are answered, and what becomes of them when proposals or leaders are lost.

use super::*;
use crate::Holds;
use futures::{FutureExt, future::join_all};
use stator_environment::{Clock, Family};
use stator_item::row::split_row;
use stator_partition::{codec::encode_entry, transactions::Forget};
use std::pin::pin;

#[tokio::test(start_paused = true)]
async fn commands_that_come_together_are_carried_out_in_order_and_soon() {
    let [leader, ..] = Setup::default().voters::<3>().await;
    // After a large batch a small one waits for company, which does not come.
    for count in [5, 5, 5, 5, 5, 5, 5, 5, 300, 2, 1] {
        let sent: Vec<_> = (1..=count).map(|number| leader.send(put("a", number))).collect();
        let (outcomes, time) = timed(join_all(sent)).await;
        assert!(outcomes.iter().all(Result::is_ok) && time < 50 * MS, "{count} in {time:?}");
        assert_eq!(leader.number("a").await, Some(count as i64));
    }
    assert_eq!(leader.send(insert("a", 0)).await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn large_commands_are_spread_over_entries() {
    let host = Setup::default().sole().await;
    let sent: Vec<_> = (0..7).map(|number| host.send(large("a", number, 390_000))).collect();
    assert!(join_all(sent).await.iter().all(Result::is_ok));
}

/// A group whose batches use up their time slice with the first command, and which has the large item "a".
async fn without_time_slice() -> Host {
    let [leader, ..] =
        Setup::with(Settings { batch_time_slice: Duration::ZERO, ..Settings::default() }).voters::<3>().await;
    leader.send(large("a", 0, 100_000)).await.unwrap();
    leader
}

#[tokio::test(start_paused = true)]
async fn small_write_overtakes_writes_to_a_large_item_after_the_time_slice() {
    let leader = without_time_slice().await;
    let large_writes: Vec<_> = (1..=5).map(|number| leader.send(large("a", number, 100_000))).collect();
    leader.send(put("b", 1)).await.unwrap();
    assert!(leader.number("a").await < Some(5));
    assert!(join_all(large_writes).await.iter().all(Result::is_ok));
    assert_eq!(leader.number("a").await, Some(5), "deferred writes keep their order");
}

#[tokio::test(start_paused = true)]
async fn deferred_writes_are_answered_if_their_batch_proposed_nothing() {
    let leader = without_time_slice().await;
    let refused: Vec<_> = (1..=5).map(|number| leader.send(insert("a", number))).collect();
    assert_eq!(join_all(refused).await, [EXISTS; 5]);
}

#[tokio::test(start_paused = true)]
async fn no_reply_tells_of_what_is_not_committed() {
    let [leader, ..] = Setup::default().voters::<3>().await;
    leader.node.cut_off();
    let (mut written, mut refused) = (pin!(leader.send(put("a", 1))), pin!(leader.send(insert("a", 2))));
    sleep(100 * MS).await;
    assert_eq!(((&mut written).now_or_never(), (&mut refused).now_or_never()), (None, None));
    assert_eq!(leader.number("a").await, None);
    leader.node.heal();
    assert!(written.await.is_ok());
    assert_eq!(refused.await, EXISTS);
}

#[tokio::test(start_paused = true)]
async fn only_so_many_entries_are_in_flight() {
    let settings = Settings { entries_in_flight_max: 2, commands_ahead_min: 1, ..Settings::default() };
    let [leader, ..] = Setup::with(settings).voters::<3>().await;
    let last = || leader.replica.group().status().unwrap().last.unwrap();
    let (before, mut sent) = (last(), Vec::new());
    leader.node.cut_off();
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
async fn a_full_mailbox_keeps_room_for_the_ends_of_transactions() {
    let host = Setup::with(Settings { mailbox_commands_max: 3, ..Settings::default() }).sole().await;
    let writes = (0..4).map(|number| Command::from(put("a", number)));
    let ends = (0..=ENDS_RESERVED).map(|_| Forget { transactions: Vec::new() }.into());
    let sent: Vec<_> = writes.chain(ends).map(|command| host.send(command)).collect();
    let outcomes = join_all(sent).await.into_iter().enumerate();
    let refused: Vec<_> = outcomes.filter_map(|(at, outcome)| Some((at, outcome.err()?))).collect();
    assert_eq!(refused, [(3, Refusal::Overloaded), (4 + ENDS_RESERVED, Refusal::Overloaded)]);
    assert_eq!(host.number("a").await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_request_of_an_older_epoch_or_past_its_deadline_is_refused() {
    let host = Setup::default().sole().await;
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
async fn only_the_leader_takes_writes_and_strong_reads() {
    let [first, second, _] = Setup::default().voters().await;
    for (number, leader, follower) in [(1, &first, &second), (2, &second, &first), (3, &first, &second)] {
        let elsewhere = Refusal::NotLeader { leader: Some(leader.node.id) };
        assert_eq!(follower.replica.ask(put("a", 0)).await, Err(elsewhere.clone()));
        assert_eq!(follower.replica.ask(Count).await, Err(elsewhere));
        leader.replica.ask(put("a", 0)).await.unwrap();
        leader.replica.ask(put("a", number)).await.unwrap();
        assert_eq!(leader.number("a").await, Some(number as i64));
        leader.transfer(follower).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_gives_up_what_it_has_evaluated() {
    let [deposed, second, third] = Setup::default().voters().await;
    deposed.node.cut_off();
    let patient = Request { deadline: deposed.node.clock.elapsed() + 50 * SECOND, ..deposed.node.request(put("a", 1)) };
    let lost = deposed.submit(patient);
    assert_eq!(timed(deposed.send(put("b", 1))).await, (Err(Refusal::DeadlinePassed), 5 * SECOND));
    assert_eq!(timed(deposed.replica.ask(put("b", 1))).await, (Err(Refusal::DeadlinePassed), ASK_MAX));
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
async fn what_was_evaluated_on_a_lost_proposal_is_void() {
    for lease_reads in [true, false] {
        let mut setup = refusing_above(1 << 20);
        setup.replicas.lease_reads = lease_reads;
        let [leader, ..] = setup.voters::<3>().await;
        // The first three fill an entry that is refused. The entry of the last one is committed.
        let puts =
            [large("a", 1, 390_000), large("b", 1, 390_000), large("c", 1, 390_000), insert("a", 2), put("d", 1)];
        let sent = puts.map(|put| leader.send(put));
        join_all(sent).await.into_iter().for_each(assert_unavailable);
        for name in ["d", "a"] {
            assert!(leader.send(insert(name, 3)).await.is_ok());
        }
        // Here the next evaluation begins before the quorum has answered.
        let puts = [large("e", 1, 390_000), large("f", 1, 390_000), insert("e", 2), large("g", 1, 390_000)];
        join_all(puts.map(|put| leader.send(put))).await.into_iter().for_each(assert_unavailable);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_evaluation_waits_for_the_entries_of_the_last_one() {
    let mut setup = refusing_above(10_000);
    setup.replicas.commands_ahead_min = 1;
    let [leader, ..] = setup.voters::<3>().await;
    leader.node.cut_off();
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
async fn an_entry_that_was_given_up_and_is_committed_is_not_taken_for_a_later_one() {
    let host = refusing_above(10_000).sole().await;
    let given_up = next_entry(&machine(&host), host.replica.leadership().term, put("a", 1));
    assert_unavailable(host.send(large("a", 1, 20_000)).await);
    sleep(10 * MS).await;
    let from = host.replica.watch(&Arc::default(), Holds::Nothing).await;
    assert_eq!(from, Some(given_up.number), "a cache must not keep what was read before it");
    host.replica.group().propose(encode_entry(&given_up).into()).await.unwrap();
    assert_unavailable(host.send(put("b", 1)).await);
    assert_eq!((host.number("a").await, host.number("b").await), (Some(1), None));
    assert!(host.send(insert("b", 2)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn rows_on_the_disk_hold_up_only_the_commands_that_need_them() {
    let host = Setup::default().sole().await;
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
async fn a_write_wakes_its_group_or_is_refused_without_effect() {
    let [leader, ..] = Setup::quiescing().voters::<3>().await;
    leader.quiescent().await;
    let first = leader.send(insert("a", 1));
    sleep(MS).await;
    assert_eq!(leader.send(insert("a", 2)).await, EXISTS);
    assert!(first.await.is_ok());
    leader.quiescent().await;
    leader.node.cut_off();
    assert_unavailable(leader.send(put("a", 3)).await);
    leader.node.heal();
    leader.leading().await;
    sleep(SECOND).await;
    assert_eq!(leader.number("a").await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn versions_have_the_time_of_the_node_or_that_of_the_regions() {
    let host = Setup::default().sole().await;
    let version = async |name| {
        let now_ms = host.node.clock.wall_ms();
        host.send(put(name, 1)).await.unwrap();
        let row = host.node.disk.get(Family::Items, &item_key(name)).unwrap().unwrap();
        let written = split_row(&row).unwrap().header.written;
        (now_ms - written.wall_ms, written.node)
    };
    let clock = &host.node.clock;
    host.node.parts.region_clocks.note(region(1), clock.wall_ms() - 60_000, clock.elapsed());
    assert_eq!(version("a").await, (0, host.replica.group().replica().0 as u32));
    host.send(replicate(1)).await.unwrap();
    assert_eq!(version("b").await, (60_000, region(0).0));
}
