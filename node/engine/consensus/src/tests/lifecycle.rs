//! Tests of a replica's lifecycle: bootstrap, restart, close, failure and recovery as the only member.

use super::*;
use crate::{CACHE_LEASE_DURATION, CLOCK_RATIO, Committed, Members, StateMachine};
use stator_environment::{DiskError, RaftLog};
use stator_item::PartitionId;

fn apply(fixture: &Fixture, term: u64, indexes: RangeInclusive<u64>) {
    let entry = |index| Committed { position: at(term, index), payload: None, membership: None };
    fixture.cluster.state(1).apply(indexes.map(entry).collect()).expect("the entries should be applied");
    fixture.cluster.state(1).flush();
}

#[test]
fn voter_with_the_lowest_id_bootstraps_the_group_while_the_others_wait() {
    for (voters, waits) in [([1, 2, 3], false), ([0, 1, 2], true)] {
        run(async {
            let (fixture, start) = (Fixture::new(settings()).await, Instant::now());
            assert_refused(&fixture.group().initialize(&members(2..=3), DEADLINE).await);
            fixture.group().initialize(&members(voters), DEADLINE).await.expect("the group should initialize");
            assert_eq!((fixture.leadership(), start.elapsed() > ms(500)), (led_by(1, 1), waits));
            fixture
                .group()
                .initialize(&members([1]), DEADLINE)
                .await
                .expect("initializing an existing group should be a no-op");
            assert_eq!(fixture.group().members().voters, members(voters).into_iter().collect());
        });
    }
}

#[test]
fn new_raft_group_elects_its_leader_without_a_timeout_if_the_other_voters_open_late() {
    run(async {
        let (fixture, start) = (Fixture::new(settings()).await, Instant::now());
        fixture.on(&[2, 3], ALL, Reaction::Refuse);
        let open_late = async {
            pause(50).await;
            fixture.on(&[2, 3], ALL, Reaction::Accept);
        };
        let (group, voters) = (fixture.group(), members(1..=3));
        let (initialized, ()) = tokio::join!(group.initialize(&voters, DEADLINE), open_late);
        initialized.expect("the group should initialize");
        assert_eq!(fixture.leadership(), led_by(1, 1));
        assert!(start.elapsed() < ms(100), "{:?}", start.elapsed());
    });
}

#[test]
fn new_raft_group_backs_off_while_its_pre_votes_are_refused() {
    run(async {
        let fixture = Fixture::new(settings()).await;
        fixture.on(&[2, 3], ALL, Reaction::Refuse);
        assert!(fixture.group().initialize(&members(1..=3), ms(500)).await.is_err());
        let rounds = fixture.recorded(&[Kind::PreVote]).len() / 2;
        assert!((5..=15).contains(&rounds), "{rounds}");
    });
}

#[test]
fn new_raft_group_elects_a_leader_even_if_its_first_election_fails() {
    for has_voted in [false, true] {
        run(async {
            let fixture = Fixture::new(settings()).await;
            if has_voted {
                fixture
                    .peer(candidate(1, 2))
                    .ask(vote_for(at(0, 0)))
                    .await
                    .expect("the vote request should be answered");
            }
            fixture.on(&[2, 3], ALL, Reaction::Refuse);
            let alone = fixture.group().initialize(&members(1..=3), ms(3_000)).await;
            assert!(matches!(alone, Err(ConsensusError::TimedOut(_))), "{alone:?}");
            fixture.on(&[2, 3], ALL, Reaction::Accept);
            fixture.cluster.leader([1]).await;
            assert_eq!(
                fixture.log().read(0, 1).expect("the log should be readable"),
                [members_entry(at(0, 0), &[1, 2, 3], &[])]
            );
        });
    }
}

#[test]
fn restarted_voter_neither_votes_nor_campaigns_until_earlier_leader_leases_have_expired() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.restart().await;
        let (last, rival) = (Some(LAST), fixture.peer(candidate(3, 3)));
        let requests = [
            RequestBody::Transfer { target: replica(3).0, last },
            RequestBody::PreVote { last },
            RequestBody::Vote { last, for_transfer: true },
            RequestBody::Vote { last, for_transfer: false },
            RequestBody::MayCampaign { last },
        ];
        assert_eq!(
            (fixture.activity(), fixture.group().cache_lease_remaining()),
            (Activity::Quiescent, Duration::ZERO)
        );
        pause(NO_VOTE_MAX_MS - 60).await;
        for is_over in [false, true] {
            assert!(is_over || fixture.recorded(&[Kind::PreVote, Kind::Vote]).is_empty());
            for request in &requests {
                assert_eq!(rival.ask(request.clone()).await.is_some(), is_over, "{request:?}");
            }
            pause(60).await;
        }
    });
}

