use super::*;
use crate::testing::*;
use stator_environment::DiskError;

#[test]
fn node_cannot_restart_from_an_outdated_copy_of_its_data_directory() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        // Simulate a bootstrap node that crashed before it recorded that the cluster was created.
        cluster.machines.get_mut(&1).unwrap().bootstraps = true;
        for id in [1, 2] {
            cluster.kill(id);
            cluster.start(id).await.unwrap();
            assert_eq!(cluster.node(id).catalog().node(NodeId(id)).unwrap().info.start_counter, 2);
        }
        cluster.kill(2);
        cluster.machines.get_mut(&2).unwrap().starts = 0;
        let refused = cluster.start(2).await;
        assert!(matches!(refused, Err(ClusterError::Change(ChangeError::Refused(_)))), "{refused:?}");
    });
}

#[test]
fn each_node_registers_the_addresses_of_all_other_nodes_with_its_transport() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        sleep(SECOND).await;
        let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
        assert_eq!(*cluster.network.addresses.lock(), pairs.map(|pair| (pair, format!("address {}", pair.1))).into());
    });
}

#[test]
fn shutdown_transfers_leadership_of_all_raft_groups_except_idle_partitions() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let [quiescent, active] = [cluster.table(spec("quiescent"), 1).await, cluster.table(spec("active"), 1).await];
        let groups = [cluster.partitions(quiescent)[0], cluster.partitions(active)[0], CATALOG];
        for group in groups {
            cluster.move_leader(group, 1).await;
        }
        wait_until("all groups are quiescent", || {
            groups.iter().all(|group| cluster.replica(1, *group).unwrap().quiescent)
        })
        .await;
        let node = cluster.node(1);
        submit(&node, active, write("a")).await.unwrap();
        node.close().await;
        sleep(ms(20)).await;
        assert_eq!(groups.map(|group| cluster.leader(group).is_some()), [false, true, true]);
        let other = cluster.node(2);
        other.change(create(spec("later"), 1), other.deadline(LONG_TIMEOUT)).await.unwrap();
        sleep(5 * SECOND).await;
        assert!(node.replicas().is_empty() && node.host.deps.groups.groups().is_empty());
    });
}

#[test]
fn disk_failure_in_any_component_stops_the_node() {
    let failure = || DiskError::Full { action: "write" };
    for part in ["replicas", "catalog", "leftovers", "log"] {
        run_test(async |cluster| {
            cluster.add(&[1, 2]).await;
            if part == "leftovers" {
                cluster.table(spec("deleted"), 1).await;
                cluster.stop(2);
                cluster.delete_table("deleted").await;
                drop(cluster.launch(2).await);
            } else {
                sleep(2 * SECOND).await;
            }
            let machine = &cluster.machines[&2];
            assert_eq!(*machine.failure.borrow(), None);
            if part == "log" {
                machine.log.fail(failure())
            } else {
                machine.rows.fail(failure())
            }
            match part {
                "leftovers" => {}
                "catalog" => drop(cluster.plan(CATALOG, &[1, 2]).await),
                _ => drop(cluster.change(create(spec("t"), 1)).await),
            }
            wait_until(part, || machine.failure.borrow().is_some()).await;
        });
    }
}
