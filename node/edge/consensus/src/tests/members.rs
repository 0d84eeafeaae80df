//! Changes of members, and transfers of leadership.

use super::{stage::Message, *};
use crate::CLOCK_RATIO;

/// The nodes of the voters and of the learners, and whether the voters are changing.
fn seen(stage: &Stage) -> (Vec<u64>, Vec<u64>, bool) {
    let members = stage.group().members();
    let [voters, learners] = [members.voters, members.learners].map(|list| list.values().map(|node| node.0).collect());
    (voters, learners, members.changing)
}

async fn transfer(stage: &Stage, to: u64) -> Result<(), ConsensusError> {
    stage.group().transfer(replica(to), ms(2_000)).await
}

#[test]
fn a_change_ends_with_exactly_the_members_that_were_asked_for() {
    run(async {
        let stage = Stage::leader(quiescing()).await;
        stage.becomes(Activity::Quiescent).await;
        for (voters, learners) in [
            (vec![1, 2, 3], vec![4, 5]),
            (vec![1, 2, 4], vec![3, 5]),
            (vec![1, 2, 4], vec![]),
            (vec![1, 3, 5], vec![]),
            (vec![1], vec![3]),
            (vec![1, 2, 3, 4, 5], vec![]),
        ] {
            stage.change(&voters, &learners, DEADLINE).await.expect("changed");
            pause(1).await;
            assert_eq!((seen(&stage), stage.activity()), ((voters.clone(), learners.clone(), false), Activity::Active));
            let last = stage.status().last;
            stage.change(&voters, &learners, DEADLINE).await.expect("nothing to do");
            assert_eq!(stage.status().last, last);
        }
        let other_term = stage.group().change_members(2, &members(1..=5), &[], DEADLINE).await;
        assert!(matches!(other_term, Err(ConsensusError::NotLeader { .. })), "{other_term:?}");
    });
}

#[test]
fn a_change_waits_for_each_new_voter_to_catch_up_and_for_nobody_else() {
    for lagging in [Act::Refuse, Act::UpTo(20)] {
        run(async {
            let stage = Stage::leader(Settings { append_bytes_max: 200, ..settings() }).await;
            stage.on(&[3], &[Kind::Entries], Act::Refuse);
            stage.on(&[5], APPENDS, lagging);
            stage.write(150).await;
            let early = stage.change(&[1, 2, 3, 4, 5], &[], ms(1_000)).await;
            assert!(matches!(early, Err(ConsensusError::TimedOut(_))), "{early:?}");
            assert_eq!(seen(&stage), (vec![1, 2, 3], vec![4, 5], false));
            stage.change(&[1, 2, 3, 4], &[5], DEADLINE).await.expect("an old voter and a learner may lag");
            let deposed = async {
                pause(100).await;
                stage.peer(LEADER).heartbeat(at(1, 1)).await
            };
            let (outcome, _) = tokio::join!(stage.change(&[1, 2, 3, 4, 5], &[], DEADLINE), deposed);
            assert!(matches!(outcome, Err(ConsensusError::NotLeader { .. })), "{outcome:?}");
        });
    }
}

#[test]
fn voters_change_only_if_most_of_the_future_ones_answer() {
    let cases: [(&[u64], &[u64], bool); 5] = [
        (&[1], &[2, 3], true),
        (&[1, 2], &[2], false),
        (&[1, 2], &[3], true),
        (&[1, 2, 3, 4], &[3, 4], false),
        (&[1, 2, 3, 4], &[4], true),
    ];
    for (voters, dead, is_made) in cases {
        run(async {
            let stage = Stage::leader(settings()).await;
            stage.on(dead, &[Kind::Inquire], Act::Refuse);
            assert_eq!(stage.change(voters, &[], DEADLINE).await.is_ok(), is_made, "{voters:?} {dead:?}");
            assert_eq!(seen(&stage).0, if is_made { voters } else { &[1, 2, 3] });
        });
    }
}

#[test]
fn a_change_that_was_given_up_halfway_is_finished_or_taken_back_by_the_next() {
    for voters in [vec![1, 2], vec![1, 2, 3]] {
        run(async {
            let stage = Stage::leader(quiescing()).await;
            stage.on(&[2, 3], &[Kind::Entries], Act::Late(200));
            stage.change(&[1, 2], &[], ms(100)).await.expect_err("given up");
            assert_eq!(seen(&stage), (vec![1, 2, 3], vec![], true));
            if voters.len() == 3 {
                assert!(!stage.sends(&[Kind::Quiesce], 2_000).await);
                assert_refused(&transfer(&stage, 3).await);
            }
            stage.change(&voters, &[], DEADLINE).await.expect("changed");
            assert_eq!(seen(&stage), (voters, vec![], false));
        });
    }
}

