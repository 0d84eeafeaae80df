//! Tests that command ids and request tokens are dropped when they expire, and not earlier.

use super::*;
use futures::future::join_all;
use stator_commands::transactions::REQUEST_AGE_MS_MAX;
use stator_environment::Clock;
use stator_partition::state::REMEMBERED_AGE_MS_MAX;

/// The age at which command ids are due to be dropped.
const EXPIRED_AGE: Duration = Duration::from_millis(2 * REMEMBERED_AGE_MS_MAX);
/// Long enough for a leader to check for expired command ids.
const CLEANUP_WAIT: Duration = Duration::from_secs(6);

/// Writes an item, and waits until the command's id is old enough to be dropped.
async fn old_request(host: &Host) -> Request {
    let request = host.node.request(insert("old", 1));
    host.submit(request.clone()).await.unwrap();
    sleep(EXPIRED_AGE).await;
    request
}

fn has_old_ids(host: &Host) -> bool {
    host.replica.applied(|state| state.low_water_mark_due(host.node.clock.wall_ms())).unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn busy_leader_periodically_drops_old_command_ids() {
    let host = Setup::default().single_voter().await;
    let old = host.node.request(insert("old", 1));
    host.submit(old.clone()).await.unwrap();
    sleep(EXPIRED_AGE - 3 * SECOND).await;
    let young = host.node.request(insert("young", 1));
    let reply = host.submit(young.clone()).await;
    for number in 0..15 {
        sleep(SECOND).await;
        host.replica.ask(put("a", number)).await.unwrap();
    }
    assert_eq!(host.submit(host.node.retry(&old)).await, Err(Refusal::TooOld));
    assert_eq!(host.submit(host.node.retry(&young)).await, reply);
    sleep(EXPIRED_AGE).await;
    assert_eq!(host.submit(host.node.retry(&old)).await, Err(Refusal::TooOld));
    sleep(CLEANUP_WAIT).await;
    assert_eq!(
        host.submit(host.node.retry(&young)).await,
        Err(Refusal::TooOld),
        "a command refused as too old must not hold back the low-water mark"
    );
}

#[tokio::test(start_paused = true)]
async fn old_command_ids_are_kept_while_a_sender_with_a_slow_clock_still_sends_commands() {
    let host = Setup::default().single_voter().await;
    let old = old_request(&host).await;
    let slow = Request { start_ts: old.start_ts, ..host.node.request(put("a", 1)) };
    let requests = [host.node.request(put("a", 2)), slow, host.node.request(put("a", 3))];
    assert!(join_all(requests.map(|request| host.submit(request))).await.iter().all(Result::is_ok));
    sleep(CLEANUP_WAIT).await;
    assert!(has_old_ids(&host));
    host.send(put("a", 4)).await.unwrap();
    sleep(CLEANUP_WAIT).await;
    assert!(!has_old_ids(&host));
}

#[tokio::test(start_paused = true)]
async fn writes_are_not_refused_as_too_old_after_a_forward_clock_jump_is_corrected() {
    let host = refusing_above(10_000).single_voter().await;
    host.send(put("a", 1)).await.unwrap();
    sleep(CLEANUP_WAIT).await;
    host.node.clock.set_ahead(86_400_000);
    assert_unavailable(host.send(large("a", 2, 20_000)).await);
    host.send(put("a", 3)).await.unwrap();
    sleep(CLEANUP_WAIT).await;
    host.node.clock.set_ahead(0);
    host.send(put("a", 4)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn request_tokens_expire_in_an_idle_quiescent_group() {
    let hosts = Setup::quiescing().voters::<3>().await;
    let held = || hosts.each_ref().map(|host| !host.replica.shared.request_tokens.is_empty());
    hosts[0].send(transact(put("a", 1), token("t", 1))).await.unwrap();
    sleep(Duration::from_millis(REQUEST_AGE_MS_MAX)).await;
    assert_eq!((held(), hosts[0].replica.group().activity()), ([true; 3], stator_consensus::Activity::Quiescent));
    assert!(has_old_ids(&hosts[0]), "a quiescent group must not be woken just to drop old command ids");
    sleep(30 * SECOND).await;
    assert_eq!((held(), has_old_ids(&hosts[0])), ([false; 3], false));
}

#[tokio::test(start_paused = true)]
async fn request_token_does_not_expire_early_after_a_clock_jump_or_a_state_reload() {
    let host = Setup::default().single_voter().await;
    let request = || transact(put("a", 1), token("t", 1));
    host.send(request()).await.unwrap();
    host.node.clock.set_ahead(86_400_000);
    for _ in 0..2 {
        sleep(540 * SECOND).await;
        assert!(matches!(host.send(request()).await, Ok(Reply::Repeated(_))));
        host.replica.shared.reload().unwrap();
    }
    sleep(630 * SECOND).await;
    assert!(matches!(host.send(request()).await, Ok(Reply::Transacted(_))));
}

#[tokio::test(start_paused = true)]
async fn claim_outlasts_the_token_of_its_commit_after_a_clock_jump() {
    use stator_commands::transactions::{Claim, ClaimTokens, RequestToken};
    let host = Setup::default().single_voter().await;
    let claim = |payload| {
        let request = RequestToken { token: "t".to_owned(), payload };
        host.send(ClaimTokens { claims: vec![Claim { request, attempt: payload, tables: None, is_reset: false }] })
    };
    claim(1).await.unwrap();
    host.node.clock.set_ahead(86_400_000);
    sleep(625 * SECOND).await;
    assert_eq!(claim(2).await, Ok(Reply::TokensClaimed(vec![Err(Refusal::TokenMismatch)])));
    sleep(30 * SECOND).await;
    assert_eq!(claim(2).await, Ok(Reply::TokensClaimed(vec![Ok(false)])));
}

#[tokio::test(start_paused = true)]
async fn old_command_ids_are_dropped_even_if_the_raft_group_quiesces_between_writes() {
    let [leader, ..] = Setup::quiescing().voters::<3>().await;
    old_request(&leader).await;
    leader.send(put("a", 1)).await.unwrap();
    sleep(CLEANUP_WAIT).await;
    assert!(!has_old_ids(&leader));
}
