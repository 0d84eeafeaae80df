//! Tests in whole Raft groups of quiescence.

use crate::harness::{DEADLINE, TestCluster, node, payload, replica, settings, simulate, wait};
use stator_consensus::{Activity, ConsensusError, ProposeError, Settings};
use std::time::Duration;

fn quiescing() -> Settings {
    Settings { quiesce_after_ms: Some(2_000), ..settings() }
}

async fn all_quiescent(cluster: &TestCluster, numbers: impl IntoIterator<Item = u64> + Clone) {
    wait("all replicas to quiesce", || {
        numbers.clone().into_iter().all(|number| cluster.group(number).activity() == Activity::Quiescent).then_some(())
    })
    .await;
}

#[test]
fn quiescent_group_sends_no_messages_and_wakes_on_a_leader_read() {
    simulate(1, async {
        let (cluster, leader) = TestCluster::cluster(1, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let term = cluster.leadership(leader).term;
        all_quiescent(&cluster, 1..=3).await;
        assert!(cluster.group(leader).lease().is_none(), "a quiescent group has no lease");
        assert_eq!(cluster.group(leader).propose(payload(9)).await, Err(ProposeError::NotLeader { leader: None }));
        tokio::time::sleep(Duration::from_secs(2)).await;
        let before = cluster.messages();
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(cluster.messages(), before);

        cluster.group(leader).read_index(DEADLINE).await.expect("read_index should wake the group");
        cluster.group(leader).propose(payload(2)).await.expect("the woken group should commit immediately");
        assert!(cluster.group(leader).lease().is_some());
        cluster.applied(1..=3, 2).await;
        assert!((1..=3).all(|number| cluster.group(number).activity() == Activity::Active));
        tokio::time::sleep(Duration::from_millis(1_900)).await;
        assert_eq!(cluster.leadership(leader).term, term, "waking the group must not cause an election");
        all_quiescent(&cluster, 1..=3).await;
    });
}

#[test]
fn group_with_traffic_or_an_unreachable_follower_stays_active() {
    simulate(2, async {
        let (cluster, leader) = TestCluster::cluster(2, quiescing(), 3).await;
        for number in 0..20 {
            cluster.group(leader).propose(payload(number)).await.expect("the proposal should commit");
            tokio::time::sleep(Duration::from_millis(500)).await;
            assert_eq!(cluster.group(leader).activity(), Activity::Active);
        }
        let away = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
        cluster.isolate(away);
        for _ in 0..50 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            assert!(cluster.group(leader).lease().is_some());
        }
        cluster.heal();
        all_quiescent(&cluster, 1..=3).await;
    });
}

#[test]
fn a_dead_leader_of_a_quiescent_group_is_replaced() {
    simulate(3, async {
        let (mut cluster, leader) = TestCluster::cluster(3, quiescing(), 3).await;
        all_quiescent(&cluster, 1..=3).await;
        cluster.crash(leader);
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(
            others.iter().all(|number| !cluster.leadership(*number).leads),
            "quiescent followers should not notice the leader's death on their own"
        );
        others.iter().for_each(|number| cluster.groups(*number).node_is_dead(node(leader)));
        let next = cluster.leader(others).await;
        cluster.group(next).propose(payload(1)).await.expect("the proposal should commit");
    });
}

