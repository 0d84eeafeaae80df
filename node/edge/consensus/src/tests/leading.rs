//! A leader: its lease, its proposals, and how it finds out that it is alone.

use super::{log::Fault, *};
use crate::{CLOCK_RATIO, Lease, Status};

#[test]
fn a_lease_counts_from_when_the_acknowledged_message_was_sent() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[2], APPENDS, Act::Late(150));
        stage.on(&[3], ALL, Act::Silent);
        pause(1_000).await;
        stage.forget();
        let arrived = stage.first(Kind::Heartbeat).await.at;
        pause(20).await;
        stage.on(&[2], ALL, Act::Silent);
        tokio::time::sleep_until(arrived + ms(200)).await;
        let Lease { term, left } = stage.group().lease().expect("a lease");
        assert!(term == 1 && (ms(LEASE_MS - 220)..=ms(LEASE_MS - 200)).contains(&left), "{left:?}");
        assert_eq!(stage.group().lend_lease(left), Some(Lease { term, left }));
        tokio::time::sleep(left - ms(1)).await;
        assert_eq!(stage.group().lease(), Some(Lease { term, left: ms(1) }));
        for _ in 0..2 {
            pause(1).await;
            assert_eq!(stage.group().lease(), None);
        }
    });
}

#[test]
fn a_new_leader_answers_no_read_before_it_has_applied_an_entry_of_its_term() {
    run(async {
        let mut stage = Stage::leader(settings()).await;
        stage.world.state(1).flush();
        stage.on(&[2, 3], &[Kind::Entries], Act::Refuse);
        stage.restart().await;
        until("an election", || stage.leadership().leads).await;
        assert_eq!(stage.leadership(), led_by(2, 1), "it does not go on in its former term");
        assert!(stage.group().read_index(ms(1_000)).await.is_err());
        assert_eq!((stage.group().lease(), stage.group().has_caught_up()), (None, false));
        stage.on(&[2], ALL, Act::Obey);
        assert_eq!(stage.group().read_index(DEADLINE).await.expect("a quorum"), at(2, 2));
        pause(1).await;
        assert!(stage.group().lease().is_some_and(|lease| lease.term == 2) && stage.group().has_caught_up());
    });
}

#[test]
fn the_longest_loan_counts_and_by_the_slowest_clock() {
    run(async {
        let stage = Stage::leader(settings()).await;
        let group = stage.group();
        assert_eq!(group.lent(), Duration::ZERO);
        group.lend_lease(ms(200)).expect("lent");
        pause(50).await;
        group.lend_lease(ms(10)).expect("lent");
        assert!(group.lent() >= CLOCK_RATIO * ms(200) - ms(50), "{:?}", group.lent());
        pause(400).await;
        assert_eq!(group.lent(), Duration::ZERO);
    });
}

#[test]
fn read_index_asks_a_quorum_although_there_is_a_lease() {
    run(async {
        let stage = Stage::leader(settings()).await;
        pause(20).await;
        stage.on(&[2, 3], ALL, Act::Refuse);
        let alone = stage.group().read_index(DEADLINE).await;
        assert!(matches!(alone, Err(ConsensusError::TimedOut(_))), "{alone:?}");
        stage.peer(leader(2, 3)).heartbeat(at(1, 1)).await;
        assert_sent_to(3, &stage.group().read_index(DEADLINE).await);
    });
}

#[test]
fn a_leader_that_hears_of_a_later_term_steps_down() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[3], APPENDS, say(Response::HigherVote(leader(7, 2))));
        pause(500).await;
        let Leadership { term, leads, .. } = stage.leadership();
        assert_eq!((term, leads, stage.group().lease()), (7, false, None));
    });
}