#[test]
fn a_change_does_not_go_on_in_a_later_term_of_the_same_leader() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[2], &[Kind::Inquire], Act::Late(1_000));
        let there_and_back = async {
            stage.first(Kind::Inquire).await;
            stage.peer(LEADER).append(at(1, 1), &entries(2, 2..=2), at(2, 2)).await;
            stage.peer(LEADER).ask(RequestBody::Transfer { target: replica(1).0, last: Some(at(2, 2)) }).await;
            stage.world.leader([1]).await
        };
        tokio::join!(stage.change(&[1, 2], &[], DEADLINE), there_and_back).0.expect_err("decided in term 1");
        assert_eq!((stage.leadership(), seen(&stage)), (led_by(3, 1), (vec![1, 2, 3], vec![], false)));
    });
}

#[test]
fn leadership_goes_only_to_a_voter_that_can_win_and_a_refusal_costs_no_lease() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.change(&[1, 2, 3], &[4], DEADLINE).await.expect("changed");
        stage.on(&[3], &[Kind::Entries], Act::Refuse);
        stage.write(150).await;
        for (to, act) in [(3, Act::Obey), (4, Act::Obey), (2, say(Response::TransferRefused)), (2, Act::Silent)] {
            stage.on(&[to], &[Kind::MayCampaign], act);
            assert_refused(&transfer(&stage, to).await);
        }
        transfer(&stage, 1).await.expect("it leads already");
        assert!(stage.group().lease().is_some() && stage.heard(&[Kind::Transfer]).is_empty());
        assert_sent_to(2, &transfer(&Stage::follower(settings()).await, 1).await);
    });
}

#[test]
fn a_transfer_gives_up_the_lease_and_then_waits_for_all_that_was_lent() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[3], &[Kind::MayCampaign], Act::Late(50));
        let watch = async {
            let (asked, last) = (stage.first(Kind::MayCampaign).await, Some(at(1, 1)));
            assert_eq!((asked.node, asked.message), (3, Message::Raft(RequestBody::MayCampaign { last })));
            stage.group().lend_lease(ms(200)).expect("lent at the last moment");
            let lent_at = Instant::now();
            pause(100).await;
            assert_eq!(stage.group().lease(), None);
            assert_refused(&transfer(&stage, 2).await);
            let told = stage.first(Kind::Transfer).await;
            assert_eq!(told.message, Message::Raft(RequestBody::Transfer { target: replica(3).0, last }));
            assert!(told.at >= lent_at + CLOCK_RATIO * ms(200));
        };
        let (outcome, ()) = tokio::join!(transfer(&stage, 3), watch);
        assert!(matches!(outcome, Err(ConsensusError::TimedOut(_))), "{outcome:?}");
    });
}

#[test]
fn a_transfer_ends_when_another_leads_and_the_lease_comes_back_in_a_later_term() {
    for winner in [2, 3] {
        run(async {
            let stage = Stage::leader(quiescing()).await;
            stage.becomes(Activity::Quiescent).await;
            let election = async {
                stage.first(Kind::Transfer).await;
                assert_eq!(stage.activity(), Activity::Active);
                let asker = stage.peer(leader(1, 1));
                assert_eq!(asker.ask(RequestBody::Inquire { last: at(1, 1) }).await, Some(Response::NotLeading));
                assert!(!stage.sends(&[Kind::Quiesce], 1_500).await);
                let vote = RequestBody::Vote { last: Some(at(1, 1)), for_transfer: true };
                stage.peer(candidate(2, winner)).ask(vote).await;
                stage.peer(leader(2, winner)).heartbeat(at(1, 1)).await;
            };
            match tokio::join!(transfer(&stage, 3), election).0 {
                outcome if winner == 3 => outcome.expect("handed over"),
                outcome => assert_sent_to(2, &outcome),
            }
            stage.world.leader([1]).await;
        });
    }
}

#[test]
fn no_transfer_begins_while_the_voters_change() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[2], &[Kind::Inquire, Kind::Entries], Act::Late(100));
        let transfers = async {
            for kind in [Kind::Inquire, Kind::Entries] {
                stage.first(kind).await;
                assert_refused(&transfer(&stage, 2).await);
            }
        };
        tokio::join!(stage.change(&[1, 2], &[], DEADLINE), transfers).0.expect("changed");
    });
}

#[test]
fn a_leader_that_is_to_leave_tries_each_of_those_who_stay() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[2], &[Kind::MayCampaign], Act::Refuse);
        assert_refused(&stage.change(&[2], &[1, 3], DEADLINE).await);
        let election = async {
            stage.first(Kind::Transfer).await;
            stage.peer(leader(2, 3)).heartbeat(at(1, 1)).await
        };
        assert_sent_to(3, &tokio::join!(stage.change(&[2, 3], &[], DEADLINE), election).0);
        assert_eq!(seen(&stage), (vec![1, 2, 3], vec![], false));
    });
}
