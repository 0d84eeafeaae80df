//! Tests of leader leases and of the voting rules that protect them.

use crate::harness::{DEADLINE, TestCluster, members, node, payload, replica, settings, simulate, wait};
use stator_consensus::{ConsensusError, Settings};
use std::time::Duration;
use tokio::time::Instant;

#[test]
fn lease_expires_before_a_new_leader_can_be_elected() {
    // The old leader's lease must expire before a new election even if its clock runs at half or twice the speed of the
    // other clocks, and if its settings give it a longer lease than theirs would.
    let slow = Settings { no_vote_ms: 1_250, lease_ms: 625, ..settings() };
    for (seed, percent, own) in [(1, 100, settings()), (2, 50, settings()), (3, 200, settings()), (4, 50, slow)] {
        simulate(seed, async move {
            let mut cluster = TestCluster::new(seed, settings());
            cluster.skew(1, percent);
            for number in 1..=3 {
                cluster.settings = if number == 1 { own.clone() } else { settings() };
                cluster.boot(number);
                cluster.open(number).await;
            }
            cluster.initialize(1..=3).await;
            cluster.leader(1..=3).await;
            if cluster.group(1).lease().is_none() {
                let leader = cluster.leader(1..=3).await;
                cluster
                    .group(leader)
                    .transfer(replica(1), DEADLINE)
                    .await
                    .expect("the leadership transfer should succeed");
                cluster.leader([1]).await;
            }
            cluster.isolate(1);
            let mut lease_seen_until = Instant::now();
            let next = wait("the next leader", || {
                if cluster.group(1).lease().is_some() {
                    lease_seen_until = Instant::now();
                }
                [2, 3].into_iter().find(|number| cluster.leadership(*number).leads)
            })
            .await;
            assert!(
                cluster.group(1).lease().is_none(),
                "the old leader, with its clock at {percent}% speed, still holds a lease after the election"
            );
            assert!(lease_seen_until < Instant::now());
            cluster.leader([next]).await;
        });
    }
}

#[test]
fn an_idle_leader_keeps_its_lease() {
    simulate(5, async {
        let (cluster, leader) = TestCluster::cluster(5, settings(), 3).await;
        for _ in 0..500 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let lease = cluster.group(leader).lease().expect("the leader should hold a lease");
            assert!(lease.left <= Duration::from_millis(cluster.settings.lease_ms));
        }
    });
}

#[test]
fn leadership_transfer_gives_up_the_lease_before_the_new_leader_is_elected() {
    simulate(6, async {
        let (cluster, leader) = TestCluster::cluster(6, settings(), 3).await;
        let to = (1..=3).find(|number| *number != leader).expect("the group should have another member");
        let before = cluster.leadership(leader).term;
        let group = cluster.group(leader);
        let transfer = tokio::spawn({
            let group = group.clone();
            async move { group.transfer(replica(to), DEADLINE).await }
        });
        wait("the old leader to be without a lease", || group.lease().is_none().then_some(())).await;
        assert!(!cluster.leadership(to).leads, "the old lease must end before the new leader is elected");
        transfer.await.expect("the transfer task should not panic").expect("the leadership transfer should succeed");
        assert_eq!(cluster.leader([to]).await, to);
        assert!(cluster.leadership(to).term > before);
        cluster.group(to).propose(payload(1)).await.expect("the proposal should commit");
    });
}

#[test]
fn leadership_transfer_waits_for_granted_cache_leases_to_expire() {
    simulate(11, async {
        let (cluster, leader) = TestCluster::cluster(11, settings(), 3).await;
        let to = (1..=3).find(|number| *number != leader).expect("the group should have another member");
        tokio::time::sleep(Duration::from_millis(100)).await;
        let time = Duration::from_millis(cluster.settings.lease_ms / 2);
        let lease = wait("a lease that is long enough", || cluster.group(leader).grant_cache_lease(time)).await;
        assert!(lease.left >= time);
        let granted_at = Instant::now();
        cluster.group(leader).transfer(replica(to), DEADLINE).await.expect("the leadership transfer should succeed");
        assert!(
            granted_at.elapsed() >= time,
            "a new leader took over while the old leader's cache lease was still valid"
        );
        assert!(cluster.group(leader).grant_cache_lease(time).is_none());
    });
}

#[test]
fn cache_lease_cannot_outlast_the_leader_lease() {
    simulate(12, async {
        let (cluster, leader) = TestCluster::cluster(12, settings(), 3).await;
        let lease = wait("a lease", || cluster.group(leader).lease()).await;
        assert!(cluster.group(leader).grant_cache_lease(lease.left + Duration::from_millis(1)).is_none());
        assert!(cluster.group(leader).grant_cache_lease(lease.left / 2).is_some());
    });
}

#[test]
fn leader_refuses_to_transfer_to_a_non_member_and_keeps_its_lease() {
    simulate(7, async {
        let (cluster, leader) = TestCluster::cluster(7, settings(), 3).await;
        let refused = cluster.group(leader).transfer(replica(9), DEADLINE).await;
        assert!(matches!(refused, Err(ConsensusError::Refused(_))), "{refused:?}");
        assert!(cluster.group(leader).lease().is_some());
    });
}

#[test]
fn group_elects_a_new_leader_after_a_failed_leadership_transfer() {
    simulate(8, async {
        let (mut cluster, leader) = TestCluster::cluster(8, settings(), 3).await;
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        cluster.applied(1..=3, 1).await;
        let group = cluster.group(leader);
        let transfer = tokio::spawn(async move { group.transfer(replica(others[0]), DEADLINE).await });
        // Once the transfer has started, restart both followers so that they forget about it.
        wait("the lease to be given up", || cluster.group(leader).lease().is_none().then_some(())).await;
        for number in (1..=3).filter(|number| *number != leader) {
            cluster.crash(number);
            cluster.boot(number);
            cluster.open(number).await;
        }
        let term = cluster.leadership(leader).term;
        wait("a leader of a later term", || {
            (1..=3).find(|number| cluster.leadership(*number).leads && cluster.leadership(*number).term > term)
        })
        .await;
        _ = transfer.await;
    });
}

#[test]
fn restarted_replica_does_not_vote_while_the_old_leaders_lease_may_be_valid() {
    simulate(8, async {
        let (mut cluster, leader) = TestCluster::cluster(8, settings(), 3).await;
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        // The isolated leader still holds a lease. One follower restarts, and so forgets that it acknowledged this
        // lease and must not vote yet.
        cluster.crash(others[0]);
        cluster.isolate(leader);
        cluster.boot(others[0]);
        cluster.open(others[0]).await;
        let booted = Instant::now();
        wait("the next leader", || others.iter().find(|number| cluster.leadership(**number).leads)).await;
        assert!(booted.elapsed() >= cluster.settings.no_vote(), "elected after {:?}", booted.elapsed());
    });
}

#[test]
fn restarted_sole_voter_leads_immediately_and_holds_a_lease() {
    simulate(9, async {
        let (mut cluster, _) = TestCluster::cluster(9, settings(), 1).await;
        cluster.group(1).propose(payload(1)).await.expect("the proposal should commit");
        cluster.crash(1);
        let start = Instant::now();
        cluster.boot(1);
        cluster.open(1).await;
        cluster.leader([1]).await;
        assert!(start.elapsed() < cluster.settings.no_vote(), "took {:?}", start.elapsed());
        assert_eq!(cluster.state(1).payloads(), vec![payload(1)]);
        assert_eq!(cluster.group(1).members().voters, members([1]).into_iter().collect());
        assert_eq!(cluster.leadership(1).leader, Some((replica(1), node(1))));
    });
}
