//! Tests of cache invalidations, cache leases, and the replies that wait for caches.

use super::*;
use crate::{CACHE_LEASE_DURATION, Invalidation};
use futures::FutureExt;
use std::pin::pin;

async fn watching(host: &Host, wait_policy: WaitPolicy) -> (Arc<Watcher>, EntryNumber) {
    let watcher = Arc::default();
    let from = host.replica.watch(&watcher, wait_policy).await.expect("the replica is the leader");
    assert_eq!(host.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION), CacheLease::Granted);
    (watcher, from)
}

#[tokio::test(start_paused = true)]
async fn write_is_acknowledged_after_the_cache_confirms_the_invalidation() {
    let host = Setup::default().single_voter().await;
    host.send(put("a", 1)).await.unwrap();
    let (watcher, from) = watching(&host, WaitPolicy::Writes).await;
    assert_eq!(Some(from), host.replica.applied(PartitionState::last_entry));
    let (_, mut last) = (host.send(put("a", 2)), pin!(host.send(put("b", 2))));
    timed(watcher.wait_for_invalidations()).await;
    sleep(50 * MS).await;
    assert_eq!((&mut last).now_or_never(), None);
    let entry = host.replica.applied(PartitionState::last_entry).unwrap();
    let (invalidations, number) = watcher.invalidations();
    assert_eq!(
        invalidations,
        ["a", "b"].map(|name| Invalidation { partition: PARTITION, entry, row_keys: vec![item_key(name)] })
    );
    watcher.confirm(number);
    let (outcome, time) = timed(last).await;
    assert!(outcome.is_ok() && time.is_zero());

    host.replica.unwatch(&watcher);
    assert_eq!(host.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION), CacheLease::WatchEnded);
    assert!(timed(host.send(put("a", 3))).await.1 < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn replies_that_must_wait_for_an_unresponsive_cache_are_delayed_until_its_lease_expires() {
    for (wait_policy, delayed_count) in
        [(WaitPolicy::Never, 0), (WaitPolicy::Writes, 2), (WaitPolicy::WritesAndReads, 3)]
    {
        let host = Setup::default().single_voter().await;
        let (watcher, _) = watching(&host, wait_policy).await;
        host.send(put("a", 1)).await.unwrap();
        let node = &host.node;
        let requests =
            [node.request(put("b", 1)), node.request(insert("a", 2)), node.request(get("a")), node.eventual(get("a"))];
        for (at, request) in requests.into_iter().enumerate() {
            assert_eq!(host.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION), CacheLease::Granted);
            let expected_delay = if at < delayed_count { CLOCK_RATIO * CACHE_LEASE_DURATION } else { Duration::ZERO };
            let (_, time) = timed(host.submit(request)).await;
            assert!(time.abs_diff(expected_delay) < 5 * MS, "{wait_policy:?}, request {at}: {time:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replies_after_a_restart_wait_for_earlier_cache_leases_to_expire() {
    for command in [Command::from(put("a", 1)), get("a").into()] {
        let host = Setup::default().single_voter().await;
        host.replica.close().await;
        let (outcome, time) = timed(async {
            let host = Host::open(host.node, &partition()).await;
            host.wait_for_lease().await;
            host.send(command).await
        })
        .await;
        assert!(outcome.is_ok() && time >= CLOCK_RATIO * CACHE_LEASE_DURATION, "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_grants_cache_leases_only_to_caches_that_subscribed_in_its_current_term() {
    let [first, second, _] = Setup::quiescing().voters().await;
    first.wait_until_quiescent().await;
    let (watcher, _) = watching(&first, WaitPolicy::Writes).await;
    assert_eq!(
        first.replica.grant_cache_lease(&watcher, SECOND),
        CacheLease::NotNow,
        "a cache lease must not outlast the leader's lease"
    );
    assert_eq!(first.replica.grant_cache_lease(&Arc::default(), CACHE_LEASE_DURATION), CacheLease::WatchEnded);
    first.transfer(&second).await;
    assert_eq!(first.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION), CacheLease::WatchEnded);
    assert_eq!(first.replica.watch(&Arc::default(), WaitPolicy::Writes).await, None);
    second.send(put("a", 1)).await.unwrap();
    second.transfer(&first).await;
    first.replica.group().read_index(SECOND).await.unwrap();
    sleep(MS).await;
    assert_eq!(
        first.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION),
        CacheLease::WatchEnded,
        "the cache missed the other leader's write, so its watch must end"
    );
    assert_eq!(Some(watching(&first, WaitPolicy::Writes).await.1), first.replica.applied(PartitionState::last_entry));
}

#[tokio::test(start_paused = true)]
async fn strong_read_returns_a_new_value_only_after_the_cache_confirms_the_invalidation() {
    let host = Setup::default().single_voter().await;
    let (watcher, _) = watching(&host, WaitPolicy::WritesAndReads).await;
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
async fn closing_a_partition_for_table_deletion_is_acknowledged_only_after_cache_leases_expire() {
    let host = Setup::default().single_voter().await;
    let (watcher, _) = watching(&host, WaitPolicy::Writes).await;
    let (outcome, time) = timed(host.send(stator_commands::Close)).await;
    assert!(
        outcome.is_ok() && time.abs_diff(CLOCK_RATIO * CACHE_LEASE_DURATION) < 5 * MS,
        "{outcome:?} after {time:?}"
    );
    assert_eq!(host.replica.grant_cache_lease(&watcher, CACHE_LEASE_DURATION), CacheLease::WatchEnded);
}
