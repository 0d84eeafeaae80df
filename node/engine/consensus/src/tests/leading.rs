//! Tests of a leader's lease, proposals and detection of a lost majority.

use super::{log::Fault, *};
use crate::{CLOCK_RATIO, Lease, Status};

#[test]
fn leader_lease_counts_from_when_a_message_was_sent_not_when_it_was_acknowledged() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[2], APPENDS, Reaction::AcceptAfter(150));
        fixture.on(&[3], ALL, Reaction::Ignore);
        pause(1_000).await;
        fixture.clear_recorded();
        let arrived = fixture.first(Kind::Heartbeat).await.at;
        pause(20).await;
        fixture.on(&[2], ALL, Reaction::Ignore);
        tokio::time::sleep_until(arrived + ms(200)).await;
        let Lease { term, left } = fixture.group().lease().expect("the leader should hold a lease");
        assert!(term == 1 && (ms(LEASE_MS - 220)..=ms(LEASE_MS - 200)).contains(&left), "{left:?}");
        assert_eq!(fixture.group().grant_cache_lease(left), Some(Lease { term, left }));
        tokio::time::sleep(left - ms(1)).await;
        assert_eq!(fixture.group().lease(), Some(Lease { term, left: ms(1) }));
        for _ in 0..2 {
            pause(1).await;
            assert_eq!(fixture.group().lease(), None);
        }
    });
}

#[test]
fn new_leader_serves_no_reads_until_it_applies_an_entry_of_its_term() {
    run(async {
        let mut fixture = Fixture::leader(settings()).await;
        fixture.cluster.state(1).flush();
        fixture.on(&[2, 3], &[Kind::Entries], Reaction::Refuse);
        fixture.restart().await;
        wait_until("an election", || fixture.leadership().leads).await;
        assert_eq!(fixture.leadership(), led_by(2, 1), "a restarted leader must not resume its previous term");
        assert!(fixture.group().read_index(ms(1_000)).await.is_err());
        assert_eq!((fixture.group().lease(), fixture.group().has_caught_up()), (None, false));
        fixture.on(&[2], ALL, Reaction::Accept);
        assert_eq!(fixture.group().read_index(DEADLINE).await.expect("a quorum should confirm the leader"), at(2, 2));
        pause(1).await;
        assert!(fixture.group().lease().is_some_and(|lease| lease.term == 2) && fixture.group().has_caught_up());
    });
}

#[test]
fn leader_tracks_its_longest_granted_cache_lease_with_a_margin_for_clock_drift() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        let group = fixture.group();
        assert_eq!(group.cache_lease_remaining(), Duration::ZERO);
        group.grant_cache_lease(ms(200)).expect("the cache lease should be granted");
        pause(50).await;
        group.grant_cache_lease(ms(10)).expect("the cache lease should be granted");
        assert!(group.cache_lease_remaining() >= CLOCK_RATIO * ms(200) - ms(50), "{:?}", group.cache_lease_remaining());
        pause(400).await;
        assert_eq!(group.cache_lease_remaining(), Duration::ZERO);
    });
}

#[test]
fn read_index_contacts_a_quorum_even_with_a_valid_lease() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        pause(20).await;
        fixture.on(&[2, 3], ALL, Reaction::Refuse);
        let alone = fixture.group().read_index(DEADLINE).await;
        assert!(matches!(alone, Err(ConsensusError::TimedOut(_))), "{alone:?}");
        fixture.peer(leader(2, 3)).heartbeat(at(1, 1)).await;
        assert_redirected_to(3, &fixture.group().read_index(DEADLINE).await);
    });
}

#[test]
fn leader_steps_down_on_seeing_a_higher_term() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], APPENDS, respond(Response::HigherVote(leader(7, 2))));
        pause(500).await;
        let Leadership { term, leads, .. } = fixture.leadership();
        assert_eq!((term, leads, fixture.group().lease()), (7, false, None));
    });
}

