use super::*;
use crate::testing::*;
use Impairment::{ClockWrong, DiskFull, DiskStalled};

#[test]
fn node_faults_clear_immediately_except_for_a_disk_stall_which_has_a_cooldown() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let (node, machine) = (cluster.node(1), &cluster.machines[&1]);
        let after = async |time| {
            sleep(time).await;
            Vec::from_iter(node.impairments.of(NodeId(1)))
        };
        assert_eq!(after(SECOND).await, []);
        machine.clock.set_ahead(-6_000);
        assert_eq!(after(SECOND).await, [ClockWrong]);
        machine.rows.set_nearly_full(true);
        assert_eq!(after(SECOND).await, [ClockWrong, DiskFull]);
        machine.clock.set_ahead(4_000);
        assert_eq!(after(SECOND).await, [DiskFull]);
        machine.rows.set_nearly_full(false);
        machine.stalls.send_replace(true);
        node.change(create(spec("t"), 1), node.deadline(2 * SECOND)).await.unwrap_err();
        machine.stalls.send_replace(false);
        assert_eq!(after(STALL_COOLDOWN - SECOND).await, [DiskStalled]);
        assert_eq!(after(2 * SECOND).await, []);
    });
}

#[test]
fn leader_prefers_healthier_nodes_and_steps_down_if_its_node_is_being_decommissioned() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        cluster.admit(&[4]).await;
        cluster.move_to(CATALOG, &[1, 2, 3]).await;
        let node = cluster.node(1);
        let (host, heartbeats, metrics) = (node.host.clone(), node.heartbeats.clone(), node.router.metrics.clone());
        let watchdog = Watchdog { host, heartbeats, metrics };
        sleep(2 * SECOND).await;
        let cases: [([&[Impairment]; 3], &[u64]); 4] = [
            ([&[], &[], &[ClockWrong]], &[]),
            ([&[ClockWrong], &[], &[ClockWrong]], &[2]),
            ([&[DiskFull], &[DiskStalled], &[ClockWrong]], &[3]),
            ([&[ClockWrong, DiskStalled], &[DiskFull], &[ClockWrong, DiskFull]], &[2, 3]),
        ];
        for (impairments, better) in cases {
            (1..)
                .zip(impairments)
                .for_each(|(id, of)| node.impairments.record(NodeId(id), Some(of.iter().copied().collect())));
            assert_eq!(watchdog.healthier_nodes(), nodes(better), "{impairments:?}");
        }
        (1..=3).for_each(|id| node.impairments.record(NodeId(id), None));

        cluster.machines[&1].rows.set_nearly_full(true);
        cluster.machines[&2].rows.set_nearly_full(true);
        sleep(5 * SECOND).await;
        assert_eq!(cluster.leader(CATALOG), Some(3));
        cluster
            .change(Change::Decommission(stator_catalog::Decommission { node: NodeId(3), alive: nodes(&[1, 2, 3]) }))
            .await;
        wait_until("leadership moves from the decommissioning node to a node with a full disk", || {
            matches!(cluster.leader(CATALOG), Some(1 | 2))
        })
        .await;
    });
}

#[test]
fn impaired_leader_does_not_transfer_leadership_to_a_replica_that_is_being_removed() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.admit(&[4]).await;
        cluster.plan(CATALOG, &[1, 2, 4]).await;
        for id in [2, 1] {
            cluster.machines[&id].rows.set_nearly_full(true);
            sleep(5 * SECOND).await;
        }
        assert_eq!(cluster.leader(CATALOG), Some(1));
    });
}

#[test]
fn node_with_full_disk_purges_log_despite_lagging_follower() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.kill(3);
        cluster.admit(&[4, 5]).await;
        let group = cluster.node(1).locator().group(CATALOG).unwrap();
        for id in [1, 2] {
            cluster.machines[&id].rows.flush().unwrap();
            cluster.machines[&id].rows.set_nearly_full(true);
        }
        wait_until("the Raft log is purged", || group.status().unwrap().purged.is_some()).await;
    });
}
