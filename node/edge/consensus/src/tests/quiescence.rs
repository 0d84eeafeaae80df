//! When a group becomes quiescent, and what wakes it.

use super::{stage::Message, *};

#[test]
fn a_leader_tells_all_members_to_quiesce_once_nobody_has_used_it_for_a_while() {
    run(async {
        let stage = Stage::leader(quiescing()).await;
        stage.change(&[1, 2, 3], &[4], DEADLINE).await.expect("changed");
        let group = stage.group();
        for step in 0..4 {
            pause(900).await;
            match step {
                0 => group.keep_active(),
                1 => _ = group.lend_lease(ms(10)),
                2 => stage.write(1).await,
                _ => _ = group.read_index(DEADLINE).await,
            }
        }
        pause(900).await;
        assert!(stage.heard(&[Kind::Quiesce]).is_empty());
        pause(500).await;
        let mut told: Vec<_> =
            stage.heard(&[Kind::Quiesce]).into_iter().map(|told| (told.node, told.message)).collect();
        told.sort_by_key(|(number, _)| *number);
        assert_eq!(told, [2, 3, 4].map(|number| (number, Message::Raft(RequestBody::Quiesce { last: at(1, 3) }))));
        group.keep_active();
        assert!(!stage.sends(ALL, 6_000).await);
        assert_eq!((stage.activity(), group.lease()), (Activity::Quiescent, None));
        group.read_index(DEADLINE).await.expect("it wakes");
        assert!(stage.heard(&[Kind::Inquire]).is_empty(), "it has not waited for answers while it slept");
        assert!(stage.sends(&[Kind::Heartbeat], 500).await);
    });
}

#[test]
fn a_group_with_anything_left_to_do_is_not_told_to_quiesce() {
    for left in ["work in the state", "a lagging voter", "a lagging learner", "a silent member", "a proposal"] {
        run(async {
            let stage = Stage::leader(quiescing()).await;
            stage.change(&[1, 2, 3], &[4], DEADLINE).await.expect("changed");
            stage.matched(4, 2).await;
            stage.world.state(1).set_work(left == "work in the state");
            match left {
                "a lagging voter" => stage.on(&[3], &[Kind::Entries], Act::Refuse),
                "a lagging learner" => stage.on(&[4], &[Kind::Entries], Act::Refuse),
                "a silent member" => stage.on(&[3], &[Kind::Heartbeat], Act::Silent),
                "a proposal" => stage.on(&[2, 3, 4], &[Kind::Entries], Act::Refuse),
                _ => {}
            }
            let _proposal = stage.group().propose(payload(3));
            assert!(!stage.sends(&[Kind::Quiesce], 2_000).await, "{left}");
            stage.world.state(1).set_work(false);
            stage.on(&[2, 3, 4], ALL, Act::Obey);
            stage.becomes(Activity::Quiescent).await;
        });
    }
}

#[test]
fn a_leader_stays_active_unless_all_agree_and_nothing_happens_meanwhile() {
    for obstacle in ["a no", "no answer", "a read", "new work"] {
        run(async {
            let stage = Stage::leader(quiescing()).await;
            stage.on(&[2, 3], &[Kind::Quiesce], Act::Late(100));
            match obstacle {
                "a no" => stage.on(&[3], &[Kind::Quiesce], say(Response::Active)),
                "no answer" => stage.on(&[3], &[Kind::Quiesce], Act::Refuse),
                _ => {}
            }
            stage.first(Kind::Quiesce).await;
            assert_eq!(stage.group().lease(), None, "it is given up first");
            assert_eq!(stage.group().propose(payload(2)).await, Err(ProposeError::NotLeader { leader: None }));
            stage.world.state(1).set_work(obstacle == "new work");
            if obstacle == "a read" {
                stage.group().read_index(DEADLINE).await.expect("it wakes");
            }
            pause(150).await;
            assert!(stage.sends(&[Kind::Heartbeat], 500).await, "{obstacle}");
            assert!(stage.activity() == Activity::Active && stage.group().lease().is_some(), "{obstacle}");
        });
    }
}

#[test]
fn a_quiescent_sole_voter_wakes_by_a_proposal() {
    run(async {
        let stage = Stage::leader(quiescing()).await;
        stage.change(&[1], &[2], DEADLINE).await.expect("changed");
        stage.becomes(Activity::Quiescent).await;
        pause(100).await;
        stage.write(1).await;
        assert_eq!(stage.activity(), Activity::Active);
    });
}