/// The error must not be `NotLeader`, which would tell the caller that retrying the proposal is safe.
#[test]
fn proposal_with_unknown_outcome_returns_a_lost_or_stopped_error_instead_of_not_leader() {
    for outcome in [ProposeError::Lost, ProposeError::Stopped] {
        run(async {
            let fixture = Fixture::leader(settings()).await;
            fixture.on(&[2, 3], &[Kind::Entries], Reaction::Ignore);
            let proposal = fixture.group().propose(payload(9));
            fixture.first(Kind::Entries).await;
            match outcome {
                ProposeError::Lost => _ = fixture.peer(LEADER).append(at(1, 1), &entries(2, 2..=2), at(2, 2)).await,
                _ => fixture.group().close().await,
            }
            assert_eq!(proposal.await, Err(outcome));
        });
    }
}

#[test]
fn rejected_appends_do_not_commit_the_entry_or_crash_the_leader() {
    for answer in [Response::Conflict { hint: None }, Response::NeedsSnapshot, Response::Active] {
        run(async {
            let fixture = Fixture::new(settings()).await;
            fixture.on(&[2, 3], APPENDS, respond(answer));
            fixture.group().initialize(&members(1..=3), DEADLINE).await.expect("the group should initialize");
            pause(500).await;
            assert_eq!((fixture.status().applied, fixture.group().failed()), (None, None));
            fixture.on(&[2, 3], ALL, Reaction::Accept);
            fixture.cluster.leader([1]).await;
        });
    }
}

#[test]
fn leader_replicates_to_a_follower_that_is_slow_or_lost_its_log() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], &[Kind::Entries], Reaction::AcceptAfter(800));
        fixture.write(3).await;
        fixture.matched(3, 4).await;
        fixture.lose_log(3);
        wait_until("the log to be sent again", || fixture.end_of(3) == Some(4)).await;
    });
}

#[test]
fn leader_rejects_proposals_above_the_unsynced_bytes_limit() {
    run(async {
        let fixture = Fixture::leader(Settings { entry_bytes_max: 100, unsynced_bytes_max: 150, ..settings() }).await;
        let group = fixture.group();
        let propose = || group.propose(Bytes::from(vec![0; 100]));
        for index in 2..5 {
            assert_eq!(propose().await, Ok(at(1, index)));
        }
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        for outcome in [Ok(at(1, 5)), Ok(at(1, 6)), Err(ProposeError::Overloaded)] {
            assert_eq!(propose().await, outcome);
        }
    });
}

#[test]
fn leader_status_reports_last_committed_applied_and_durable_log_positions() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], &[Kind::Entries], Reaction::Refuse);
        fixture.write(1).await;
        fixture.cluster.state(1).flush();
        fixture.write(1).await;
        fixture.on(&[2], &[Kind::Entries], Reaction::Refuse);
        let _waits = fixture.group().propose(payload(4));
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
        assert_eq!(fixture.status(), expected);
    });
}

#[test]
fn leader_without_majority_sends_only_probes_until_a_majority_responds() {
    // Node 5 is a learner, so its responses do not count towards a majority. Even an error response from a voter does
    // count.
    for (voters, too_few, enough) in
        [(&[1, 2, 3][..], &[5][..], Reaction::Accept), (&[1, 2, 3, 4], &[3, 5], Reaction::Refuse)]
    {
        run(async {
            let fixture = Fixture::leader(settings()).await;
            fixture.change(voters, &[5], DEADLINE).await.expect("the membership change should succeed");
            assert!(
                !fixture.sends(&[Kind::Inquire], 1_000).await,
                "the leader must not probe while all members respond"
            );
            for _ in 0..2 {
                fixture.on(&[2, 3, 4], ALL, Reaction::Ignore);
                fixture.on(too_few, ALL, Reaction::Accept);
                pause(2_000).await;
                assert!(!fixture.sends(APPENDS, 1_000).await, "{voters:?}");
                fixture.on(&[2], &[Kind::Inquire], enough.clone());
                assert!(fixture.sends(APPENDS, 1_000).await, "{voters:?}");
            }
        });
    }
}
