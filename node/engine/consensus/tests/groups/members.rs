//! Tests of membership changes in whole groups.

use crate::harness::{DEADLINE, TestCluster, members, node, payload, replica, settings, simulate};
use stator_consensus::{ConsensusError, Group, Member};
use stator_environment::RaftLog;
use std::time::Duration;

/// Changes the group's membership in the replica's current term.
async fn change(group: &Group, voters: &[Member], learners: &[Member]) -> Result<(), ConsensusError> {
    let term = group.leadership().borrow().term;
    group.change_members(term, voters, learners, DEADLINE).await
}

#[test]
fn group_grows_from_one_to_three_voters_under_write_load() {
    simulate(1, async {
        let (mut cluster, _) = TestCluster::cluster(1, settings(), 1).await;
        for number in 2..=3 {
            cluster.boot(number);
            cluster.open(number).await;
        }
        let group = cluster.group(1);
        let writer = tokio::spawn(async move {
            for number in 0..500 {
                group.propose(payload(number)).await.expect("no write should fail during the membership change");
            }
        });
        change(&cluster.group(1), &members(1..=3), &[]).await.expect("the membership change should succeed");
        writer.await.expect("the writer task should not panic");
        cluster.applied(1..=3, 500).await;
        let now = cluster.group(1).members();
        assert_eq!(now.voters, members(1..=3).into_iter().collect());
        assert!(now.learners.is_empty() && !now.changing);
        cluster.crash(1);
        let next = cluster.leader([2, 3]).await;
        cluster.group(next).propose(payload(500)).await.expect("the two remaining voters should commit the entry");
    });
}

#[test]
fn membership_change_replaces_a_voter_and_adds_a_non_voting_learner() {
    simulate(2, async {
        let (mut cluster, leader) = TestCluster::cluster(2, settings(), 3).await;
        for number in 4..=5 {
            cluster.boot(number);
            cluster.open(number).await;
        }
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let gone = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
        let voters: Vec<u64> = (1..=4).filter(|number| *number != gone).collect();
        let change = |group: stator_consensus::Group| {
            let voters = members(voters.clone());
            async move { change(&group, &voters, &members([5])).await }
        };
        change(cluster.group(leader)).await.expect("the membership change should succeed");
        change(cluster.group(leader)).await.expect("repeating a membership change should be a no-op");
        let now = cluster.group(leader).members();
        assert_eq!(now.voters, members(voters.clone()).into_iter().collect());
        assert_eq!(now.learners, members([5]).into_iter().collect());
        cluster.applied(voters.into_iter().chain([5]), 1).await;
    });
}

#[test]
fn membership_change_for_an_earlier_term_is_rejected() {
    simulate(3, async {
        let (cluster, leader) = TestCluster::cluster(3, settings(), 3).await;
        let (group, former) = (cluster.group(leader), cluster.leadership(leader).term - 1);
        let late = group.change_members(former, &members([leader]), &[], DEADLINE).await;
        assert!(matches!(late, Err(ConsensusError::NotLeader { .. })), "{late:?}");
        assert_eq!(group.members().voters.len(), 3);
    });
}

#[test]
fn leader_transfers_leadership_when_asked_to_remove_itself() {
    simulate(3, async {
        let (cluster, leader) = TestCluster::cluster(3, settings(), 3).await;
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        let follower = change(&cluster.group(others[0]), &members(1..=3), &[]).await;
        assert!(matches!(follower, Err(ConsensusError::NotLeader { leader: Some(_) })), "{follower:?}");

        let staying = members(others.clone());
        let itself = change(&cluster.group(leader), &staying, &[]).await;
        let Err(ConsensusError::NotLeader { leader: Some((_, next)) }) = itself else { panic!("{itself:?}") };
        assert!(others.iter().any(|number| node(*number) == next), "one of the remaining voters should be the leader");
        // Retry, because the old leader may disrupt the group once more before it learns that it is no longer a voter.
        let mut changed = None;
        for _ in 0..50 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Some(leader) = others.iter().find(|number| cluster.leadership(**number).leads) else { continue };
            if change(&cluster.group(*leader), &staying, &[]).await.is_ok() {
                changed = Some(*leader);
                break;
            }
        }
        let next = changed.expect("a new leader should complete the membership change");
        assert_eq!(cluster.group(next).members().voters, staying.into_iter().collect());
    });
}

#[test]
fn bootstrap_succeeds_regardless_of_when_the_first_candidate_crashes() {
    let mut had_only_voted = false;
    for after_ms in 0..30 {
        simulate(after_ms, async {
            let mut cluster = TestCluster::new(after_ms, settings());
            for number in 1..=3 {
                cluster.boot(number);
                cluster.open(number).await;
            }
            let (first, voters) = (cluster.group(1), members(1..=3));
            _ = tokio::time::timeout(Duration::from_millis(after_ms), first.initialize(&voters, DEADLINE)).await;
            cluster.isolate(1);
            cluster.crash(1);
            tokio::time::sleep(Duration::from_millis(50)).await;
            let logs = [2, 3].map(|number| cluster.log(number).state(replica(number)));
            had_only_voted |= logs.iter().all(|log| log.vote.is_some() && log.last.is_none());
            let others = [cluster.group(2), cluster.group(3)];
            futures::future::join_all(others.iter().map(|group| group.initialize(&voters, DEADLINE))).await;
            cluster.leader(2..=3).await;
        });
    }
    assert!(had_only_voted, "no run crashed the candidate between the votes and its first entry");
}
