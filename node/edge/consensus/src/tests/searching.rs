//! The search for a leader, and the answers to it.

use super::{stage::Message, *};

#[test]
fn a_replica_campaigns_only_if_most_voters_answer_and_none_of_them_leads() {
    let [no, active] = [Response::NotLeading, Response::Active].map(say);
    let cases: [(&[u64], [&Act; 3], bool); 7] = [
        (&[1, 2, 3], [&no, &no, &active], true),
        (&[1, 2, 3], [&Act::Refuse, &no, &Act::Refuse], true),
        (&[1, 2, 3], [&Act::Refuse, &Act::Refuse, &no], false),
        (&[1, 2, 3], [&no, &active, &no], false),
        (&[1, 2, 3], [&say(Response::Quiescent), &active, &no], false),
        (&[1, 2, 3, 4], [&no, &Act::Refuse, &Act::Refuse], false),
        (&[1, 2, 3, 4], [&no, &Act::Refuse, &no], true),
    ];
    for (voters, answers, campaigns) in cases {
        run(async {
            // Node 4 is a learner where it is no voter.
            let mut stage = Stage::follower_among(settings(), voters, &[4]).await;
            (2..).zip(answers).for_each(|(number, act)| stage.on(&[number], &[Kind::Inquire], act.clone()));
            stage.restart().await;
            assert_eq!((stage.campaigns().await, stage.group().knows_leader()), (campaigns, false), "{answers:?}");
            assert_eq!(stage.heard(&[Kind::Inquire])[0].message, Message::Raft(RequestBody::Inquire { last: LAST }));
            assert_eq!((stage.saved_vote(), stage.status().applied), (Some(LEADER), None));
            stage.on(&[2, 3, 4], ALL, Act::Obey);
            stage.world.leader([1]).await;
            assert!(stage.group().knows_leader() && stage.activity() == Activity::Active);
        });
    }
}

#[test]
fn a_replica_whose_leader_is_quiescent_applies_its_log_and_quiesces_too() {
    run(async {
        let mut stage = Stage::follower(quiescing()).await;
        stage.on(&[2], &[Kind::Inquire], say(Response::Quiescent));
        stage.restart().await;
        until("the leader", || stage.group().knows_leader()).await;
        assert_eq!((stage.world.state(1).payloads(), stage.group().has_caught_up()), (payloads(1..=5), true));
        assert!(!stage.sends(ALL, 5_500).await);
        assert_eq!(stage.activity(), Activity::Dormant);
        // More often than searches may run at once.
        for _ in 0..40 {
            stage.world.groups(1).node_is_dead(node(2));
            assert!(!stage.group().knows_leader());
            pause(150).await;
            assert_eq!((stage.group().knows_leader(), stage.activity()), (true, Activity::Dormant));
        }
    });
}

#[test]
fn a_quiescent_follower_forgets_its_leader_when_its_node_dies_or_another_stands() {
    run(async {
        let (active, stage) = (Stage::follower(quiescing()).await, Stage::quiescent_follower().await);
        active.world.groups(1).node_is_dead(node(2));
        stage.world.groups(1).node_is_dead(node(3));
        active.group().seek();
        assert!(active.group().knows_leader() && stage.group().knows_leader());
        assert!(!active.sends(ALL, NO_VOTE_MS).await);
        stage.peer(candidate(3, 3)).ask(vote_for(LAST)).await;
        assert!(!stage.group().knows_leader() && stage.campaigns().await);
    });
}

#[test]
fn a_quiescent_follower_that_is_wanted_asks_whether_its_leader_is_still_there() {
    for (act, is_there) in [
        (say(Response::Quiescent), true),
        (say(Response::Active), true),
        (say(Response::NotLeading), false),
        (Act::Refuse, false),
    ] {
        run(async {
            let stage = Stage::quiescent_follower().await;
            for (act, is_there) in [(say(Response::Quiescent), true), (act, is_there)] {
                stage.on(&[2], &[Kind::Inquire], act);
                stage.forget();
                for _ in 0..3 {
                    assert_sent_to(2, &stage.group().read_index(DEADLINE).await);
                    pause(20).await;
                }
                let asked: Vec<u64> = stage.heard(&[Kind::Inquire]).iter().map(|heard| heard.node).collect();
                assert_eq!((stage.group().knows_leader(), asked.len()), (is_there, if is_there { 1 } else { 3 }));
                assert_eq!(asked[0], 2);
                pause(300).await;
            }
        });
    }
}

#[test]
fn a_replica_that_is_wanted_searches_at_once_and_only_once_at_a_time() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        stage.on(&[2, 3], &[Kind::Inquire], Act::Refuse);
        stage.restart().await;
        stage.first(Kind::Inquire).await;
        pause(20).await;
        stage.group().seek();
        stage.group().seek();
        stage.forget();
        pause(20).await;
        assert_eq!(stage.heard(&[Kind::Inquire]).len(), 2);
    });
}

#[test]
fn a_quiescent_leader_wakes_for_a_short_time_if_the_asker_lacks_anything() {
    run(async {
        let stage = Stage::leader(Settings { quiesce_after_ms: Some(5_000), ..settings() }).await;
        let inquire = async |vote, last| (stage.peer(vote).ask(RequestBody::Inquire { last }).await, stage.activity());
        let (own, active) = (leader(1, 1), (Some(Response::Active), Activity::Active));
        assert_eq!(inquire(own, at(1, 1)).await, active);
        stage.becomes(Activity::Quiescent).await;
        for (vote, last) in [(own, at(0, 0)), (own, at(1, 2)), (candidate(2, 3), at(1, 1))] {
            pause(100).await;
            assert_eq!(inquire(own, at(1, 1)).await, (Some(Response::Quiescent), Activity::Quiescent));
            assert_eq!(inquire(vote, last).await, active);
            assert!(!stage.sends(&[Kind::Quiesce], 1_500).await && stage.sends(&[Kind::Quiesce], 2_000).await);
        }
        let follower = Stage::quiescent_follower().await;
        assert_eq!(follower.peer(LEADER).ask(RequestBody::Inquire { last: LAST }).await, Some(Response::NotLeading));
    });
}

#[test]
fn a_quiescent_leader_that_refuses_a_vote_leads_on() {
    run(async {
        let stage = Stage::leader(quiescing()).await;
        stage.becomes(Activity::Quiescent).await;
        pause(100).await;
        stage.peer(candidate(2, 3)).ask(vote_for(at(0, 0))).await;
        assert!(!stage.sends(ALL, 1_000).await);
        assert_eq!((stage.group().knows_leader(), stage.leadership()), (true, led_by(1, 1)));
    });
}
