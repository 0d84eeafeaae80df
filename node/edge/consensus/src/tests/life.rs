//! Founding, starting, closing, failing, and going on alone.

use super::*;
use crate::{CLOCK_RATIO, Committed, LENT_FOR, Members, StateMachine};
use stator_environment::{DiskError, RaftLog};
use stator_item::PartitionId;

fn apply(stage: &Stage, term: u64, indexes: RangeInclusive<u64>) {
    let entry = |index| Committed { position: at(term, index), payload: None, membership: None };
    stage.world.state(1).apply(indexes.map(entry).collect()).expect("applied");
    stage.world.state(1).flush();
}

#[test]
fn the_first_of_the_voters_founds_a_group_and_the_others_wait_for_it() {
    for (voters, waits) in [([1, 2, 3], false), ([0, 1, 2], true)] {
        run(async {
            let (stage, begun) = (Stage::new(settings()).await, Instant::now());
            assert_refused(&stage.group().initialize(&members(2..=3), DEADLINE).await);
            stage.group().initialize(&members(voters), DEADLINE).await.expect("initialized");
            assert_eq!((stage.leadership(), begun.elapsed() > ms(500)), (led_by(1, 1), waits));
            stage.group().initialize(&members([1]), DEADLINE).await.expect("left as it is");
            assert_eq!(stage.group().members().voters, members(voters).into_iter().collect());
        });
    }
}

#[test]
fn a_founder_campaigns_again_and_also_if_it_has_voted_for_one_that_fell_silent() {
    for has_voted in [false, true] {
        run(async {
            let stage = Stage::new(settings()).await;
            if has_voted {
                stage.peer(candidate(1, 2)).ask(vote_for(at(0, 0))).await.expect("a vote");
            }
            stage.on(&[2, 3], ALL, Act::Refuse);
            let alone = stage.group().initialize(&members(1..=3), ms(3_000)).await;
            assert!(matches!(alone, Err(ConsensusError::TimedOut(_))), "{alone:?}");
            stage.on(&[2, 3], ALL, Act::Obey);
            stage.world.leader([1]).await;
            assert_eq!(stage.log().read(0, 1).expect("a log"), [members_entry(at(0, 0), &[1, 2, 3], &[])]);
        });
    }
}

#[test]
fn a_founder_that_has_only_voted_writes_no_first_entry_if_a_leader_or_its_end_comes_first() {
    for is_closed in [false, true] {
        run(async {
            let stage = Stage::new(settings()).await;
            stage.peer(candidate(2, 2)).ask(vote_for(at(0, 0))).await.expect("a vote");
            let (group, voters) = (stage.group(), members(1..=3));
            // The lock holds the founder up when it has decided to write the entry.
            let turn = group.0.incoming.lock().await;
            let closing = async {
                if is_closed {
                    group.close().await;
                }
            };
            let leading = async {
                pause(1_000).await;
                stage.peer(LEADER).found(&[1, 2, 3], &[]).await;
                drop(turn);
            };
            let (outcome, (), ()) = tokio::join!(group.initialize(&voters, ms(2_000)), closing, leading);
            assert_eq!((group.status().is_err(), group.failed()), (is_closed, None), "{outcome:?}");
            assert_eq!(stage.log().last().expect("a log"), Some(LAST));
        });
    }
}

#[test]
fn after_a_restart_a_voter_takes_no_part_in_elections_for_the_no_vote_time() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        stage.restart().await;
        let (last, rival) = (Some(LAST), stage.peer(candidate(3, 3)));
        let questions = [
            RequestBody::Transfer { target: replica(3).0, last },
            RequestBody::PreVote { last },
            RequestBody::Vote { last, for_transfer: true },
            RequestBody::Vote { last, for_transfer: false },
            RequestBody::MayCampaign { last },
        ];
        assert_eq!((stage.activity(), stage.group().lent()), (Activity::Quiescent, Duration::ZERO));
        pause(NO_VOTE_MS - 60).await;
        for is_over in [false, true] {
            assert!(is_over || stage.heard(&[Kind::PreVote, Kind::Vote]).is_empty());
            for question in &questions {
                assert_eq!(rival.ask(question.clone()).await.is_some(), is_over, "{question:?}");
            }
            pause(60).await;
        }
    });
}

#[test]
fn only_a_replica_without_vote_entry_and_state_has_surely_promised_nothing() {
    for has in ["nothing", "a vote", "an entry", "a state"] {
        run(async {
            let mut stage = Stage::new(settings()).await;
            match has {
                "a vote" => stage.log().save_vote_record(LEADER).await.expect("saved"),
                "an entry" => stage.log().append_durably(entries(0, 0..=0)).await.expect("written"),
                "a state" => apply(&stage, 0, 0..=0),
                _ => {}
            }
            stage.restart().await;
            assert_eq!(stage.peer(candidate(3, 3)).ask(vote_for(LAST)).await.is_some(), has == "nothing", "{has}");
        });
    }
}

#[test]
fn a_restarted_follower_that_heard_its_leader_campaigns_when_that_falls_silent() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        stage.on(&[2, 3], ALL, Act::Refuse);
        stage.restart().await;
        stage.peer(LEADER).heartbeat(LAST).await;
        assert!(stage.group().knows_leader() && stage.campaigns().await);
    });
}

#[test]
fn a_sole_voter_that_restarts_counts_on_having_lent_its_lease() {
    run(async {
        let mut stage = Stage::leader(settings()).await;
        stage.change(&[1], &[2], DEADLINE).await.expect("changed");
        stage.restart().await;
        assert!(stage.group().lent() >= CLOCK_RATIO * LENT_FOR);
        pause(500).await;
        assert_eq!(stage.group().lease().map(|lease| (lease.term, lease.left)), Some((2, ms(LEASE_MS))));
    });
}

