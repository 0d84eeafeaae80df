use super::*;
use crate::testing::*;
use Impairment::{ClockWrong, DiskFull, DiskStalled};

#[test]
fn a_node_is_impaired_for_as_long_as_the_cause_lasts_and_after_a_stall_a_while_longer() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let (node, machine) = (bench.node(1), &bench.machines[&1]);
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
        assert_eq!(after(STALLED_FOR - SECOND).await, [DiskStalled]);
        assert_eq!(after(2 * SECOND).await, []);
    });
}

#[test]
fn leaderships_go_to_living_nodes_that_are_better_off_and_away_from_one_that_leaves() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        bench.admit(&[4]).await;
        bench.move_to(CATALOG, &[1, 2, 3]).await;
        let node = bench.node(1);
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
                .for_each(|(id, of)| node.impairments.heard(NodeId(id), Some(of.iter().copied().collect())));
            assert_eq!(watchdog.better_off(), nodes(better), "{impairments:?}");
        }
        (1..=3).for_each(|id| node.impairments.heard(NodeId(id), None));

        bench.machines[&1].rows.set_nearly_full(true);
        bench.machines[&2].rows.set_nearly_full(true);
        sleep(5 * SECOND).await;
        assert_eq!(bench.leader(CATALOG), Some(3));
        bench
            .change(Change::Decommission(stator_catalog::Decommission { node: NodeId(3), alive: nodes(&[1, 2, 3]) }))
            .await;
        until("a full disk is better than leaving", || matches!(bench.leader(CATALOG), Some(1 | 2))).await;
    });
}

#[test]
fn a_full_disk_keeps_no_entries_for_a_follower_that_is_behind() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        bench.kill(3);
        bench.admit(&[4, 5]).await;
        let group = bench.node(1).places().group(CATALOG).unwrap();
        for id in [1, 2] {
            bench.machines[&id].rows.flush().unwrap();
            bench.machines[&id].rows.set_nearly_full(true);
        }
        until("a purge", || group.status().unwrap().purged.is_some()).await;
    });
}