#[test]
fn a_follower_quiesces_only_for_its_leader_and_with_exactly_its_log_applied() {
    run(async {
        let stage = Stage::follower(quiescing()).await;
        let refuses = async |vote, last| {
            let answer = stage.peer(vote).ask(RequestBody::Quiesce { last }).await;
            assert_eq!((answer, stage.activity()), (Some(Response::Active), Activity::Active), "{vote:?} {last:?}");
        };
        for (vote, last) in
            [(leader(3, 2), LAST), (leader(1, 2), LAST), (LEADER, at(2, 4)), (LEADER, at(2, 6)), (LEADER, at(1, 5))]
        {
            refuses(vote, last).await;
        }
        stage.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await;
        refuses(LEADER, LAST).await;
        refuses(LEADER, at(2, 6)).await;
        stage.peer(LEADER).heartbeat(at(2, 6)).await;
        stage.peer(candidate(3, 3)).ask(RequestBody::Vote { last: Some(at(2, 6)), for_transfer: true }).await;
        refuses(candidate(3, 3), at(2, 6)).await;
    });
}

#[test]
fn any_append_wakes_a_follower_but_a_late_heartbeat_or_that_of_a_former_leader() {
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
            let stage = Stage::quiescent_follower().await;
            pause(after_ms).await;
            stage.peer(vote).append(LAST, &new, committed).await.expect("an answer");
            let case = format!("{after_ms} {vote:?} {new:?} {committed:?}");
            assert_eq!((stage.activity() == Activity::Active, stage.campaigns().await), (wakes, wakes), "{case}");
            pause(2_500).await;
            assert_eq!(stage.activity(), if wakes { Activity::Active } else { Activity::Dormant }, "{case}");
        });
    }
}

#[test]
fn a_follower_drops_its_core_when_that_was_not_used_for_long() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        let (awake, rival) = (stage.status(), stage.peer(candidate(3, 3)));
        for _ in 0..2 {
            pause(4_900).await;
            assert_eq!(stage.status(), awake);
            pause(500).await;
            assert_eq!(rival.ask(RequestBody::Inquire { last: LAST }).await, Some(Response::NotLeading));
            assert_eq!(stage.status(), crate::Status { activity: Activity::Dormant, ..awake.clone() });
            assert_eq!((stage.leadership(), stage.group().failed()), (led_by(2, 2), None));
            let answer = rival.ask(RequestBody::PreVote { last: Some(LAST) }).await;
            assert_eq!(answer, Some(Response::Voted { vote: LEADER, granted: true, last: Some(LAST) }));
        }
        assert!(stage.heard(ALL).is_empty());
    });
}

#[test]
fn a_follower_that_has_woken_keeps_its_core_and_with_it_its_promise() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        for _ in 0..12 {
            stage.peer(LEADER).append(LAST, &[], at(2, 6)).await;
            pause(600).await;
            let answer = stage.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
            assert_eq!(answer, Some(Response::Voted { vote: LEADER, granted: false, last: Some(LAST) }));
        }
    });
}

#[test]
fn a_follower_keeps_its_core_while_it_searches_and_once_it_leads() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        stage.on(&[2, 3], ALL, Act::Refuse);
        stage.world.groups(1).node_is_dead(node(2));
        for _ in 0..2 {
            pause(6_000).await;
            assert_eq!(stage.activity(), Activity::Quiescent);
            stage.on(&[2, 3], ALL, Act::Obey);
        }
        assert_eq!(stage.leadership(), led_by(3, 1));
    });
}

#[test]
fn a_follower_that_was_woken_while_it_dropped_its_core_starts_another() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        let replica = stage.group().0;
        let running = replica.running().expect("a core");
        replica.drop_core().await;
        assert!(running.look(|metrics| metrics.running_state.is_err()), "it has stopped");
        crate::quiescence::wake(&replica, &running);
        assert!(stage.campaigns().await);
    });
}

#[test]
fn a_dormant_follower_that_cannot_start_a_core_stops_the_node() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        stage.becomes(Activity::Dormant).await;
        stage.node().log.save_vote(replica(1), Bytes::from_static(b"?"), Box::new(drop));
        assert_eq!(stage.peer(LEADER).heartbeat(LAST).await, None);
        assert!(stage.group().failed().is_some());
    });
}