#[test]
fn a_start_keeps_the_entries_that_fit_the_state_and_no_others() {
    // The log has entries of term 2 up to index 8.
    for (applied, purged, end) in [
        (at(2, 6), None, at(2, 8)),
        (at(2, 6), Some(at(2, 5)), at(2, 8)),
        (at(2, 6), Some(at(2, 6)), at(2, 8)),
        (at(3, 6), None, at(3, 6)),
        (at(3, 9), Some(at(2, 5)), at(3, 9)),
    ] {
        run(async {
            let mut stage = Stage::follower(settings()).await;
            stage.peer(LEADER).append(LAST, &entries(2, 6..=8), LAST).await;
            apply(&stage, applied.term, 6..=applied.index);
            purged.into_iter().for_each(|purged| stage.log().purge_applied(purged));
            stage.log().save_vote_record(leader(3, 3)).await.expect("saved");
            stage.restart().await;
            assert_eq!(stage.world.groups(1).log_end(replica(1)).expect("a log"), Some(end), "{applied:?} {purged:?}");
            assert_eq!((stage.status().applied, stage.status().last), (Some(applied), Some(end.index)));
        });
    }
}

#[test]
fn a_state_that_ends_before_its_log_begins_is_not_opened() {
    for is_flushed in [false, true] {
        run(async {
            let mut stage = Stage::follower(settings()).await;
            if is_flushed {
                stage.world.state(1).flush();
            }
            stage.log().purge_applied(at(2, 6));
            stage.log().save_vote_record(LEADER).await.expect("saved");
            stage.world.crash(1);
            stage.world.boot(1);
            assert!(matches!(stage.world.opening(1).await, Err(ConsensusError::Disk(DiskError::Damaged(_)))));
            assert!(stage.world.try_group(1).is_none());
        });
    }
}

#[test]
fn a_closed_replica_does_nothing_and_can_be_opened_again_or_removed() {
    run(async {
        let mut stage = Stage::leader(settings()).await;
        let (old, groups) = (stage.group(), stage.world.groups(1));
        assert_refused(&stage.world.opening(1).await.map(drop));
        assert_eq!(stage.leadership(), led_by(1, 1));
        old.close().await;
        assert_eq!(
            (*old.leadership().borrow(), old.lease(), old.members()),
            (Leadership::default(), None, Members::default())
        );
        assert_eq!(old.propose(payload(1)).await, Err(ProposeError::Stopped));
        assert!(matches!(old.restart_alone().await, Err(ConsensusError::Stopped)));
        assert_eq!(stage.peer(LEADER).heartbeat(at(1, 1)).await, None);
        assert!(!stage.sends(ALL, 1_000).await && old.failed().is_none());

        stage.world.open(1).await;
        stage.world.open_replica(1, PartitionId(2), replica(7)).await;
        old.close().await;
        let open = || groups.groups().iter().map(|group| (group.partition().0, group.replica())).collect::<Vec<_>>();
        assert_eq!(open(), [(1, replica(1)), (2, replica(7))]);
        groups.close().await;
        assert_eq!(open(), []);
        groups.remove(replica(1)).await.expect("removed");
        stage.world.crash(1);
        assert_eq!(stage.world.log(1).replicas(), []);
    });
}

#[test]
fn a_state_that_cannot_be_written_stops_its_replica_and_the_first_failure_is_told() {
    run(async {
        let mut stage = Stage::leader(settings()).await;
        let other = stage.world.open_replica(1, PartitionId(2), replica(7)).await;
        stage.world.state(1).fail("apply");
        let outcome = stage.group().propose(payload(2)).await;
        assert!(matches!(outcome, Err(ProposeError::Stopped | ProposeError::Lost)), "{outcome:?}");
        let failure = wait("a failure", || stage.group().failed()).await;
        assert_eq!(
            (failure.replica, stage.leadership(), stage.group().lease()),
            (replica(1), Leadership::default(), None)
        );
        assert_eq!(stage.group().propose(payload(3)).await, Err(ProposeError::Stopped));
        other.0.fail("later".to_owned());
        stage.group().0.fail("later".to_owned());
        assert_eq!(stage.world.groups(1).failure().borrow().as_ref(), Some(&failure));
        assert_eq!(stage.group().failed(), Some(failure));
    });
}

#[test]
fn a_replica_that_goes_on_alone_commits_all_its_log_in_a_term_that_nobody_has_used() {
    run(async {
        let mut stage = Stage::follower(Settings { append_bytes_max: 1, ..settings() }).await;
        stage.peer(leader(20_000, 3)).append(LAST, &entries(2, 6..=8), LAST).await;
        let group = stage.group();
        assert_eq!(group.proposals_after(None).expect("a log"), payloads(1..=8));
        assert_eq!(group.proposals_after(Some(LAST)).expect("a log"), payloads(6..=8));
        group.restart_alone().await.expect("restarted");
        let alone = group.members();
        assert_eq!((alone.voters, alone.learners.len()), (members([1]).into_iter().collect(), 0));
        let position = alone.position.expect("an entry");
        assert!(position.term > 21_000 && position.index == 9, "{position:?}");
        assert!(!stage.campaigns().await, "the former core has stopped");
        stage.restart().await;
        stage.world.leader([1]).await;
        assert!(stage.leadership().term > position.term);
        assert_eq!(stage.world.state(1).payloads(), payloads(1..=8));
    });
}
