use super::*;
use crate::{Impairment, Node, testing::*};
use std::net::SocketAddr;

const FULL: &[Impairment] = &[Impairment::DiskFull];

fn address(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

/// Returns how far the node's clock is ahead of the true time, rounded to hours.
fn hours_ahead(cluster: &TestCluster, node: &Node) -> i64 {
    let ahead_ms = node.environment().clock.wall_ms() as i64 - cluster.network.clock.wall_ms() as i64;
    (ahead_ms + HOUR_MS / 2).div_euclid(HOUR_MS)
}

#[test]
fn unresponsive_node_is_marked_dead_and_its_reported_state_is_cleared() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (node, other) = (cluster.node(1), cluster.node(2));
        other.accelerators.serve_at(Some(address(2)));
        cluster.machines[&2].rows.set_nearly_full(true);
        let known = || (node.alive(), node.impairments.of(NodeId(2)), node.accelerators.advertised(&node.catalog()));
        let alive = (nodes(&[1, 2]), FULL.iter().copied().collect(), vec![(NodeId(2), address(2))]);
        let dead = (nodes(&[1]), BTreeSet::new(), Vec::new());
        for _ in 0..2 {
            sleep(2 * SECOND).await;
            assert_eq!(known(), alive);
            cluster.network.isolate(2);
            sleep(ms(700)).await;
            assert_eq!(known(), alive);
            sleep(ms(600)).await;
            assert_eq!(known(), dead);
            assert!((ms(1_290)..ms(1_560)).contains(&node.last_seen_ago()[&NodeId(2)]));
            cluster.network.heal();
        }
        wait_until("node 2 is alive again", || known() == alive).await;
        cluster.change(Change::RemoveNode { id: NodeId(2) }).await;
        sleep(ms(300)).await;
        assert_eq!((known(), node.last_seen_ago()), (dead, BTreeMap::new()));
    });
}

#[test]
fn peer_is_not_marked_dead_right_after_joining_or_because_the_local_process_paused() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let node = cluster.node(1);
        cluster.fake_heartbeats(2, 0, &[]);
        cluster.admit(&[2, 3]).await;
        sleep(ms(600)).await;
        assert_eq!(node.alive(), nodes(&[1, 2, 3]));
        sleep(2 * SECOND).await;
        let silent = node.last_seen_ago()[&NodeId(3)];
        wait_until("node 2 has just responded", || node.last_seen_ago()[&NodeId(2)] < ms(20)).await;
        cluster.network.heal();
        tokio::time::advance(5 * SECOND).await;
        sleep(ms(10)).await;
        assert_eq!(node.alive(), nodes(&[1, 2]));
        assert!(node.last_seen_ago()[&NodeId(3)] >= silent + 5 * SECOND);
        sleep(SECOND).await;
        assert_eq!(node.alive(), nodes(&[1]), "only the local pause should be excluded from the heartbeat timeout");
    });
}

#[test]
fn heartbeat_reports_the_accelerator_address_impairments_revision_and_clock() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let (node, other) = (cluster.node(1), cluster.node(2));
        other.accelerators.serve_at(Some(address(2)));
        cluster.machines[&2].rows.set_nearly_full(true);
        cluster.machines[&2].clock.set_ahead(HOUR_MS);
        sleep(2 * SECOND).await;
        assert_eq!(node.accelerators.advertised(&node.catalog()), [(NodeId(2), address(2))]);
        assert!(node.impairments.of(NodeId(2)).contains(&Impairment::DiskFull));
        assert_eq!(crate::newest_reported_revision(&node), node.catalog().revision());
        let machines = [2, 3].map(|id| cluster.machines[&id].clock.wall_ms() - 1);
        assert_eq!(node.clocks(), machines, "expected the clocks as read 1 ms before the responses arrived");

        other.accelerators.serve_at(None);
        sleep(SECOND).await;
        assert_eq!(node.accelerators.advertised(&node.catalog()), []);
        cluster.kill(2);
        sleep(CLOCK_SAMPLE_AGE_MAX).await;
        assert_eq!(node.clocks().len(), 1);
    });
}

#[test]
fn peer_that_responded_right_after_a_pause_is_marked_dead_after_the_usual_timeout() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let node = cluster.node(1);
        sleep(2 * SECOND).await;
        node.heartbeats.discount_pause(60 * SECOND);
        cluster.network.isolate(2);
        assert_eq!(node.alive(), nodes(&[1, 2]));
        sleep(ms(1_300)).await;
        assert_eq!(node.alive(), nodes(&[1]));
    });
}

