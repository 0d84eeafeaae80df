//! Tests of when a follower campaigns, and of leases between nodes whose settings differ.

use super::{fixture::Peer, *};
use crate::CACHE_LEASE_DURATION;

#[test]
fn follower_campaigns_when_the_no_vote_period_ends_if_the_leaders_node_is_silent() {
    run(async {
        let (fixture, last_contact_at) = (Fixture::follower(settings()).await, Instant::now());
        let waited = fixture.first(Kind::PreVote).await.at - last_contact_at;
        assert!((ms(NO_VOTE_MS)..ms(NO_VOTE_MS + 50)).contains(&waited), "{waited:?}");
    });
}

#[test]
fn follower_waits_for_the_election_timeout_if_the_leaders_node_sends_other_messages() {
    run(async {
        let (fixture, last_contact_at) = (Fixture::follower(settings()).await, Instant::now());
        fixture.on(&[2], &[Kind::Inquire], respond(Response::Active));
        let waited = pre_vote_despite_other_messages(&fixture).await - last_contact_at;
        assert!((ms(2_000)..ms(2_600)).contains(&waited), "{waited:?}");
    });
}

async fn pre_vote_despite_other_messages(fixture: &Fixture) -> Instant {
    while fixture.recorded(&[Kind::PreVote]).is_empty() {
        fixture.peer(LEADER).ask(RequestBody::Term).await;
        pause(200).await;
    }
    fixture.first(Kind::PreVote).await.at
}

#[test]
fn follower_campaigns_when_the_no_vote_period_ends_if_its_leader_has_restarted() {
    run(async {
        let (fixture, last_contact_at) = (Fixture::follower(settings()).await, Instant::now());
        fixture.on(&[2], &[Kind::Inquire], respond(Response::NotLeading));
        let waited = pre_vote_despite_other_messages(&fixture).await - last_contact_at;
        assert!((ms(NO_VOTE_MS)..ms(NO_VOTE_MS + 50)).contains(&waited), "{waited:?}");
    });
}

#[test]
fn heartbeats_use_their_own_service_so_that_they_pass_large_entries() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        pause(500).await;
        fixture.clear_recorded();
        assert_eq!(fixture.first(Kind::Heartbeat).await.service, stator_environment::Service::RaftHeartbeats);
    });
}

#[test]
fn follower_does_not_campaign_if_a_pause_delays_a_heartbeat_by_350_ms() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        for _ in 0..20 {
            pause(fixture.cluster.settings.heartbeat_ms + 350).await;
            fixture.peer(LEADER).heartbeat(LAST).await;
        }
        assert!(fixture.recorded(&[Kind::PreVote, Kind::Vote]).is_empty());
    });
}

#[test]
fn follower_neither_votes_nor_campaigns_within_a_longer_no_vote_period_of_its_leader() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let peer = |no_vote_ms| Peer { no_vote_ms, ..fixture.peer(LEADER) };
        assert_eq!(peer(NO_VOTE_MAX_MS + 1).heartbeat(LAST).await, None);
        assert_eq!(peer(NO_VOTE_MAX_MS).heartbeat(LAST).await, Some(Response::Appended));
        assert!(!fixture.sends(&[Kind::PreVote, Kind::Vote], NO_VOTE_MAX_MS - 50).await);
        for is_granted in [false, true] {
            let response = fixture.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
            assert!(matches!(response, Some(Response::Voted { granted, .. }) if granted == is_granted), "{response:?}");
            pause(50).await;
        }
    });
}

#[test]
fn append_of_a_deposed_leader_does_not_extend_the_no_vote_period() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        pause(NO_VOTE_MS).await;
        assert_eq!(fixture.peer(leader(1, 3)).heartbeat(at(0, 0)).await, Some(Response::HigherVote(LEADER)));
        let response = fixture.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
        assert!(matches!(response, Some(Response::Voted { granted: true, .. })), "{response:?}");
    });
}

#[test]
fn quiescent_follower_that_a_client_needs_replaces_a_frozen_leader_after_one_no_vote_period() {
    run(async {
        let fixture = Fixture::quiescent_follower().await;
        fixture.on(&[2], ALL, Reaction::Ignore);
        fixture.on(&[3], ALL, Reaction::Accept);
        pause(5_000).await;
        let needed_at = Instant::now();
        fixture.group().search_for_leader();
        fixture.cluster.leader([1]).await;
        assert!((ms(NO_VOTE_MS)..ms(NO_VOTE_MS + 100)).contains(&needed_at.elapsed()), "{:?}", needed_at.elapsed());
    });
}

#[test]
fn leader_grants_a_cache_lease_at_every_poll_although_its_ticks_are_further_apart() {
    for round_trip_ms in [1, 20, 60] {
        run(async {
            let fixture = Fixture::leader(settings()).await;
            fixture.on(&[2, 3], APPENDS, Reaction::AcceptAfter(round_trip_ms));
            for poll in 0..100 {
                let lease = fixture.group().grant_cache_lease(CACHE_LEASE_DURATION);
                assert!(lease.is_some() || poll < 2, "poll {poll} with round trips of {round_trip_ms} ms");
                pause(50 + round_trip_ms).await;
            }
        });
    }
}

#[test]
fn follower_that_misses_the_request_to_quiesce_gets_a_heartbeat_within_the_no_vote_period() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        fixture.on(&[3], &[Kind::Quiesce], Reaction::Ignore);
        pause(8_000).await;
        let times = Vec::from_iter(fixture.recorded(APPENDS).iter().filter(|it| it.node == 3).map(|it| it.at));
        assert!(!fixture.recorded(&[Kind::Quiesce]).is_empty());
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] < ms(NO_VOTE_MS - 100)));
    });
}