/// The leader's node still responds, so it does not count as dead, but it no longer hosts the leader replica.
#[test]
fn follower_that_searches_for_a_lost_leader_starts_an_election_in_a_quiescent_group() {
    simulate(11, async {
        let (mut cluster, leader) = TestCluster::cluster(11, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let followers = quiescent_followers(&cluster, leader).await;
        cluster.crash(leader);
        cluster.boot(leader);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(
            followers.iter().all(|number| !cluster.leadership(*number).leads),
            "quiescent followers should not notice the missing leader on their own"
        );
        cluster.group(followers[0]).search_for_leader();
        let next = cluster.leader(followers).await;
        cluster.group(next).propose(payload(2)).await.expect("the proposal should commit");
    });
}

#[test]
fn unreachable_quiescent_leader_is_replaced_when_a_follower_gets_a_read() {
    simulate(13, async {
        let (mut cluster, leader) = TestCluster::cluster(13, quiescing(), 3).await;
        let followers = quiescent_followers(&cluster, leader).await;
        cluster.crash(leader);
        let refused = cluster.group(followers[1]).read_index(DEADLINE).await;
        assert!(matches!(refused, Err(ConsensusError::NotLeader { .. })), "{refused:?}");
        cluster.leader(followers).await;
    });
}

#[test]
fn leader_check_by_a_follower_does_not_wake_a_quiescent_leader() {
    simulate(12, async {
        let (cluster, leader) = TestCluster::cluster(12, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let followers = quiescent_followers(&cluster, leader).await;
        let before = cluster.messages();
        for _ in 0..1_000 {
            followers.iter().for_each(|number| cluster.group(*number).search_for_leader());
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(cluster.messages() - before, 2 * 2, "each follower should send one request and get one response");
        assert_eq!(quiescent_followers(&cluster, leader).await, followers);
        assert!(followers.iter().all(|number| cluster.group(*number).knows_leader()));
    });
}

#[test]
fn quiescent_sole_voter_keeps_its_lease_and_accepts_proposals() {
    simulate(4, async {
        let (cluster, _) = TestCluster::cluster(4, quiescing(), 1).await;
        all_quiescent(&cluster, [1]).await;
        assert!(cluster.group(1).lease().is_some());
        cluster.group(1).propose(payload(1)).await.expect("the proposal should commit");
    });
}

/// Waits until the group has been quiescent for longer than an election timeout, and returns its followers.
async fn quiescent_followers(cluster: &TestCluster, leader: u64) -> Vec<u64> {
    all_quiescent(cluster, 1..=3).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    (1..=3).filter(|number| *number != leader).collect()
}

#[test]
fn append_wakes_a_quiescent_follower() {
    simulate(5, async {
        let (cluster, leader) = TestCluster::cluster(5, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let before = cluster.leadership(leader);
        let followers = quiescent_followers(&cluster, leader).await;
        for number in &followers {
            let status = cluster.group(*number).status().expect("a quiescent replica should report its status");
            assert_eq!((status.leadership.leader, status.applied.map(|at| at.index)), (before.leader, status.last));
            assert!(cluster.group(*number).knows_leader());
            let refused = cluster.group(*number).propose(payload(9)).await;
            assert_eq!(refused, Err(ProposeError::NotLeader { leader: before.leader }));
            assert_eq!(
                cluster.group(*number).activity(),
                Activity::Quiescent,
                "rejecting a proposal must not wake the replica"
            );
        }
        cluster.group(leader).read_index(DEADLINE).await.expect("read_index should wake the group");
        cluster.group(leader).propose(payload(2)).await.expect("the woken group should commit immediately");
        cluster.applied(1..=3, 2).await;
        assert!(followers.iter().all(|number| cluster.group(*number).activity() == Activity::Active));
        assert_eq!(cluster.leadership(leader), before, "waking the group must not cause an election");
        quiescent_followers(&cluster, leader).await;
    });
}

#[test]
fn leadership_transfer_to_a_quiescent_follower_succeeds() {
    simulate(11, async {
        let (cluster, leader) = TestCluster::cluster(11, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let to = quiescent_followers(&cluster, leader).await[0];
        cluster.group(leader).transfer(replica(to), DEADLINE).await.expect("the leadership transfer should succeed");
    });
}

#[test]
fn quiescent_followers_elect_a_new_leader_when_theirs_dies() {
    simulate(6, async {
        let (mut cluster, leader) = TestCluster::cluster(6, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let followers = quiescent_followers(&cluster, leader).await;
        cluster.crash(leader);
        // Only one follower is notified that the node is dead. Its vote request wakes the other follower.
        cluster.groups(followers[0]).node_is_dead(node(leader));
        let start = tokio::time::Instant::now();
        let next = cluster.leader(followers.clone()).await;
        assert_eq!(next, followers[0]);
        assert!(start.elapsed() < Duration::from_secs(1), "took {:?}", start.elapsed());
        cluster.group(next).propose(payload(2)).await.expect("the proposal should commit");
        cluster.applied(followers, 2).await;
    });
}

#[test]
fn false_report_of_a_dead_leader_node_causes_no_election() {
    simulate(7, async {
        let (cluster, leader) = TestCluster::cluster(7, quiescing(), 3).await;
        let before = cluster.leadership(leader);
        let followers = quiescent_followers(&cluster, leader).await;
        followers.iter().for_each(|number| cluster.groups(*number).node_is_dead(node(leader)));
        assert!(followers.iter().all(|number| !cluster.group(*number).knows_leader()));
        wait("the followers to find their leader", || {
            followers.iter().all(|number| cluster.group(*number).knows_leader()).then_some(())
        })
        .await;
        assert_eq!(quiescent_followers(&cluster, leader).await, followers);
        assert_eq!(cluster.leadership(leader), before);
    });
}

#[test]
fn follower_restart_does_not_wake_a_quiescent_group() {
    for is_flushed in [true, false] {
        simulate(8, async move {
            let (mut cluster, leader) = TestCluster::cluster(8, quiescing(), 3).await;
            cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
            let before = cluster.leadership(leader);
            let followers = quiescent_followers(&cluster, leader).await;
            if is_flushed {
                cluster.state(followers[0]).flush();
            }
            cluster.crash(followers[0]);
            cluster.boot(followers[0]);
            cluster.open(followers[0]).await;
            assert!(!cluster.group(followers[0]).knows_leader());
            wait("the follower to find its leader", || cluster.group(followers[0]).knows_leader().then_some(())).await;
            // The follower's log was complete, so it reapplies the unflushed entries without waking the other replicas.
            assert_eq!(cluster.state(followers[0]).payloads(), [payload(1)]);
            assert_eq!(cluster.group(leader).activity(), Activity::Quiescent);
            assert_eq!(cluster.group(followers[1]).activity(), Activity::Quiescent);
            quiescent_followers(&cluster, leader).await;
            assert_eq!(cluster.leadership(leader), before);
        });
    }
}

#[test]
fn restarted_follower_with_missing_entries_catches_up_in_a_quiescent_group() {
    simulate(9, async {
        let (mut cluster, leader) = TestCluster::cluster(9, quiescing(), 3).await;
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let followers = quiescent_followers(&cluster, leader).await;
        let kept = cluster.log(followers[0]).copy();
        cluster.group(leader).read_index(DEADLINE).await.expect("read_index should wake the group");
        cluster.group(leader).propose(payload(2)).await.expect("the proposal should commit");
        cluster.applied(1..=3, 2).await;
        quiescent_followers(&cluster, leader).await;
        // Roll the follower's log back, as if it had been offline and never received the entry.
        cluster.crash(followers[0]);
        cluster.log(followers[0]).set_back(&kept);
        cluster.boot(followers[0]);
        cluster.open(followers[0]).await;
        cluster.applied(1..=3, 2).await;
        quiescent_followers(&cluster, leader).await;
    });
}

mod many {
    //! Tests with many Raft groups on three nodes.

    use super::*;
    use stator_item::{NodeId, PartitionId, ReplicaId};

    const GROUPS: u64 = 240;

    fn id(group: u64, number: u64) -> ReplicaId {
        ReplicaId(10_000 + group * 10 + number)
    }

    fn active(cluster: &TestCluster) -> usize {
        let all = (1..=3).flat_map(|number| cluster.groups(number).groups());
        all.filter(|group| group.activity() == Activity::Active).count()
    }

    async fn open_all(cluster: &mut TestCluster, number: u64) {
        for group in 0..GROUPS {
            cluster.open_replica(number, PartitionId(group), id(group, number)).await;
        }
    }

    async fn quiescent(cluster: &TestCluster) {
        wait("all replicas to know their leader and quiesce", || {
            let mut all = (1..=3).flat_map(|number| cluster.groups(number).groups());
            all.all(|group| group.knows_leader() && group.activity() != Activity::Active).then_some(())
        })
        .await;
    }

    fn leader(cluster: &TestCluster, group: u64) -> Option<stator_consensus::Group> {
        let mut all = (1..=3).filter_map(|number| cluster.groups(number).group(id(group, number)));
        all.find(|one| one.leadership().borrow().leads)
    }

    #[test]
    fn full_restart_wakes_groups_gradually_but_a_requested_group_immediately() {
        simulate(10, async {
            let mut cluster = TestCluster::new(10, Settings { active_for_searches_max: 20, ..quiescing() });
            for number in 1..=3 {
                cluster.boot(number);
                open_all(&mut cluster, number).await;
            }
            for group in 0..GROUPS {
                let voters: Vec<_> = (1..=3).map(|number| (id(group, number), NodeId(number))).collect();
                let first =
                    cluster.groups(1 + group % 3).group(id(group, 1 + group % 3)).expect("the replica should be open");
                first.initialize(&voters, DEADLINE).await.expect("the group should initialize");
            }
            quiescent(&cluster).await;
            (1..=3).for_each(|number| cluster.crash(number));
            for number in 1..=3 {
                cluster.boot(number);
                open_all(&mut cluster, number).await;
            }
            assert_eq!(active(&cluster), 0);
            // Use the last Raft group, which would otherwise wait a long time for its turn to search for a leader.
            let needed_group = GROUPS - 1;
            cluster.groups(2).group(id(needed_group, 2)).expect("the replica should be open").search_for_leader();
            let start = tokio::time::Instant::now();
            wait("a leader in the requested group", || leader(&cluster, needed_group)).await;
            assert!(start.elapsed() < Duration::from_secs(2), "took {:?}", start.elapsed());
            let mut most = 0;
            while !(0..GROUPS).all(|group| leader(&cluster, group).is_some()) {
                assert!(start.elapsed() < Duration::from_secs(300), "some group still has no leader");
                most = most.max(active(&cluster));
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
            println!("at most {most} replicas active, all groups had a leader after {:?}", start.elapsed());
            assert!(most < 450, "{most} replicas were active at once");
            quiescent(&cluster).await;
        });
    }
}
