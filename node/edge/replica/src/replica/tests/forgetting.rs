//! Ids of commands and request tokens are forgotten when they are old, and not before.

use super::*;
use futures::future::join_all;
use stator_environment::Clock;
use stator_partition::{state::REMEMBERED_AGE_MS_MAX, transactions::REQUEST_AGE_MS_MAX};

/// From this age on ids are due to be forgotten.
const OLD: Duration = Duration::from_millis(2 * REMEMBERED_AGE_MS_MAX);
/// In this time a leader has looked for them.
const LOOKED: Duration = Duration::from_secs(6);

/// Writes an item, and lets the command's id grow old.
async fn old_request(host: &Host) -> Request {
    let request = host.node.request(insert("old", 1));
    host.submit(request.clone()).await.unwrap();
    sleep(OLD).await;
    request
}

fn has_old_ids(host: &Host) -> bool {
    host.replica.applied(|state| state.mark_due(host.node.clock.wall_ms())).unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_busy_leader_forgets_old_ids_again_and_again() {
    let host = Setup::default().sole().await;
    let old = host.node.request(insert("old", 1));
    host.submit(old.clone()).await.unwrap();
    sleep(OLD - 3 * SECOND).await;
    let young = host.node.request(insert("young", 1));
    let reply = host.submit(young.clone()).await;
    for number in 0..15 {
        sleep(SECOND).await;
        host.replica.ask(put("a", number)).await.unwrap();
    }
    assert_eq!(host.submit(host.node.again(&old)).await, Err(Refusal::TooOld));
    assert_eq!(host.submit(host.node.again(&young)).await, reply);
    sleep(OLD).await;
    assert_eq!(host.submit(host.node.again(&old)).await, Err(Refusal::TooOld));
    sleep(LOOKED).await;
    assert_eq!(
        host.submit(host.node.again(&young)).await,
        Err(Refusal::TooOld),
        "a refused command holds nothing back"
    );
}

#[tokio::test(start_paused = true)]
async fn the_mark_waits_for_the_slowest_clock_that_sends_commands() {
    let host = Setup::default().sole().await;
    let old = old_request(&host).await;
    let slow = Request { birth: old.birth, ..host.node.request(put("a", 1)) };
    let requests = [host.node.request(put("a", 2)), slow, host.node.request(put("a", 3))];
    assert!(join_all(requests.map(|request| host.submit(request))).await.iter().all(Result::is_ok));
    sleep(LOOKED).await;
    assert!(has_old_ids(&host));
    host.send(put("a", 4)).await.unwrap();
    sleep(LOOKED).await;
    assert!(!has_old_ids(&host));
}

#[tokio::test(start_paused = true)]
async fn the_mark_does_not_follow_a_clock_that_was_set_forward() {
    let host = refusing_above(10_000).sole().await;
    host.send(put("a", 1)).await.unwrap();
    sleep(LOOKED).await;
    host.node.clock.ahead_ms.store(86_400_000, Ordering::Relaxed);
    assert_unavailable(host.send(large("a", 2, 20_000)).await);
    host.send(put("a", 3)).await.unwrap();
    sleep(LOOKED).await;
    host.node.clock.ahead_ms.store(0, Ordering::Relaxed);
    host.send(put("a", 4)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn old_request_tokens_are_forgotten_without_any_command_even_in_a_quiescent_group() {
    let hosts = Setup::quiescing().voters::<3>().await;
    let held = || hosts.each_ref().map(|host| host.node.request_tokens());
    hosts[0].send(transact(put("a", 1), token("t", 1))).await.unwrap();
    sleep(Duration::from_millis(REQUEST_AGE_MS_MAX)).await;
    assert_eq!((held(), hosts[0].replica.group().activity()), ([1; 3], stator_consensus::Activity::Quiescent));
    assert!(has_old_ids(&hosts[0]), "ids are not worth waking a group");
    sleep(30 * SECOND).await;
    assert_eq!((held(), has_old_ids(&hosts[0])), ([0; 3], false));
}

#[tokio::test(start_paused = true)]
async fn request_token_outlives_a_clock_jump_and_a_reload() {
    let host = Setup::default().sole().await;
    let request = || transact(put("a", 1), token("t", 1));
    host.send(request()).await.unwrap();
    host.node.clock.ahead_ms.store(86_400_000, Ordering::Relaxed);
    for _ in 0..2 {
        sleep(540 * SECOND).await;
        assert!(matches!(host.send(request()).await, Ok(Reply::Repeated(_))));
        host.replica.shared.reload().unwrap();
    }
    sleep(630 * SECOND).await;
    assert!(matches!(host.send(request()).await, Ok(Reply::Transacted(_))));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_room_for_request_tokens_refuses_only_new_ones() {
    let host = Setup::with(Settings { request_tokens_bytes_max: 600, ..Settings::default() }).sole().await;
    let neighbour = fill(&host.node, &partition_of(TABLE, 8, TokenRange::slice(0, 9)), "other");
    let known = || transact(put("a", 1), token("known", 1));
    host.send(known()).await.unwrap();
    let new = || transact(insert("b", 1), token("new", 1));
    assert_eq!(host.send(new()).await, Err(Refusal::Overloaded));
    for request in [host.node.request(known()), host.node.again(&host.node.request(known()))] {
        assert!(matches!(host.submit(request).await, Ok(Reply::Repeated(_))));
    }
    assert!(matches!(host.send(transact(insert("a", 1), token("new", 1))).await, Err(Refusal::Cancelled(_))));
    host.send(transact(put("c", 1), None)).await.unwrap();
    drop(neighbour);
    assert!(matches!(host.send(new()).await, Ok(Reply::Transacted(_))));
}

#[tokio::test(start_paused = true)]
async fn old_ids_are_forgotten_also_where_every_write_has_to_wake_the_group() {
    let [leader, ..] = Setup::quiescing().voters::<3>().await;
    old_request(&leader).await;
    leader.send(put("a", 1)).await.unwrap();
    sleep(LOOKED).await;
    assert!(!has_old_ids(&leader));
}
