//! Tests of proposals and leader election in whole groups.

use crate::harness::{DEADLINE, TestCluster, payload, settings, simulate, wait};
use bytes::Bytes;
use stator_consensus::{ProposeError, Settings};

#[test]
fn proposals_are_applied_in_the_order_of_the_calls() {
    simulate(1, async {
        let (cluster, leader) = TestCluster::cluster(1, settings(), 3).await;
        let group = cluster.group(leader);
        let waiting: Vec<_> = (0..100).map(|number| group.propose(payload(number))).collect();
        let positions = futures::future::join_all(waiting).await;
        let indexes: Vec<u64> =
            positions.iter().map(|position| position.as_ref().expect("the proposal should commit").index).collect();
        assert!(indexes.windows(2).all(|pair| pair[0] < pair[1]));
        let applied = cluster.applied(1..=3, 100).await;
        assert_eq!(applied, (0..100).map(payload).collect::<Vec<_>>());
    });
}

#[test]
fn proposal_on_a_follower_is_rejected_with_a_leader_hint() {
    simulate(2, async {
        let (cluster, leader) = TestCluster::cluster(2, settings(), 3).await;
        let follower = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
        let expected = cluster.leadership(leader).leader;
        assert_eq!(
            cluster.group(follower).propose(payload(1)).await,
            Err(ProposeError::NotLeader { leader: expected })
        );
        assert!(cluster.group(follower).lease().is_none());
    });
}

#[test]
fn oversized_or_excess_proposals_are_rejected() {
    simulate(3, async {
        let settings = Settings { proposals_max: 4, entry_bytes_max: 10, ..settings() };
        let (cluster, leader) = TestCluster::cluster(3, settings, 3).await;
        let group = cluster.group(leader);
        let large = group.propose(Bytes::from(vec![0; 11])).await;
        assert_eq!(large, Err(ProposeError::TooLarge { bytes: 11, bytes_max: 10 }));
        let waiting: Vec<_> = (0..5).map(|number| group.propose(payload(number))).collect();
        let results = futures::future::join_all(waiting).await;
        assert!(results[..4].iter().all(Result::is_ok));
        assert_eq!(results[4], Err(ProposeError::Overloaded));
        group.propose(payload(9)).await.expect("a proposal should be accepted once the earlier ones have finished");
    });
}

#[test]
fn crashed_leader_is_replaced_without_losing_acknowledged_writes() {
    simulate(4, async {
        let (mut cluster, leader) = TestCluster::cluster(4, settings(), 3).await;
        for number in 0..10 {
            cluster.group(leader).propose(payload(number)).await.expect("the proposal should commit");
        }
        cluster.crash(leader);
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        let start = tokio::time::Instant::now();
        let next = cluster.leader(others.clone()).await;
        assert!(start.elapsed() < std::time::Duration::from_secs(4), "took {:?}", start.elapsed());
        cluster.group(next).propose(payload(10)).await.expect("the proposal should commit");
        cluster.boot(leader);
        cluster.open(leader).await;
        let applied = cluster.applied(1..=3, 11).await;
        assert_eq!(applied, (0..=10).map(payload).collect::<Vec<_>>());
    });
}

#[test]
fn crashed_or_isolated_leader_is_replaced_in_one_term_soon_after_the_no_vote_period() {
    for seed in 0..24 {
        simulate(seed, async move {
            let count = if seed % 4 < 2 { 3 } else { 5 };
            let (mut cluster, leader) = TestCluster::cluster(seed, settings(), count).await;
            tokio::time::sleep(std::time::Duration::from_millis(1_000 + 37 * seed)).await;
            let term = cluster.leadership(leader).term;
            // The followers' logs may differ, because the second entry is in flight.
            cluster.group(leader).propose(payload(0)).await.expect("the proposal should commit");
            let _in_flight = cluster.group(leader).propose(payload(1));
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            if seed % 2 == 0 {
                cluster.crash(leader);
            } else {
                cluster.isolate(leader);
            }
            let start = tokio::time::Instant::now();
            let next = cluster.leader((1..=count).filter(|number| *number != leader)).await;
            assert!(start.elapsed().as_millis() < 800, "seed {seed} took {:?}", start.elapsed());
            assert_eq!(cluster.leadership(next).term, term + 1, "seed {seed}");
        });
    }
}

#[test]
fn isolated_leader_commits_nothing() {
    simulate(5, async {
        let (cluster, leader) = TestCluster::cluster(5, settings(), 3).await;
        cluster.isolate(leader);
        let waiting = tokio::spawn(cluster.group(leader).propose(payload(66)));
        let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
        let next = cluster.leader(others).await;
        cluster.group(next).propose(payload(1)).await.expect("the proposal should commit");
        cluster.heal();
        let outcome = waiting.await.expect("the proposal task should not panic");
        assert!(matches!(outcome, Err(ProposeError::Lost | ProposeError::NotLeader { .. })), "{outcome:?}");
        assert_eq!(cluster.applied(1..=3, 1).await, vec![payload(1)]);
    });
}

#[test]
fn read_index_is_at_least_the_index_of_the_last_acknowledged_write() {
    simulate(6, async {
        let (cluster, leader) = TestCluster::cluster(6, settings(), 3).await;
        let written = cluster.group(leader).propose(payload(1)).await.expect("the proposal should commit");
        let read = cluster.group(leader).read_index(DEADLINE).await.expect("a quorum should confirm the leader");
        assert!(read >= written);
        let follower = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
        assert!(cluster.group(follower).read_index(DEADLINE).await.is_err());
    });
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = |seed| {
        simulate(seed, async move {
            let (mut cluster, leader) = TestCluster::cluster(seed, settings(), 3).await;
            for number in 0..20 {
                cluster.group(leader).propose(payload(number)).await.expect("the proposal should commit");
            }
            cluster.crash(leader);
            cluster.leader((1..=3).filter(|number| *number != leader)).await;
            (cluster.trace(), cluster.messages())
        })
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

#[test]
fn two_hundred_groups_elect_their_leaders() {
    simulate(9, async {
        use stator_item::{PartitionId, ReplicaId};
        let mut cluster = TestCluster::new(9, settings());
        (1..=3).for_each(|number| _ = cluster.boot(number));
        let id = |group: u64, number: u64| ReplicaId(1_000 + group * 10 + number);
        for group in 0..200 {
            for number in 1..=3 {
                cluster.open_replica(number, PartitionId(group), id(group, number)).await;
            }
        }
        let voters = |group| (1..=3).map(|number| (id(group, number), stator_item::NodeId(number))).collect::<Vec<_>>();
        for group in 0..200 {
            let first = cluster.groups(1).group(id(group, 1)).expect("the replica should be open");
            first.initialize(&voters(group), DEADLINE).await.expect("the group should initialize");
        }
        for group in 0..200 {
            let leader = wait("a lease in each group", || {
                (1..=3)
                    .filter_map(|number| cluster.groups(number).group(id(group, number)))
                    .find(|one| one.lease().is_some())
            })
            .await;
            leader.propose(payload(group)).await.expect("the proposal should commit");
        }
    });
}
