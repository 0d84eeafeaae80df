//! What a leader tells the caches that watch it, what it lends them, and which replies wait for them.

use super::*;
use crate::{LENT_FOR, News};
use futures::FutureExt;
use std::pin::pin;

async fn watching(host: &Host, holds: Holds) -> (Arc<Watcher>, EntryNumber) {
    let watcher = Arc::default();
    let from = host.replica.watch(&watcher, holds).await.expect("it leads");
    assert_eq!(host.replica.lend(&watcher, LENT_FOR), Lent::Yes);
    (watcher, from)
}

#[tokio::test(start_paused = true)]
async fn a_write_is_answered_when_the_cache_has_confirmed_its_news() {
    let host = Setup::default().sole().await;
    host.send(put("a", 1)).await.unwrap();
    let (watcher, from) = watching(&host, Holds::Writes).await;
    assert_eq!(Some(from), host.replica.applied(PartitionState::last_entry));
    let (_, mut last) = (host.send(put("a", 2)), pin!(host.send(put("b", 2))));
    timed(watcher.has_news()).await;
    sleep(50 * MS).await;
    assert_eq!((&mut last).now_or_never(), None);
    let entry = host.replica.applied(PartitionState::last_entry).unwrap();
    let (news, number) = watcher.news();
    assert_eq!(news, ["a", "b"].map(|name| News { partition: PARTITION, entry, row_keys: vec![item_key(name)] }));
    watcher.confirm(number);
    let (outcome, time) = timed(last).await;
    assert!(outcome.is_ok() && time.is_zero());

    host.replica.unwatch(&watcher);
    assert_eq!(host.replica.lend(&watcher, LENT_FOR), Lent::Ended);
    assert!(timed(host.send(put("a", 3))).await.1 < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_silent_cache_holds_what_it_was_promised_until_its_loan_has_ended_on_any_clock() {
    for (holds, held_count) in [(Holds::Nothing, 0), (Holds::Writes, 2), (Holds::Everything, 3)] {
        let host = Setup::default().sole().await;
        let (watcher, _) = watching(&host, holds).await;
        host.send(put("a", 1)).await.unwrap();
        let node = &host.node;
        let requests =
            [node.request(put("b", 1)), node.request(insert("a", 2)), node.request(get("a")), node.eventual(get("a"))];
        for (at, request) in requests.into_iter().enumerate() {
            assert_eq!(host.replica.lend(&watcher, LENT_FOR), Lent::Yes);
            let held_for = if at < held_count { CLOCK_RATIO * LENT_FOR } else { Duration::ZERO };
            let (_, time) = timed(host.submit(request)).await;
            assert!(time.abs_diff(held_for) < 5 * MS, "{holds:?}, request {at}: {time:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_replies_wait_for_what_may_have_been_lent_before() {
    for command in [Command::from(put("a", 1)), get("a").into()] {
        let host = Setup::default().sole().await;
        host.replica.close().await;
        let (outcome, time) = timed(async {
            let host = Host::open(host.node, &partition()).await;
            host.leading().await;
            host.send(command).await
        })
        .await;
        assert!(outcome.is_ok() && time >= CLOCK_RATIO * LENT_FOR, "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_lends_and_only_to_who_watches_its_term() {
    let [first, second, _] = Setup::quiescing().voters().await;
    first.quiescent().await;
    let (watcher, _) = watching(&first, Holds::Writes).await;
    assert_eq!(first.replica.lend(&watcher, SECOND), Lent::NotNow, "no lease is that long");
    assert_eq!(first.replica.lend(&Arc::default(), LENT_FOR), Lent::Ended);
    first.transfer(&second).await;
    assert_eq!(first.replica.lend(&watcher, LENT_FOR), Lent::Ended);
    assert_eq!(first.replica.watch(&Arc::default(), Holds::Writes).await, None);
    second.send(put("a", 1)).await.unwrap();
    second.transfer(&first).await;
    assert_eq!(first.replica.lend(&watcher, LENT_FOR), Lent::Ended, "it was not told of the other leader's write");
    assert_eq!(Some(watching(&first, Holds::Writes).await.1), first.replica.applied(PartitionState::last_entry));
}

#[tokio::test(start_paused = true)]
async fn a_strong_read_shows_no_write_that_the_cache_has_not_confirmed() {
    let host = Setup::default().sole().await;
    let (watcher, _) = watching(&host, Holds::Everything).await;
    drop(host.send(put("a", 1)));
    sleep(10 * MS).await;
    let later = async {
        sleep(10 * MS).await;
        drop(host.send(put("a", 2)));
        sleep(10 * MS).await;
        watcher.confirm(1);
    };
    assert_eq!(tokio::join!(timed(host.number("a")), later).0, (Some(1), 20 * MS));
}

#[tokio::test(start_paused = true)]
async fn closing_a_partition_is_answered_when_the_leases_of_caches_have_ended() {
    let host = Setup::default().sole().await;
    let (watcher, _) = watching(&host, Holds::Writes).await;
    let (outcome, time) = timed(host.send(stator_partition::Close)).await;
    assert!(outcome.is_ok() && time.abs_diff(CLOCK_RATIO * LENT_FOR) < 5 * MS, "{outcome:?} after {time:?}");
    assert_eq!(host.replica.lend(&watcher, LENT_FOR), Lent::Ended);
}
