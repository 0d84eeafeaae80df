//! Tests of when a group quiesces and which events wake it.

use super::{fixture::Message, *};

#[test]
fn idle_leader_asks_all_members_to_quiesce() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        fixture.change(&[1, 2, 3], &[4], DEADLINE).await.expect("the membership change should succeed");
        let group = fixture.group();
        for step in 0..4 {
            pause(900).await;
            match step {
                0 => group.keep_active(),
                1 => _ = group.grant_cache_lease(ms(10)),
                2 => fixture.write(1).await,
                _ => _ = group.read_index(DEADLINE).await,
            }
        }
        pause(900).await;
        assert!(fixture.recorded(&[Kind::Quiesce]).is_empty());
        pause(500).await;
        let mut sent: Vec<_> =
            fixture.recorded(&[Kind::Quiesce]).into_iter().map(|sent| (sent.node, sent.message)).collect();
        sent.sort_by_key(|(number, _)| *number);
        assert_eq!(sent, [2, 3, 4].map(|number| (number, Message::Raft(RequestBody::Quiesce { last: at(1, 3) }))));
        group.keep_active();
        assert!(!fixture.sends(ALL, 6_000).await);
        assert_eq!((fixture.activity(), group.lease()), (Activity::Quiescent, None));
        group.read_index(DEADLINE).await.expect("read_index should wake the group");
        assert!(
            fixture.recorded(&[Kind::Inquire]).is_empty(),
            "time spent quiescent must not trigger check-quorum probes"
        );
        assert!(fixture.sends(&[Kind::Heartbeat], 500).await);
    });
}

#[test]
fn group_with_pending_work_does_not_quiesce() {
    for left in ["work in the state", "a lagging voter", "a lagging learner", "a silent member", "a proposal"] {
        run(async {
            let fixture = Fixture::leader(quiescing()).await;
            fixture.change(&[1, 2, 3], &[4], DEADLINE).await.expect("the membership change should succeed");
            fixture.matched(4, 2).await;
            fixture.cluster.state(1).set_work(left == "work in the state");
            match left {
                "a lagging voter" => fixture.on(&[3], &[Kind::Entries], Reaction::Refuse),
                "a lagging learner" => fixture.on(&[4], &[Kind::Entries], Reaction::Refuse),
                "a silent member" => fixture.on(&[3], &[Kind::Heartbeat], Reaction::Ignore),
                "a proposal" => fixture.on(&[2, 3, 4], &[Kind::Entries], Reaction::Refuse),
                _ => {}
            }
            let _proposal = fixture.group().propose(payload(3));
            assert!(!fixture.sends(&[Kind::Quiesce], 2_000).await, "{left}");
            fixture.cluster.state(1).set_work(false);
            fixture.on(&[2, 3, 4], ALL, Reaction::Accept);
            fixture.becomes(Activity::Quiescent).await;
        });
    }
}

#[test]
fn quiescing_is_aborted_if_a_follower_refuses_or_the_group_is_used() {
    for obstacle in ["a no", "no answer", "a read", "new work"] {
        run(async {
            let fixture = Fixture::leader(quiescing()).await;
            fixture.on(&[2, 3], &[Kind::Quiesce], Reaction::AcceptAfter(100));
            match obstacle {
                "a no" => fixture.on(&[3], &[Kind::Quiesce], respond(Response::Active)),
                "no answer" => fixture.on(&[3], &[Kind::Quiesce], Reaction::Refuse),
                _ => {}
            }
            fixture.first(Kind::Quiesce).await;
            assert_eq!(
                fixture.group().lease(),
                None,
                "the leader should give up its lease before asking followers to quiesce"
            );
            assert_eq!(fixture.group().propose(payload(2)).await, Err(ProposeError::NotLeader { leader: None }));
            fixture.cluster.state(1).set_work(obstacle == "new work");
            if obstacle == "a read" {
                fixture.group().read_index(DEADLINE).await.expect("read_index should wake the group");
            }
            pause(150).await;
            assert!(fixture.sends(&[Kind::Heartbeat], 500).await, "{obstacle}");
            assert!(fixture.activity() == Activity::Active && fixture.group().lease().is_some(), "{obstacle}");
        });
    }
}

#[test]
fn proposal_wakes_a_quiescent_sole_voter() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        fixture.change(&[1], &[2], DEADLINE).await.expect("the membership change should succeed");
        fixture.becomes(Activity::Quiescent).await;
        pause(100).await;
        fixture.write(1).await;
        assert_eq!(fixture.activity(), Activity::Active);
    });
}

#[test]
fn follower_quiesces_only_if_asked_by_its_current_leader_and_its_log_is_fully_applied() {
    run(async {
        let fixture = Fixture::follower(quiescing()).await;
        let refuses = async |vote, last| {
            let answer = fixture.peer(vote).ask(RequestBody::Quiesce { last }).await;
            assert_eq!((answer, fixture.activity()), (Some(Response::Active), Activity::Active), "{vote:?} {last:?}");
        };
        for (vote, last) in
            [(leader(3, 2), LAST), (leader(1, 2), LAST), (LEADER, at(2, 4)), (LEADER, at(2, 6)), (LEADER, at(1, 5))]
        {
            refuses(vote, last).await;
        }
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await;
        refuses(LEADER, LAST).await;
        refuses(LEADER, at(2, 6)).await;
        fixture.peer(LEADER).heartbeat(at(2, 6)).await;
        fixture.peer(candidate(3, 3)).ask(RequestBody::Vote { last: Some(at(2, 6)), for_transfer: true }).await;
        refuses(candidate(3, 3), at(2, 6)).await;
    });
}

#[test]
fn quiescent_follower_wakes_on_an_append_but_not_on_a_delayed_or_stale_heartbeat() {
    for (after_ms, vote, new, committed, wakes) in [
        (300, LEADER, vec![], LAST, false),
        (0, LEADER, vec![], at(2, 4), false),
        (600, leader(1, 3), vec![], at(1, 1), false),
        (600, LEADER, vec![], LAST, true),
        (0, LEADER, entries(2, 6..=6), LAST, true),
        (0, LEADER, vec![], at(2, 6), true),
        (0, leader(3, 3), vec![], LAST, true),
        (6_000, LEADER, vec![], LAST, true),
    ] {
        run(async {
            let fixture = Fixture::quiescent_follower().await;
            pause(after_ms).await;
            fixture
                .peer(vote)
                .append(LAST.min(at(vote.term, 5)), &new, committed)
                .await
                .expect("the append should be answered");
            let case = format!("{after_ms} {vote:?} {new:?} {committed:?}");
            assert_eq!((fixture.activity() == Activity::Active, fixture.campaigns().await), (wakes, wakes), "{case}");
            pause(2_500).await;
            assert_eq!(fixture.activity(), if wakes { Activity::Active } else { Activity::Quiescent }, "{case}");
        });
    }
}

#[test]
fn follower_woken_from_quiescence_refuses_votes_while_its_leader_sends_heartbeats() {
    run(async {
        let fixture = Fixture::quiescent_follower().await;
        for _ in 0..12 {
            fixture.peer(LEADER).append(LAST, &[], at(2, 6)).await;
            pause(600).await;
            let answer = fixture.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
            assert_eq!(answer, Some(Response::Voted { vote: LEADER, granted: false, last: Some(LAST) }));
        }
    });
}
