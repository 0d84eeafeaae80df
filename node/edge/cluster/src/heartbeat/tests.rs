use super::*;
use crate::{Impairment, Node, testing::*};
use std::net::SocketAddr;

const FULL: &[Impairment] = &[Impairment::DiskFull];

fn address(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

/// By how many hours, roughly, the node's time is ahead.
fn hours_ahead(bench: &Bench, node: &Node) -> i64 {
    let ahead_ms = node.environment().clock.wall_ms() as i64 - bench.wires.clock.wall_ms() as i64;
    (ahead_ms + HOUR_MS / 2).div_euclid(HOUR_MS)
}

#[test]
fn a_silent_node_counts_as_dead_each_time_and_what_it_said_is_forgotten() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let (node, other) = (bench.node(1), bench.node(2));
        other.accelerators.serve_at(Some(address(2)));
        bench.machines[&2].rows.set_nearly_full(true);
        let known = || (node.alive(), node.impairments.of(NodeId(2)), node.accelerators.told(&node.catalog()));
        let alive = (nodes(&[1, 2]), FULL.iter().copied().collect(), vec![(NodeId(2), address(2))]);
        let dead = (nodes(&[1]), BTreeSet::new(), Vec::new());
        for _ in 0..2 {
            sleep(2 * SECOND).await;
            assert_eq!(known(), alive);
            bench.wires.isolate(2);
            sleep(ms(700)).await;
            assert_eq!(known(), alive);
            sleep(ms(600)).await;
            assert_eq!(known(), dead);
            assert!((ms(1_290)..ms(1_560)).contains(&node.heard_ago()[&NodeId(2)]));
            bench.wires.mend();
        }
        until("it is back", || known() == alive).await;
        bench.change(Change::RemoveNode { id: NodeId(2) }).await;
        sleep(ms(300)).await;
        assert_eq!((known(), node.heard_ago()), (dead, BTreeMap::new()));
    });
}

#[test]
fn a_new_node_has_time_to_answer_and_a_standstill_here_kills_nobody_and_revives_nobody() {
    play(async |bench| {
        bench.add(&[1]).await;
        let node = bench.node(1);
        bench.beat(2, 0, &[]);
        bench.admit(&[2, 3]).await;
        sleep(ms(600)).await;
        assert_eq!(node.alive(), nodes(&[1, 2, 3]));
        sleep(2 * SECOND).await;
        let silent = node.heard_ago()[&NodeId(3)];
        until("an answer has just come", || node.heard_ago()[&NodeId(2)] < ms(20)).await;
        bench.wires.mend();
        tokio::time::advance(5 * SECOND).await;
        sleep(ms(10)).await;
        assert_eq!(node.alive(), nodes(&[1, 2]));
        assert!(node.heard_ago()[&NodeId(3)] >= silent + 5 * SECOND);
        sleep(SECOND).await;
        assert_eq!(node.alive(), nodes(&[1]), "only the standstill is forgiven");
    });
}

#[test]
fn nodes_of_each_format_tell_each_other_what_all_of_them_can_read() {
    for format in 1..=4 {
        play(async |bench| {
            bench.format = format;
            bench.add(&[1, 2, 3]).await;
            let (node, other) = (bench.node(1), bench.node(2));
            other.accelerators.serve_at(Some(address(2)));
            bench.machines[&2].rows.set_nearly_full(true);
            bench.machines[&2].clock.set_ahead(HOUR_MS);
            sleep(2 * SECOND).await;
            let told = (format >= ACCELERATOR_FORMAT).then_some((NodeId(2), address(2)));
            assert_eq!(node.accelerators.told(&node.catalog()), Vec::from_iter(told));
            assert_eq!(node.impairments.of(NodeId(2)).contains(&Impairment::DiskFull), format >= OPERATIONS_FORMAT);
            assert_eq!(node.client.copy.heard(), node.catalog().revision());
            let machines = [2, 3].map(|id| bench.machines[&id].clock.wall_ms() - 1);
            assert_eq!(node.clocks(), machines, "as they were when they answered, a millisecond before it came");

            other.accelerators.serve_at(None);
            sleep(SECOND).await;
            assert_eq!(node.accelerators.told(&node.catalog()), []);
            bench.kill(2);
            sleep(CLOCK_KNOWN_FOR).await;
            assert_eq!(node.clocks().len(), 1);
        });
    }
}

