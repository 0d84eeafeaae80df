use super::*;
use crate::testing::*;
use stator_environment::DiskError;

#[test]
fn each_start_is_told_to_the_cluster_and_that_of_an_old_directory_is_refused() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        // The founder died before it had stored that the cluster is made.
        bench.machines.get_mut(&1).unwrap().founds = true;
        for id in [1, 2] {
            bench.kill(id);
            bench.start(id).await.unwrap();
            assert_eq!(bench.node(id).catalog().node(NodeId(id)).unwrap().info.start_counter, 2);
        }
        bench.kill(2);
        bench.machines.get_mut(&2).unwrap().starts = 0;
        let refused = bench.start(2).await;
        assert!(matches!(refused, Err(ClusterError::Change(ChangeError::Refused(_)))), "{refused:?}");
    });
}

#[test]
fn the_network_is_told_where_the_other_nodes_are() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        sleep(SECOND).await;
        let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
        assert_eq!(*bench.wires.addresses.lock(), pairs.map(|pair| (pair, format!("address {}", pair.1))).into());
    });
}

#[test]
fn a_node_that_closes_hands_over_the_catalog_and_what_is_awake_and_opens_nothing_any_more() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let [asleep, awake] = [bench.table(spec("asleep"), 1).await, bench.table(spec("awake"), 1).await];
        let groups = [bench.partitions(asleep)[0], bench.partitions(awake)[0], CATALOG];
        for group in groups {
            bench.lead_on(group, 1).await;
        }
        until("sleep", || groups.iter().all(|group| bench.replica(1, *group).unwrap().asleep)).await;
        let node = bench.node(1);
        submit(&node, awake, write("a")).await.unwrap();
        node.close().await;
        sleep(ms(20)).await;
        assert_eq!(groups.map(|group| bench.leader(group).is_some()), [false, true, true]);
        let other = bench.node(2);
        other.change(create(spec("later"), 1), other.deadline(AMPLE)).await.unwrap();
        sleep(5 * SECOND).await;
        assert!(node.replicas().is_empty() && node.host.parts.groups.groups().is_empty());
    });
}

#[test]
fn a_disk_that_fails_stops_the_node_whichever_part_meets_it() {
    let failure = || DiskError::Full { action: "write" };
    for part in ["replicas", "catalog", "leftovers", "log"] {
        play(async |bench| {
            bench.add(&[1, 2]).await;
            if part == "leftovers" {
                bench.kill(2);
                drop(bench.launch(2).await);
            } else {
                sleep(2 * SECOND).await;
            }
            let machine = &bench.machines[&2];
            assert_eq!(*machine.failure.borrow(), None);
            if part == "log" {
                machine.log.fail(failure())
            } else {
                machine.rows.fail(failure())
            }
            match part {
                "leftovers" => {}
                "catalog" => drop(bench.plan(CATALOG, &[1, 2]).await),
                _ => drop(bench.change(create(spec("t"), 1)).await),
            }
            until(part, || machine.failure.borrow().is_some()).await;
        });
    }
}