#[test]
fn restarted_replica_delays_voting_unless_it_has_no_stored_state() {
    for has in ["nothing", "a vote", "an entry", "a state"] {
        run(async {
            let mut fixture = Fixture::new(settings()).await;
            match has {
                "a vote" => fixture.log().save_vote_durably(LEADER).await.expect("the vote should be saved"),
                "an entry" => {
                    fixture.log().append_durably(&entries(0, 0..=0)).await.expect("the entries should be written")
                }
                "a state" => apply(&fixture, 0, 0..=0),
                _ => {}
            }
            fixture.restart().await;
            assert_eq!(fixture.peer(candidate(3, 3)).ask(vote_for(LAST)).await.is_some(), has == "nothing", "{has}");
        });
    }
}

#[test]
fn restarted_follower_campaigns_when_its_leaders_heartbeats_stop() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.on(&[2, 3], ALL, Reaction::Refuse);
        fixture.restart().await;
        fixture.peer(LEADER).heartbeat(LAST).await;
        assert!(fixture.group().knows_leader() && fixture.campaigns().await);
    });
}

#[test]
fn restarted_single_voter_treats_earlier_cache_leases_as_unexpired() {
    run(async {
        let mut fixture = Fixture::leader(settings()).await;
        fixture.change(&[1], &[2], DEADLINE).await.expect("the membership change should succeed");
        fixture.restart().await;
        assert!(fixture.group().cache_lease_remaining() >= CLOCK_RATIO * CACHE_LEASE_DURATION);
        pause(500).await;
        assert_eq!(fixture.group().lease().map(|lease| (lease.term, lease.left)), Some((2, ms(LEASE_MS))));
    });
}

#[test]
fn restart_discards_the_raft_log_if_it_conflicts_with_the_applied_state() {
    // The log has entries of term 2 up to index 8.
    for (applied, purged, end) in [
        (at(2, 6), None, at(2, 8)),
        (at(2, 6), Some(at(2, 5)), at(2, 8)),
        (at(2, 6), Some(at(2, 6)), at(2, 8)),
        (at(3, 6), None, at(3, 6)),
        (at(3, 9), Some(at(2, 5)), at(3, 9)),
    ] {
        run(async {
            let mut fixture = Fixture::follower(settings()).await;
            fixture.peer(LEADER).append(LAST, &entries(2, 6..=8), LAST).await;
            apply(&fixture, applied.term, 6..=applied.index);
            purged.into_iter().for_each(|purged| fixture.log().purge_applied(purged));
            fixture.log().save_vote_durably(leader(3, 3)).await.expect("the vote should be saved");
            fixture.restart().await;
            assert_eq!(
                fixture.cluster.groups(1).log_end(replica(1)).expect("the log should be readable"),
                Some(end),
                "{applied:?} {purged:?}"
            );
            assert_eq!((fixture.status().applied, fixture.status().last), (Some(applied), Some(end.index)));
        });
    }
}

#[test]
fn open_fails_if_the_state_is_behind_the_purged_log_position() {
    for is_flushed in [false, true] {
        run(async {
            let mut fixture = Fixture::follower(settings()).await;
            if is_flushed {
                fixture.cluster.state(1).flush();
            }
            fixture.log().purge_applied(at(2, 6));
            fixture.log().save_vote_durably(LEADER).await.expect("the vote should be saved");
            fixture.cluster.crash(1);
            fixture.cluster.boot(1);
            assert!(matches!(fixture.cluster.opening(1).await, Err(ConsensusError::Disk(DiskError::Damaged(_)))));
            assert!(fixture.cluster.try_group(1).is_none());
        });
    }
}

#[test]
fn closed_replica_is_inactive_and_can_be_reopened_or_removed() {
    run(async {
        let mut fixture = Fixture::leader(settings()).await;
        let (old, groups) = (fixture.group(), fixture.cluster.groups(1));
        assert_refused(&fixture.cluster.opening(1).await.map(drop));
        assert_eq!(fixture.leadership(), led_by(1, 1));
        old.close().await;
        assert_eq!(
            (*old.leadership().borrow(), old.lease(), old.members()),
            (Leadership::default(), None, Members::default())
        );
        assert_eq!(old.propose(payload(1)).await, Err(ProposeError::Stopped));
        assert!(matches!(old.restart_alone().await, Err(ConsensusError::Stopped)));
        assert_eq!(fixture.peer(LEADER).heartbeat(at(1, 1)).await, None);
        assert!(!fixture.sends(ALL, 1_000).await && old.failed().is_none());

        fixture.cluster.open(1).await;
        fixture.cluster.open_replica(1, PartitionId(2), replica(7)).await;
        old.close().await;
        let open = || groups.groups().iter().map(|group| (group.partition().0, group.replica())).collect::<Vec<_>>();
        assert_eq!(open(), [(1, replica(1)), (2, replica(7))]);
        groups.close().await;
        assert_eq!(open(), []);
        groups.remove(replica(1)).await.expect("removed");
        fixture.cluster.crash(1);
        assert_eq!(fixture.cluster.log(1).replicas(), []);
    });
}

