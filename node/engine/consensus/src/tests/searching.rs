//! Tests of the leader search, in which a replica asks the other members who leads the group, and of their responses.

use super::{fixture::Message, *};

#[test]
fn replica_searching_for_a_leader_campaigns_only_if_a_majority_responds_and_none_leads() {
    let [no, active] = [Response::NotLeading, Response::Active].map(respond);
    let cases: [(&[u64], [&Reaction; 3], bool); 7] = [
        (&[1, 2, 3], [&no, &no, &active], true),
        (&[1, 2, 3], [&Reaction::Refuse, &no, &Reaction::Refuse], true),
        (&[1, 2, 3], [&Reaction::Refuse, &Reaction::Refuse, &no], false),
        (&[1, 2, 3], [&no, &active, &no], false),
        (&[1, 2, 3], [&respond(Response::Quiescent), &active, &no], false),
        (&[1, 2, 3, 4], [&no, &Reaction::Refuse, &Reaction::Refuse], false),
        (&[1, 2, 3, 4], [&no, &Reaction::Refuse, &no], true),
    ];
    for (voters, answers, campaigns) in cases {
        run(async {
            // In the test cases that do not list node 4 as a voter, it is a learner.
            let mut fixture = Fixture::follower_among(settings(), voters, &[4]).await;
            (2..).zip(answers).for_each(|(number, act)| fixture.on(&[number], &[Kind::Inquire], act.clone()));
            fixture.restart().await;
            assert_eq!((fixture.campaigns().await, fixture.group().knows_leader()), (campaigns, false), "{answers:?}");
            assert_eq!(
                fixture.recorded(&[Kind::Inquire])[0].message,
                Message::Raft(RequestBody::Inquire { last: LAST })
            );
            assert_eq!((fixture.saved_vote(), fixture.status().applied), (Some(LEADER), None));
            fixture.on(&[2, 3, 4], ALL, Reaction::Accept);
            fixture.cluster.leader([1]).await;
            assert!(fixture.group().knows_leader() && fixture.activity() == Activity::Active);
        });
    }
}

#[test]
fn replica_searching_for_a_leader_is_elected_although_votes_take_longer_than_its_retries() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.on(&[2, 3], ALL, Reaction::Accept);
        fixture.on(&[2, 3], &[Kind::Vote], Reaction::AcceptAfter(745));
        fixture.restart().await;
        fixture.cluster.leader([1]).await;
        assert_eq!(fixture.leadership(), led_by(3, 1));
    });
}

#[test]
fn restarted_follower_becomes_quiescent_if_it_finds_that_its_leader_is_quiescent() {
    run(async {
        let mut fixture = Fixture::follower(quiescing()).await;
        fixture.on(&[2], &[Kind::Inquire], respond(Response::Quiescent));
        fixture.restart().await;
        wait_until("the leader", || fixture.group().knows_leader()).await;
        assert_eq!((fixture.cluster.state(1).payloads(), fixture.group().has_caught_up()), (payloads(1..=5), true));
        assert!(!fixture.sends(ALL, 5_500).await);
        assert_eq!(fixture.activity(), Activity::Quiescent);
        // Run more leader searches than may run concurrently, to check that each one releases its concurrency slot.
        for _ in 0..40 {
            fixture.cluster.groups(1).node_is_dead(node(2));
            assert!(!fixture.group().knows_leader());
            pause(150).await;
            assert_eq!((fixture.group().knows_leader(), fixture.activity()), (true, Activity::Quiescent));
        }
    });
}

#[test]
fn quiescent_follower_forgets_its_leader_if_the_leaders_node_dies_or_a_vote_is_requested() {
    run(async {
        let (active, fixture) = (Fixture::follower(quiescing()).await, Fixture::quiescent_follower().await);
        active.cluster.groups(1).node_is_dead(node(2));
        fixture.cluster.groups(1).node_is_dead(node(3));
        active.group().search_for_leader();
        assert!(active.group().knows_leader() && fixture.group().knows_leader());
        assert!(!active.sends(ALL, NO_VOTE_MS - 50).await);
        pause(100).await;
        fixture.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
        assert!(!fixture.group().knows_leader() && fixture.campaigns().await);
    });
}

#[test]
fn read_on_a_quiescent_follower_checks_that_its_leader_still_exists() {
    for (act, leader_exists) in [
        (respond(Response::Quiescent), true),
        (respond(Response::Active), true),
        (respond(Response::NotLeading), false),
        (Reaction::Refuse, false),
    ] {
        run(async {
            let fixture = Fixture::quiescent_follower().await;
            for (act, leader_exists) in [(respond(Response::Quiescent), true), (act, leader_exists)] {
                fixture.on(&[2], &[Kind::Inquire], act);
                fixture.clear_recorded();
                for _ in 0..3 {
                    assert_redirected_to(2, &fixture.group().read_index(DEADLINE).await);
                    pause(20).await;
                }
                let queried_nodes: Vec<u64> =
                    fixture.recorded(&[Kind::Inquire]).iter().map(|request| request.node).collect();
                assert_eq!(
                    (fixture.group().knows_leader(), queried_nodes.len()),
                    (leader_exists, if leader_exists { 1 } else { 3 })
                );
                assert_eq!(queried_nodes[0], 2);
                pause(300).await;
            }
        });
    }
}

#[test]
fn request_to_find_the_leader_starts_one_search_immediately() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.on(&[2, 3], &[Kind::Inquire], Reaction::Refuse);
        fixture.restart().await;
        fixture.first(Kind::Inquire).await;
        pause(20).await;
        fixture.group().search_for_leader();
        fixture.group().search_for_leader();
        fixture.clear_recorded();
        pause(20).await;
        assert_eq!(fixture.recorded(&[Kind::Inquire]).len(), 2);
    });
}

#[test]
fn quiescent_leader_wakes_briefly_when_an_out_of_date_replica_asks_who_leads() {
    run(async {
        let fixture = Fixture::leader(Settings { quiesce_after_ms: Some(5_000), ..settings() }).await;
        let inquire =
            async |vote, last| (fixture.peer(vote).ask(RequestBody::Inquire { last }).await, fixture.activity());
        let (own, active) = (leader(1, 1), (Some(Response::Active), Activity::Active));
        assert_eq!(inquire(own, at(1, 1)).await, active);
        fixture.becomes(Activity::Quiescent).await;
        for (vote, last) in [(own, at(0, 0)), (own, at(1, 2)), (candidate(2, 3), at(1, 1))] {
            pause(100).await;
            assert_eq!(inquire(own, at(1, 1)).await, (Some(Response::Quiescent), Activity::Quiescent));
            assert_eq!(inquire(vote, last).await, active);
            assert!(!fixture.sends(&[Kind::Quiesce], 1_500).await && fixture.sends(&[Kind::Quiesce], 2_000).await);
        }
        let follower = Fixture::quiescent_follower().await;
        assert_eq!(follower.peer(LEADER).ask(RequestBody::Inquire { last: LAST }).await, Some(Response::NotLeading));
    });
}

#[test]
fn quiescent_leader_stays_leader_after_rejecting_a_vote_request() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        fixture.becomes(Activity::Quiescent).await;
        pause(100).await;
        fixture.peer(candidate(2, 3)).ask(vote_for(at(0, 0))).await;
        assert!(!fixture.sends(ALL, 1_000).await);
        assert_eq!((fixture.group().knows_leader(), fixture.leadership()), (true, led_by(1, 1)));
    });
}
