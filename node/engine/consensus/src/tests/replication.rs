//! Tests of the rules that decide when an entry is committed, and of the messages that carry entries.

use super::{fixture::Message, log::Fault, *};
use futures::future::join_all;
use stator_item::{PartitionId, ReplicaId};

#[test]
fn entry_of_an_earlier_term_is_committed_only_with_an_entry_of_the_leaders_term() {
    run(async {
        let fixture = Fixture::follower(Settings { append_bytes_max: 1, ..settings() }).await;
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await;
        fixture.on(&[2], ALL, Reaction::Accept);
        fixture.on(&[2], &[Kind::Entries], Reaction::AcceptUpTo(6));
        fixture.on(&[3], ALL, Reaction::Refuse);
        fixture.matched(2, 6).await;
        pause(500).await;
        assert_eq!(fixture.status().committed, Some(LAST), "a majority has entry 6, but a later leader may not");
        fixture.on(&[2], ALL, Reaction::Accept);
        wait_until("the commit", || fixture.status().committed == Some(at(3, 7))).await;
    });
}

#[test]
fn leader_does_not_count_its_own_entry_until_it_is_durable() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], &[Kind::Entries], Reaction::Refuse);
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        let proposal = fixture.group().propose(payload(2));
        fixture.matched(2, 2).await;
        assert_eq!(fixture.status().committed, Some(at(1, 1)));
        fixture.on(&[3], ALL, Reaction::Accept);
        assert_eq!(proposal.await, Ok(at(1, 2)));
    });
}

#[test]
fn follower_keeps_later_entries_after_a_delayed_append() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let peer = fixture.peer(LEADER);
        for end in [9, 7] {
            assert_eq!(peer.append(LAST, &entries(2, 6..=end), LAST).await, Some(Response::Appended));
        }
        assert_eq!(fixture.status().last, Some(9));
    });
}

#[test]
fn follower_does_not_commit_entries_that_its_new_leader_has_not_confirmed() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=9), LAST).await;
        assert_eq!(fixture.peer(leader(3, 3)).append(at(2, 6), &[], at(3, 8)).await, Some(Response::Appended));
        assert_eq!(fixture.status().committed, Some(at(2, 6)));
    });
}

#[test]
fn follower_does_not_acknowledge_a_repeated_append_before_the_first_is_durable() {
    for is_reopened in [false, true] {
        run(async {
            let mut fixture = Fixture::follower(Settings { stalled_after_ms: 60_000, ..settings() }).await;
            fixture.cluster.log(1).break_syncs(Fault::Hangs);
            let peer = fixture.peer(LEADER);
            assert_eq!(peer.append(LAST, &entries(2, 6..=6), LAST).await, None);
            if is_reopened {
                fixture.group().close().await;
                assert!(tokio::time::timeout(DEADLINE, fixture.cluster.opening(1)).await.is_err());
            }
            assert_eq!(peer.append(LAST, &entries(2, 6..=6), LAST).await, None);
            assert_eq!(peer.heartbeat(at(2, 6)).await, None);
        });
    }
}

#[test]
fn candidate_requests_no_votes_until_its_own_vote_is_durable() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        fixture.on(&[2, 3], ALL, Reaction::Accept);
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        assert!(!fixture.sends(&[Kind::Vote], 3 * ELECTION_MS).await);
        assert_eq!(fixture.leadership().term, 3, "the term must not grow while the disk hangs");
    });
}

#[test]
fn leader_that_steps_down_refuses_votes_while_its_cache_leases_may_be_valid() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], APPENDS, respond(Response::HigherVote(candidate(2, 3))));
        wait_until("the leader to step down", || !fixture.leadership().leads).await;
        for (wait_ms, is_granted) in [(0, false), (NO_VOTE_MS, true)] {
            pause(wait_ms).await;
            let response = fixture.peer(candidate(9, 3)).ask(vote_for(at(1, 1))).await;
            assert!(matches!(response, Some(Response::Voted { granted, .. }) if granted == is_granted), "{response:?}");
        }
    });
}

#[test]
fn leader_is_elected_again_if_the_target_of_its_transfer_never_campaigns() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.group().transfer(replica(2), ms(100)).await.expect_err("the transfer should time out");
        let redirect = ProposeError::NotLeader { leader: Some((replica(2), node(2))) };
        assert_eq!(fixture.group().propose(payload(2)).await, Err(redirect));
        fixture.cluster.leader([1]).await;
        assert_eq!(fixture.leadership(), led_by(2, 1));
    });
}