/// `NotLeader` would tell the caller that it may propose the same again.
#[test]
fn a_proposal_that_may_yet_be_committed_is_lost_or_stopped() {
    for outcome in [ProposeError::Lost, ProposeError::Stopped] {
        run(async {
            let stage = Stage::leader(settings()).await;
            stage.on(&[2, 3], &[Kind::Entries], Act::Silent);
            let proposal = stage.group().propose(payload(9));
            stage.first(Kind::Entries).await;
            match outcome {
                ProposeError::Lost => _ = stage.peer(LEADER).append(at(1, 1), &entries(2, 2..=2), at(2, 2)).await,
                _ => stage.group().close().await,
            }
            assert_eq!(proposal.await, Err(outcome));
        });
    }
}

#[test]
fn only_an_acknowledgement_commits_and_no_answer_kills_a_leader() {
    for answer in [Response::Conflict, Response::NeedsSnapshot, Response::Active] {
        run(async {
            let stage = Stage::new(settings()).await;
            stage.on(&[2, 3], APPENDS, say(answer));
            stage.group().initialize(&members(1..=3), DEADLINE).await.expect("initialized");
            pause(500).await;
            assert_eq!((stage.status().applied, stage.group().failed()), (None, None));
            stage.on(&[2, 3], ALL, Act::Obey);
            stage.world.leader([1]).await;
        });
    }
}

#[test]
fn a_follower_that_is_slow_or_has_lost_its_log_gets_its_entries() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[3], &[Kind::Entries], Act::Late(800));
        stage.write(3).await;
        stage.matched(3, 4).await;
        stage.lose_log(3);
        until("the log to be sent again", || stage.end_of(3) == Some(4)).await;
    });
}

#[test]
fn a_leader_takes_no_more_than_may_wait_for_its_disk() {
    run(async {
        let stage = Stage::leader(Settings { entry_bytes_max: 100, unsynced_bytes_max: 150, ..settings() }).await;
        let group = stage.group();
        let propose = || group.propose(Bytes::from(vec![0; 100]));
        for index in 2..5 {
            assert_eq!(propose().await, Ok(at(1, index)));
        }
        stage.world.log(1).break_syncs(Fault::Hangs);
        for outcome in [Ok(at(1, 5)), Ok(at(1, 6)), Err(ProposeError::Overloaded)] {
            assert_eq!(propose().await, outcome);
        }
    });
}

#[test]
fn the_status_tells_each_position() {
    run(async {
        let stage = Stage::leader(settings()).await;
        stage.on(&[3], &[Kind::Entries], Act::Refuse);
        stage.write(1).await;
        stage.world.state(1).flush();
        stage.write(1).await;
        stage.on(&[2], &[Kind::Entries], Act::Refuse);
        let _waits = stage.group().propose(payload(4));
        pause(20).await;
        let expected = Status {
            leadership: led_by(1, 1),
            activity: Activity::Active,
            last: Some(4),
            committed: Some(at(1, 3)),
            applied: Some(at(1, 3)),
            durable: Some(at(1, 2)),
            purged: None,
            followers: [(replica(2), Some(at(1, 3))), (replica(3), Some(at(1, 1)))].into(),
        };
        assert_eq!(stage.status(), expected);
    });
}

#[test]
fn a_leader_that_no_majority_answers_only_probes_until_one_does() {
    // Node 5 is a learner. A refusal is an answer, too.
    for (voters, too_few, enough) in [(&[1, 2, 3][..], &[5][..], Act::Obey), (&[1, 2, 3, 4], &[3, 5], Act::Refuse)] {
        run(async {
            let stage = Stage::leader(settings()).await;
            stage.change(voters, &[5], DEADLINE).await.expect("changed");
            assert!(!stage.sends(&[Kind::Inquire], 1_000).await, "all answer");
            for _ in 0..2 {
                stage.on(&[2, 3, 4], ALL, Act::Silent);
                stage.on(too_few, ALL, Act::Obey);
                pause(2_000).await;
                assert!(!stage.sends(APPENDS, 1_000).await, "{voters:?}");
                stage.on(&[2], &[Kind::Inquire], enough.clone());
                assert!(stage.sends(APPENDS, 1_000).await, "{voters:?}");
            }
        });
    }
}