#[test]
fn clients_of_the_accelerator_are_told_of_nodes_that_store_or_else_only_of_their_own() {
    play(async |bench| {
        bench.add(&[1]).await;
        bench.admit(&[2]).await;
        bench.admit_accelerator(3).await;
        bench.admit_accelerator(4).await;
        for (own, told) in [(1, vec![1, 2]), (2, vec![1, 2]), (3, vec![3])] {
            let accelerators = crate::Accelerators::new(NodeId(own));
            (1..=4).for_each(|id| accelerators.heard(NodeId(id.into()), Some(address(id))));
            let told: Vec<_> = told.into_iter().map(|id: u16| (NodeId(id.into()), address(id))).collect();
            assert_eq!(accelerators.told(&bench.catalog()), told);
        }
    });
}

#[test]
fn time_is_set_by_a_majority_of_the_nodes_that_store_and_runs_on_without_one() {
    play(async |bench| {
        bench.add(&[1]).await;
        bench.admit(&[2, 3, 4, 5, 6]).await;
        bench.admit_accelerator(7).await;
        let node = bench.node(1);
        let after_a_while = async || {
            sleep(2 * SECOND).await;
            hours_ahead(bench, &node)
        };
        [2, 3, 7].into_iter().for_each(|id| bench.beat(id, HOUR_MS, &[]));
        assert_eq!(after_a_while().await, 0, "three of six are known");
        let slow =
            Fate::answer(ROUND_TRIP_MAX + ms(100), &heartbeat(bench.wires.clock.wall_ms() + HOUR_MS as u64, &[]));
        bench.wires.rule(move |call| (call.to == 4).then(|| slow.clone()));
        assert_eq!(after_a_while().await, 0, "a slow answer says too little");
        bench.beat(4, HOUR_MS, &[]);
        assert_eq!(after_a_while().await, 1);

        bench.wires.mend();
        sleep(CLOCK_KNOWN_FOR).await;
        bench.beat(5, 0, &[]);
        bench.beat(6, 0, &[]);
        assert_eq!(after_a_while().await, 1, "old answers make no majority");
        for id in 2..=6 {
            bench.change(Change::RemoveNode { id: NodeId(id) }).await;
        }
        assert_eq!(after_a_while().await, 0, "alone, it goes by its machine");
    });
}

#[test]
fn an_answer_about_a_clock_is_half_a_round_trip_old() {
    play(async |bench| {
        bench.add(&[1]).await;
        bench.admit(&[2, 3]).await;
        let clock = bench.wires.clock.clone();
        bench.wires.rule(move |_| Some(Fate::answer(ms(300), &heartbeat(clock.wall_ms() + 150, &[]))));
        bench.machines[&1].clock.set_ahead(HOUR_MS);
        sleep(ms(2_100)).await;
        assert_eq!(bench.node(1).environment().clock.wall_ms(), bench.wires.clock.wall_ms());
    });
}

#[test]
fn of_two_nodes_the_one_whose_clock_has_jumped_starts_by_the_time_of_the_other() {
    for ahead_ms in [HOUR_MS, -HOUR_MS] {
        play(async |bench| {
            bench.add(&[1, 2]).await;
            sleep(SECOND).await;
            bench.kill(2);
            bench.machines[&2].clock.set_ahead(ahead_ms);
            bench.start(2).await.unwrap();
            assert_eq!(hours_ahead(bench, &bench.node(2)), 0);
            sleep(SECOND).await;
            assert_eq!([1, 2].map(|id| hours_ahead(bench, &bench.node(id))), [0, 0]);
        });
    }
}

#[test]
fn a_sleeping_group_whose_leader_dies_gets_another_without_a_client() {
    // A node that is removed runs on for a while, in which its groups may fall asleep.
    for removed_for in [None, Some(Duration::ZERO), Some(20 * SECOND)] {
        play(async |bench| {
            bench.add(&[1, 2, 3]).await;
            let partition = bench.partitions(bench.table(spec("t"), 1).await)[0];
            bench.lead_on(partition, 3).await;
            until("sleep", || (1..=3).all(|id| bench.replica(id, partition).unwrap().asleep)).await;
            if let Some(time) = removed_for {
                bench.change(Change::RemoveNode { id: NodeId(3) }).await;
                sleep(time).await;
            }
            bench.kill(3);
            until("another leader", || bench.leader(partition).is_some()).await;
        });
    }
}
