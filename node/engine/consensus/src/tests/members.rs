//! Tests of membership changes and leadership transfers.

use super::{fixture::Message, *};
use crate::CLOCK_RATIO;

/// Returns the node numbers of the voters and of the learners, and whether a voter change is in progress.
fn current_members(fixture: &Fixture) -> (Vec<u64>, Vec<u64>, bool) {
    let members = fixture.group().members();
    let [voters, learners] = [members.voters, members.learners].map(|list| list.values().map(|node| node.0).collect());
    (voters, learners, members.changing)
}

async fn transfer(fixture: &Fixture, to: u64) -> Result<(), ConsensusError> {
    fixture.group().transfer(replica(to), ms(2_000)).await
}

#[test]
fn membership_change_results_in_exactly_the_requested_members() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        fixture.becomes(Activity::Quiescent).await;
        for (voters, learners) in [
            (vec![1, 2, 3], vec![4, 5]),
            (vec![1, 2, 4], vec![3, 5]),
            (vec![1, 2, 4], vec![]),
            (vec![1, 3, 5], vec![]),
            (vec![1], vec![3]),
            (vec![1, 2, 3, 4, 5], vec![]),
        ] {
            fixture.change(&voters, &learners, DEADLINE).await.expect("the membership change should succeed");
            pause(1).await;
            assert_eq!(
                (current_members(&fixture), fixture.activity()),
                ((voters.clone(), learners.clone(), false), Activity::Active)
            );
            let last = fixture.status().last;
            fixture
                .change(&voters, &learners, DEADLINE)
                .await
                .expect("repeating a membership change should be a no-op");
            assert_eq!(fixture.status().last, last);
        }
        let other_term = fixture.group().change_members(2, &members(1..=5), &[], DEADLINE).await;
        assert!(matches!(other_term, Err(ConsensusError::NotLeader { .. })), "{other_term:?}");
    });
}

#[test]
fn membership_change_waits_only_for_new_voters_to_catch_up() {
    for lagging in [Reaction::Refuse, Reaction::AcceptUpTo(20)] {
        run(async {
            let fixture = Fixture::leader(Settings { append_bytes_max: 200, ..settings() }).await;
            fixture.on(&[3], &[Kind::Entries], Reaction::Refuse);
            fixture.on(&[5], APPENDS, lagging);
            fixture.write(150).await;
            let early = fixture.change(&[1, 2, 3, 4, 5], &[], ms(1_000)).await;
            assert!(matches!(early, Err(ConsensusError::TimedOut(_))), "{early:?}");
            assert_eq!(current_members(&fixture), (vec![1, 2, 3], vec![4, 5], false));
            fixture
                .change(&[1, 2, 3, 4], &[5], DEADLINE)
                .await
                .expect("a lagging existing voter or learner should not block the change");
            let deposed = async {
                pause(100).await;
                fixture.peer(LEADER).heartbeat(at(1, 1)).await
            };
            let (outcome, _) = tokio::join!(fixture.change(&[1, 2, 3, 4, 5], &[], DEADLINE), deposed);
            assert!(matches!(outcome, Err(ConsensusError::NotLeader { .. })), "{outcome:?}");
        });
    }
}

#[test]
fn voter_change_requires_a_reachable_majority_of_the_new_voters() {
    let cases: [(&[u64], &[u64], bool); 5] = [
        (&[1], &[2, 3], true),
        (&[1, 2], &[2], false),
        (&[1, 2], &[3], true),
        (&[1, 2, 3, 4], &[3, 4], false),
        (&[1, 2, 3, 4], &[4], true),
    ];
    for (voters, dead, succeeds) in cases {
        run(async {
            let fixture = Fixture::leader(settings()).await;
            fixture.on(dead, &[Kind::Inquire], Reaction::Refuse);
            assert_eq!(fixture.change(voters, &[], DEADLINE).await.is_ok(), succeeds, "{voters:?} {dead:?}");
            assert_eq!(current_members(&fixture).0, if succeeds { voters } else { &[1, 2, 3] });
        });
    }
}

#[test]
fn new_membership_change_completes_or_reverts_one_that_timed_out_in_joint_consensus() {
    for voters in [vec![1], vec![1, 2, 3]] {
        run(async {
            let fixture = Fixture::leader(quiescing()).await;
            fixture.on(&[2, 3], &[Kind::Entries], Reaction::AcceptAfter(200));
            fixture.change(&[1], &[], ms(100)).await.expect_err("the change should time out");
            assert_eq!(current_members(&fixture), (vec![1, 2, 3], vec![], true));
            if voters.len() == 3 {
                assert!(!fixture.sends(&[Kind::Quiesce], 2_000).await);
                assert_refused(&transfer(&fixture, 3).await);
            }
            fixture.change(&voters, &[], DEADLINE).await.expect("the membership change should succeed");
            assert_eq!(current_members(&fixture), (voters, vec![], false));
        });
    }
}

#[test]
fn membership_change_fails_if_the_leader_is_reelected_in_a_later_term() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[2], &[Kind::Inquire], Reaction::AcceptAfter(1_000));
        let reelection = async {
            fixture.first(Kind::Inquire).await;
            fixture.peer(LEADER).append(at(1, 1), &entries(2, 2..=2), at(2, 2)).await;
            fixture.peer(LEADER).ask(RequestBody::Transfer { target: replica(1).0, last: Some(at(2, 2)) }).await;
            fixture.cluster.leader([1]).await
        };
        tokio::join!(fixture.change(&[1, 2], &[], DEADLINE), reelection)
            .0
            .expect_err("a change requested in term 1 must fail in a later term");
        assert_eq!((fixture.leadership(), current_members(&fixture)), (led_by(3, 1), (vec![1, 2, 3], vec![], false)));
    });
}