#[test]
fn last_voter_is_not_alone_until_the_removal_of_the_others_is_committed() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[2, 3], &[Kind::Entries], Reaction::Refuse);
        fixture.change(&[1], &[], ms(100)).await.expect_err("the change should time out");
        fixture.on(&[2, 3], ALL, Reaction::Refuse);
        pause(LEASE_MS).await;
        assert_eq!((fixture.group().members().changing, fixture.group().lease()), (true, None));
    });
}

#[test]
fn leader_finds_the_end_of_a_followers_log_with_few_probes() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        for _ in 0..4 {
            fixture.write(250).await;
        }
        fixture.matched(3, 1_001).await;
        fixture.lose_log(3);
        fixture.clear_recorded();
        wait_until("the log to be sent again", || fixture.end_of(3) == Some(1_001)).await;
        let sent = fixture.recorded(APPENDS).into_iter().filter(|request| request.node == 3).count();
        assert!(sent <= 15, "{sent} appends");
    });
}

#[test]
fn leader_sends_a_snapshot_to_a_follower_that_asks_for_one_although_the_log_is_complete() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], &[Kind::Entries], respond(Response::NeedsSnapshot));
        fixture.lose_log(3);
        fixture.write(1).await;
        fixture.on(&[3], ALL, Reaction::Accept);
        assert!(matches!(fixture.first(Kind::Chunk).await.message, Message::Snapshot(_)));
        fixture.matched(3, 2).await;
        assert_eq!(fixture.status().purged, None);
        assert_eq!(fixture.cluster.log(1).first(replica(1)), Some(0), "the state is not durable yet");
    });
}

/// Starts a group for each partition on three nodes, and returns their leaders, which are all on node 1.
async fn many_groups(partitions: impl IntoIterator<Item = u64>) -> (TestCluster, Vec<crate::Group>) {
    let (mut cluster, mut leaders) = (TestCluster::new(1, settings()), Vec::new());
    (1..=3).for_each(|number| drop(cluster.boot(number)));
    for group in partitions {
        let voters = [1, 2, 3].map(|number| (ReplicaId(10 * group + number), node(number)));
        for (id, node) in voters {
            cluster.open_replica(node.0, PartitionId(group), id).await;
        }
        let leader = cluster.groups(1).group(voters[0].0).expect("the replica should be open");
        leader.initialize(&voters, DEADLINE).await.expect("the group should initialize");
        leaders.push(leader);
    }
    pause(100).await;
    (cluster, leaders)
}

#[test]
fn entries_that_many_groups_propose_together_share_one_message_for_each_peer() {
    run(async {
        let (cluster, leaders) = many_groups(1..=20).await;
        let metrics = &cluster.groups(1).0.metrics;
        let sent = || (metrics.appends.get(), metrics.append_batches.get());
        let before = sent();
        let outcomes = join_all(leaders.iter().map(|leader| leader.propose(payload(1)))).await;
        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        assert_eq!(sent(), (before.0 + 40, before.1 + 2));
    });
}

#[test]
fn group_commits_although_another_group_in_the_same_message_has_no_followers() {
    run(async {
        let (cluster, leaders) = many_groups(1..=2).await;
        for number in [2, 3] {
            cluster.groups(number).group(ReplicaId(10 + number)).expect("the replica should be open").close().await;
        }
        let (_stuck, start) = (leaders[0].propose(payload(1)), Instant::now());
        leaders[1].propose(payload(1)).await.expect("the proposal should commit");
        assert!(start.elapsed() < ms(20), "{:?}", start.elapsed());
    });
}

#[test]
fn commit_notice_under_load_is_delayed_except_for_the_catalog() {
    for (partition, is_delayed) in [(PartitionId(7), true), (PartitionId::CATALOG, false)] {
        run(async {
            let (cluster, leaders) = many_groups([partition.0]).await;
            let mut last = None;
            for _ in 0..2 {
                last = Some(leaders[0].propose(payload(1)).await.expect("the proposal should commit"));
                pause(10).await;
            }
            let follower = cluster.groups(2).groups()[0].status().expect("the follower should be running");
            assert_eq!(follower.committed < last, is_delayed, "{partition}");
        });
    }
}

#[test]
fn led_partitions_omit_groups_that_were_transferred_or_closed() {
    run(async {
        let (cluster, leaders) = many_groups(1..=3).await;
        leaders[0].transfer(ReplicaId(12), DEADLINE).await.expect("the transfer should succeed");
        leaders[1].close().await;
        let led = [1, 2, 3].map(|number| cluster.groups(number).led_partitions());
        assert_eq!(led, [vec![PartitionId(3)], vec![PartitionId(1)], vec![]]);
    });
}