#[test]
fn apply_error_stops_the_replica_and_only_the_first_failure_is_reported() {
    run(async {
        let mut fixture = Fixture::leader(settings()).await;
        let other = fixture.cluster.open_replica(1, PartitionId(2), replica(7)).await;
        fixture.cluster.state(1).fail("apply");
        let outcome = fixture.group().propose(payload(2)).await;
        assert!(matches!(outcome, Err(ProposeError::Stopped | ProposeError::Lost)), "{outcome:?}");
        let failure = wait("a failure", || fixture.group().failed()).await;
        assert_eq!(
            (failure.replica, fixture.leadership(), fixture.group().lease()),
            (replica(1), Leadership::default(), None)
        );
        assert_eq!(fixture.group().propose(payload(3)).await, Err(ProposeError::Stopped));
        other.0.fail("later".to_owned());
        fixture.group().0.fail("later".to_owned());
        assert_eq!(fixture.cluster.groups(1).failure().borrow().as_ref(), Some(&failure));
        assert_eq!(fixture.group().failed(), Some(failure));
    });
}

#[test]
fn follower_fails_without_counting_entries_as_applied_if_its_log_did_not_store_them() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let group = fixture.group();
        fixture.cluster.log(1).lose_changes_after(0);
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=7), at(2, 7)).await;
        let failure = wait("a failure", || group.failed()).await;
        assert!(failure.reason.contains("committed entry 6 is missing"), "{failure:?}");
        assert_eq!(fixture.cluster.state(1).payloads(), payloads(1..=5));
    });
}

#[test]
fn follower_fails_instead_of_applying_an_entry_that_its_failed_log_did_not_replace() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let (group, new) = (fixture.group(), fixture.peer(leader(3, 3)));
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await;
        new.heartbeat(LAST).await;
        fixture.cluster.log(1).lose_changes_after(0);
        new.append(LAST, &entries(3, 6..=6), at(3, 6)).await;
        wait("a failure", || group.failed()).await;
        assert_eq!(fixture.cluster.state(1).payloads(), payloads(1..=5));
    });
}

#[test]
fn restarted_sole_voter_that_followed_another_leader_waits_for_its_lease_to_expire() {
    run(async {
        let mut fixture = Fixture::follower_among(settings(), &[1], &[2]).await;
        fixture.restart().await;
        pause(NO_VOTE_MAX_MS - 50).await;
        assert!(!fixture.leadership().leads);
        fixture.cluster.leader([1]).await;
    });
}

#[test]
fn replica_forced_to_restart_as_the_only_member_commits_every_entry_in_its_log() {
    run(async {
        let mut fixture = Fixture::follower(Settings { append_bytes_max: 1, ..settings() }).await;
        fixture.peer(leader(20_000, 3)).append(LAST, &entries(2, 6..=8), LAST).await;
        let group = fixture.group();
        assert_eq!(group.proposals_after(None).expect("the log should be readable"), payloads(1..=8));
        assert_eq!(group.proposals_after(Some(LAST)).expect("the log should be readable"), payloads(6..=8));
        group.restart_alone().await.expect("restarted");
        let alone = group.members();
        assert_eq!((alone.voters, alone.learners.len()), (members([1]).into_iter().collect(), 0));
        let position = alone.position.expect("the membership should have a log position");
        assert!(position.term > 21_000 && position.index == 9, "{position:?}");
        assert!(!fixture.campaigns().await, "the old Raft instance should have stopped campaigning");
        fixture.restart().await;
        fixture.cluster.leader([1]).await;
        assert!(fixture.leadership().term > position.term);
        assert_eq!(fixture.cluster.state(1).payloads(), payloads(1..=8));
    });
}

#[test]
fn restart_as_the_only_member_finishes_although_its_caller_gives_up() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        assert!(futures::FutureExt::now_or_never(fixture.group().restart_alone()).is_none());
        fixture.cluster.leader([1]).await;
    });
}