#[test]
fn leader_refuses_to_transfer_to_a_member_that_cannot_be_elected_and_keeps_its_lease() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.change(&[1, 2, 3], &[4], DEADLINE).await.expect("the membership change should succeed");
        fixture.on(&[3], &[Kind::Entries], Reaction::Refuse);
        fixture.write(150).await;
        for (to, act) in [
            (3, Reaction::Accept),
            (4, Reaction::Accept),
            (2, respond(Response::TransferRefused)),
            (2, Reaction::Ignore),
        ] {
            fixture.on(&[to], &[Kind::MayCampaign], act);
            assert_refused(&transfer(&fixture, to).await);
        }
        transfer(&fixture, 1).await.expect("a transfer to the current leader should be a no-op");
        assert!(fixture.group().lease().is_some() && fixture.recorded(&[Kind::Transfer]).is_empty());
        assert_redirected_to(2, &transfer(&Fixture::follower(settings()).await, 1).await);
    });
}

#[test]
fn leadership_transfer_is_sent_only_after_the_leader_has_no_valid_leases() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], &[Kind::MayCampaign], Reaction::AcceptAfter(50));
        let watch = async {
            let (request, last) = (fixture.first(Kind::MayCampaign).await, Some(at(1, 1)));
            assert_eq!((request.node, request.message), (3, Message::Raft(RequestBody::MayCampaign { last })));
            fixture
                .group()
                .grant_cache_lease(ms(200))
                .expect("a cache lease should be granted until the transfer starts");
            let granted_at = Instant::now();
            pause(100).await;
            assert_eq!(fixture.group().lease(), None);
            assert_refused(&transfer(&fixture, 2).await);
            let transfer_request = fixture.first(Kind::Transfer).await;
            assert_eq!(transfer_request.message, Message::Raft(RequestBody::Transfer { target: replica(3).0, last }));
            assert!(transfer_request.at >= granted_at + CLOCK_RATIO * ms(200));
        };
        let group = fixture.group();
        let (outcome, ()) = tokio::join!(group.transfer(replica(3), ms(1_000)), watch);
        assert!(matches!(outcome, Err(ConsensusError::TimedOut(_))), "{outcome:?}");
    });
}

#[test]
fn leadership_transfer_that_is_cancelled_while_cache_leases_expire_leaves_no_leader_without_a_lease() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.group().grant_cache_lease(ms(200)).expect("the cache lease should be granted");
        fixture.group().transfer(replica(2), ms(100)).await.expect_err("the transfer should time out");
        assert!(fixture.group().lease().is_none() && fixture.recorded(&[Kind::Transfer]).is_empty());
        fixture.cluster.leader([1]).await;
    });
}

#[test]
fn leadership_transfer_ends_as_soon_as_any_member_is_elected() {
    for winner in [2, 3] {
        run(async {
            let fixture = Fixture::leader(quiescing()).await;
            fixture.becomes(Activity::Quiescent).await;
            fixture.on(&[2, 3], &[Kind::PreVote], Reaction::Refuse);
            let election = async {
                fixture.first(Kind::Transfer).await;
                assert_eq!(fixture.activity(), Activity::Active);
                let requester = fixture.peer(leader(1, 1));
                assert_eq!(requester.ask(RequestBody::Inquire { last: at(1, 1) }).await, Some(Response::NotLeading));
                assert!(!fixture.sends(&[Kind::Quiesce], 1_500).await);
                let vote = RequestBody::Vote { last: Some(at(1, 1)), for_transfer: true };
                fixture.peer(candidate(2, winner)).ask(vote).await;
                fixture.peer(leader(2, winner)).heartbeat(at(1, 1)).await;
                fixture.on(&[2, 3], &[Kind::PreVote], Reaction::Accept);
            };
            match tokio::join!(transfer(&fixture, 3), election).0 {
                outcome if winner == 3 => outcome.expect("the leadership transfer should succeed"),
                outcome => assert_redirected_to(2, &outcome),
            }
            fixture.cluster.leader([1]).await;
        });
    }
}

#[test]
fn leadership_transfer_is_refused_during_a_voter_change() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[2], &[Kind::Inquire, Kind::Entries], Reaction::AcceptAfter(100));
        let transfers = async {
            for kind in [Kind::Inquire, Kind::Entries] {
                fixture.first(kind).await;
                assert_refused(&transfer(&fixture, 2).await);
            }
        };
        tokio::join!(fixture.change(&[1, 2], &[], DEADLINE), transfers)
            .0
            .expect("the membership change should succeed");
    });
}

#[test]
fn leader_being_removed_tries_a_leadership_transfer_to_each_remaining_voter() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[2], &[Kind::MayCampaign], Reaction::Refuse);
        assert_refused(&fixture.change(&[2], &[1, 3], DEADLINE).await);
        let election = async {
            fixture.first(Kind::Transfer).await;
            fixture.peer(leader(2, 3)).heartbeat(at(1, 1)).await
        };
        assert_redirected_to(3, &tokio::join!(fixture.change(&[2, 3], &[], DEADLINE), election).0);
        assert_eq!(current_members(&fixture), (vec![1, 2, 3], vec![], false));
    });
}