#[test]
fn dax_discovery_lists_all_storage_nodes_unless_an_accelerator_node_answers() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.admit(&[2]).await;
        cluster.admit_accelerator(3).await;
        cluster.admit_accelerator(4).await;
        for (own, advertised) in [(1, vec![1, 2]), (2, vec![1, 2]), (3, vec![3])] {
            let accelerators = crate::Accelerators::new(NodeId(own));
            (1..=4).for_each(|id| accelerators.record_address(NodeId(id.into()), Some(address(id))));
            let advertised: Vec<_> = advertised.into_iter().map(|id: u16| (NodeId(id.into()), address(id))).collect();
            assert_eq!(accelerators.advertised(&cluster.catalog()), advertised);
        }
    });
}

#[test]
fn cluster_time_is_adjusted_only_by_a_majority_of_storage_nodes() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.admit(&[2, 3, 4, 5, 6]).await;
        cluster.admit_accelerator(7).await;
        let node = cluster.node(1);
        let after_a_while = async || {
            sleep(2 * SECOND).await;
            hours_ahead(cluster, &node)
        };
        [2, 3, 7].into_iter().for_each(|id| cluster.fake_heartbeats(id, HOUR_MS, &[]));
        assert_eq!(after_a_while().await, 0, "three of six clocks are not a majority");
        let slow = Delivery::answer(
            ROUND_TRIP_MAX + ms(100),
            &heartbeat(cluster.network.clock.wall_ms() + HOUR_MS as u64, &[]),
        );
        cluster.network.rule(move |call| (call.to == 4).then(|| slow.clone()));
        assert_eq!(after_a_while().await, 0, "a slow heartbeat response must not affect the cluster time");
        cluster.fake_heartbeats(4, HOUR_MS, &[]);
        assert_eq!(after_a_while().await, 1);

        cluster.network.heal();
        sleep(CLOCK_SAMPLE_AGE_MAX).await;
        cluster.fake_heartbeats(5, 0, &[]);
        cluster.fake_heartbeats(6, 0, &[]);
        assert_eq!(after_a_while().await, 1, "expired clock readings must not count towards a majority");
        for id in 2..=6 {
            cluster.change(Change::RemoveNode { id: NodeId(id) }).await;
        }
        assert_eq!(after_a_while().await, 0, "the only storage node should use its machine clock");
    });
}

#[test]
fn peer_clock_reading_is_corrected_by_half_the_round_trip() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.admit(&[2, 3]).await;
        let clock = cluster.network.clock.clone();
        cluster.network.rule(move |_| Some(Delivery::answer(ms(300), &heartbeat(clock.wall_ms() + 150, &[]))));
        cluster.machines[&1].clock.set_ahead(HOUR_MS);
        sleep(ms(2_100)).await;
        assert_eq!(cluster.node(1).environment().clock.wall_ms(), cluster.network.clock.wall_ms());
    });
}

#[test]
fn node_restarted_with_wrong_clock_adopts_time_of_its_only_peer() {
    for ahead_ms in [HOUR_MS, -HOUR_MS] {
        run_test(async |cluster| {
            cluster.add(&[1, 2]).await;
            sleep(SECOND).await;
            cluster.kill(2);
            cluster.machines[&2].clock.set_ahead(ahead_ms);
            cluster.start(2).await.unwrap();
            assert_eq!(hours_ahead(cluster, &cluster.node(2)), 0);
            sleep(SECOND).await;
            assert_eq!([1, 2].map(|id| hours_ahead(cluster, &cluster.node(id))), [0, 0]);
        });
    }
}

#[test]
fn quiescent_group_replaces_dead_leader_without_client_requests() {
    // A removed node keeps running for a while, and its Raft groups may quiesce during that time.
    for removed_for in [None, Some(Duration::ZERO), Some(20 * SECOND)] {
        run_test(async |cluster| {
            cluster.add(&[1, 2, 3]).await;
            let partition = cluster.partitions(cluster.table(spec("t"), 1).await)[0];
            cluster.move_leader(partition, 3).await;
            wait_until("the group is quiescent", || {
                (1..=3).all(|id| cluster.replica(id, partition).unwrap().quiescent)
            })
            .await;
            if let Some(time) = removed_for {
                cluster.change(Change::RemoveNode { id: NodeId(3) }).await;
                sleep(time).await;
            }
            cluster.kill(3);
            wait_until("a new leader is elected", || cluster.leader(partition).is_some()).await;
        });
    }
}
