use super::status;
use crate::{Impairment, testing::*};
use bytes::Bytes;
use stator_commands::Refusal;
use stator_environment::{Direction, Family, FreeSpace, KeyRange, WRITES_STOPPED};
use std::ops::ControlFlow;

fn everything() -> KeyRange {
    KeyRange { start: Bytes::new(), end: None }
}

/// Returns the keys that start with this id of a table or a partition.
fn prefixed(id: u64) -> KeyRange {
    let key = |id: u64| Bytes::from(id.to_be_bytes().to_vec());
    KeyRange { start: key(id), end: Some(key(id + 1)) }
}

/// Returns a node's items, or `None` if some are unreadable.
fn items(cluster: &TestCluster, id: u64) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let (view, mut items) = (cluster.machines[&id].rows.view().unwrap(), Vec::new());
    let scanned = view.scan(Family::Items, &everything(), Direction::Forward, &mut |key, value| {
        items.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    });
    scanned.ok().map(|()| items)
}

/// Starts the nodes `ids`, and creates two tables on all of them with one item each. Node 1 leads both.
async fn two_tables(cluster: &mut TestCluster, ids: &[u64]) -> [TableId; 2] {
    match ids {
        [_] => cluster.add(ids).await,
        _ => cluster.add_voters(ids).await,
    }
    let tables = [cluster.table(spec("damaged"), 1).await, cluster.table(spec("intact"), 1).await];
    for table in tables {
        submit(&cluster.node(1), table, write("a")).await.unwrap();
        sleep(2 * SECOND).await;
        cluster.move_leader(cluster.partitions(table)[0], 1).await;
    }
    tables
}

fn damage_items(cluster: &TestCluster, id: u64, table: TableId) {
    let partition = cluster.partitions(table)[0];
    let ranges = cluster.node(id).host.deps.claims.key_ranges(Family::Items);
    let (_, range) = ranges.into_iter().find(|(of, _)| *of == partition).unwrap();
    assert!(cluster.machines[&id].rows.damage_file(Family::Items, everything(), range));
}

async fn wait_until_repaired(cluster: &TestCluster, id: u64) {
    let is_complete = || !cluster.node(id).host.deps.groups.groups().iter().any(|group| group.is_installing());
    wait_until("the repair", || !cluster.machines[&id].rows.has_damaged_file() && is_complete()).await;
    assert_eq!(*cluster.machines[&id].failure.borrow(), None);
}

fn discarded(cluster: &TestCluster, id: u64) -> u64 {
    cluster.node(id).disk.metrics.damaged_replicas_discarded.get()
}

#[test]
fn read_of_a_damaged_file_is_served_by_a_new_leader_and_only_that_replica_is_rebuilt() {
    run_test(async |cluster| {
        let [damaged, _] = two_tables(cluster, &[1, 2, 3]).await;
        let expected = submit(&cluster.node(1), damaged, get("a")).await.unwrap();
        damage_items(cluster, 1, damaged);
        assert_eq!(submit(&cluster.node(1), damaged, get("a")).await, Ok(expected));
        wait_until_repaired(cluster, 1).await;
        assert_eq!((discarded(cluster, 1), items(cluster, 1)), (1, items(cluster, 2)));
        sleep(SECOND).await;
        assert!(cluster.node(1).impairments.of(NodeId(1)).is_empty() && status(&cluster.node(1)).damage.is_empty());
    });
}

#[test]
fn scrubber_finds_damage_in_a_quiescent_partition_and_keeps_its_schedule_across_a_restart() {
    run_test(async |cluster| {
        cluster.settings.scrub_interval = 60 * SECOND;
        let [damaged, _] = two_tables(cluster, &[1, 2, 3]).await;
        let first_pass = status(&cluster.node(2)).scrubbed_ms.expect("a new node starts with a pass");
        damage_items(cluster, 2, damaged);
        cluster.kill(2);
        cluster.start(2).await.unwrap();
        sleep(25 * SECOND).await;
        assert_eq!(status(&cluster.node(2)).scrubbed_ms, Some(first_pass));
        assert!(cluster.machines[&2].rows.has_damaged_file());
        wait_until_repaired(cluster, 2).await;
        assert_eq!(items(cluster, 2), items(cluster, 1));
        wait_until("the end of the pass", || status(&cluster.node(2)).scrubbed_ms > Some(first_pass)).await;
    });
}

#[test]
fn damaged_replica_keeps_acknowledging_writes_for_a_while_if_its_group_needs_it() {
    run_test(async |cluster| {
        cluster.settings.rebuild_wait = 30 * SECOND;
        let [damaged, _] = two_tables(cluster, &[1, 2, 3]).await;
        cluster.kill(3);
        sleep(3 * SECOND).await;
        damage_items(cluster, 1, damaged);
        submit(&cluster.node(1), damaged, get("a")).await.unwrap();
        sleep(10 * SECOND).await;
        submit(&cluster.node(1), damaged, write("a")).await.unwrap();
        assert!(cluster.node(2).impairments.of(NodeId(1)).contains(&Impairment::DiskDamaged));
        assert_eq!(discarded(cluster, 1), 0);
        wait_until_repaired(cluster, 1).await;
        assert_eq!(items(cluster, 1), items(cluster, 2));
    });
}

#[test]
fn damaged_state_of_all_replicas_and_the_catalog_is_repaired_and_survives_a_restart() {
    run_test(async |cluster| {
        let [table, _] = two_tables(cluster, &[1, 2, 3]).await;
        let rows = cluster.machines[&1].rows.clone();
        let unreadable = KeyRange { end: prefixed(cluster.partitions(table)[0].0).end, ..everything() };
        assert!(rows.damage_file(Family::State, everything(), unreadable));
        assert!(!rows.files().verify(rows.files().list().unwrap()[0].number).unwrap());
        wait_until_repaired(cluster, 1).await;
        assert_eq!(discarded(cluster, 1), 1);
        cluster.kill(1);
        cluster.start(1).await.unwrap();
        wait_until("all replicas", || cluster.node(1).host.deps.groups.groups().len() == 3).await;
        submit(&cluster.node(1), table, write("a")).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(items(cluster, 1), items(cluster, 2));
    });
}

#[test]
fn damage_without_a_copy_fails_only_its_table_until_that_is_deleted() {
    run_test(async |cluster| {
        let [damaged, intact] = two_tables(cluster, &[1]).await;
        let expected = submit(&cluster.node(1), intact, get("a")).await.unwrap();
        damage_items(cluster, 1, damaged);
        assert_eq!(submit(&cluster.node(1), damaged, get("a")).await, Err(Refusal::DeadlinePassed));
        assert_eq!(submit(&cluster.node(1), intact, get("a")).await, Ok(expected.clone()));
        cluster.machines[&1].rows.flush().unwrap();
        cluster.kill(1);
        cluster.start(1).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(
            Vec::from_iter(status(&cluster.node(1)).damage[0].without_copy.clone()),
            cluster.partitions(damaged)
        );
        cluster.delete_table("damaged").await;
        wait_until_repaired(cluster, 1).await;
        assert_eq!(submit(&cluster.node(1), intact, get("a")).await, Ok(expected));
    });
}

#[test]
fn rebuilt_node_opens_no_former_replica_even_with_an_old_catalog_and_gets_new_ones() {
    run_test(async |cluster| {
        let tables = two_tables(cluster, &[1, 2, 3]).await;
        let old = cluster.catalog();
        cluster.discard_data(1).await.unwrap();
        cluster.network.isolate(1);
        drop(cluster.launch(1).await);
        cluster.node(1).client.copy.publish(&old);
        sleep(5 * SECOND).await;
        assert!(cluster.node(1).host.deps.groups.groups().is_empty());
        cluster.network.heal();
        cluster.kill(1);
        cluster.start(1).await.unwrap();
        assert!(cluster.discard_data(2).await.unwrap_err().contains("has no leader"));
        cluster.start(2).await.unwrap();
        for partition in [CATALOG, cluster.partitions(tables[0])[0], cluster.partitions(tables[1])[0]] {
            cluster.move_to(partition, &[2, 3, 1]).await;
        }
        wait_until("equal items", || items(cluster, 1) == items(cluster, 2)).await;
        assert_eq!(cluster.node(1).disk.metrics.recent_rebuilds.get(), 1);
    });
}

#[test]
fn node_whose_damaged_replica_is_closed_stops_for_a_rebuild_once_all_other_nodes_run() {
    run_test(async |cluster| {
        cluster.settings.rebuild_wait = 10 * SECOND;
        let [table, _] = two_tables(cluster, &[1, 2, 3]).await;
        cluster.kill(3);
        let replica = cluster.node(2).host.replicas.write().remove(&cluster.partitions(table)[0]).unwrap();
        replica.close().await;
        damage_items(cluster, 2, table);
        assert_eq!(items(cluster, 2), None);
        sleep(20 * SECOND).await;
        assert_eq!(*cluster.machines[&2].failure.borrow(), None);
        cluster.start(3).await.unwrap();
        let failure = || cluster.machines[&2].failure.borrow().clone();
        wait_until("the stop", || failure().is_some_and(|reason| super::rebuild::is_damage(&reason))).await;
    });
}

#[test]
fn rebuild_is_refused_while_another_replica_of_a_partition_is_damaged() {
    run_test(async |cluster| {
        cluster.settings.rebuild_wait = super::rebuild::CONFIRMATION_TIMEOUT + 20 * SECOND;
        let [table, _] = two_tables(cluster, &[1, 2, 3]).await;
        cluster.kill(1);
        sleep(3 * SECOND).await;
        damage_items(cluster, 2, table);
        assert_eq!(items(cluster, 2), None);
        sleep(5 * SECOND).await;
        let refusal = cluster.discard_data(1).await.unwrap_err();
        assert!(refusal.contains(&format!("partition {} has no majority", cluster.partitions(table)[0])), "{refusal}");
        wait_until_repaired(cluster, 2).await;
        cluster.discard_data(1).await.unwrap();
    });
}

#[test]
fn writes_are_throttled_only_if_a_majority_of_the_disks_is_slow_and_reads_never_are() {
    run_test(async |cluster| {
        let [table, _] = two_tables(cluster, &[1, 2, 3]).await;
        let partition = cluster.partitions(table)[0];
        cluster.machines[&1].rows.set_write_delay(WRITES_STOPPED);
        assert_eq!(submit(&cluster.node(2), table, write("a")).await, Err(Refusal::Overloaded));
        wait_until("a new leader", || cluster.leader(partition).is_some_and(|leader| leader != 1)).await;
        submit(&cluster.node(1), table, write("a")).await.unwrap();
        for id in [2, 3] {
            cluster.machines[&id].rows.set_write_delay(WRITES_STOPPED);
            sleep(3 * SECOND).await;
            for node in [1, 2, 3].map(|id| cluster.node(id)) {
                assert_eq!(submit(&node, table, write("a")).await, Err(Refusal::Overloaded));
                submit(&node, table, get("a")).await.unwrap();
            }
        }
        cluster.machines.values().for_each(|machine| machine.rows.set_write_delay(Duration::ZERO));
        sleep(SECOND).await;
        submit(&cluster.node(1), table, write("a")).await.unwrap();
    });
}

#[test]
fn status_predicts_a_full_disk_and_other_nodes_learn_when_it_has_no_room_for_background_work() {
    run_test(async |cluster| {
        cluster.settings.forecast_window = 72 * SECOND;
        cluster.add(&[1, 2]).await;
        let set_spare = |spare_bytes: u64| {
            let space = FreeSpace { free_bytes: (1 << 30) + spare_bytes, reserve_bytes: 1 << 30 };
            cluster.machines[&1].rows.set_free_space(Some(space));
        };
        for left in (100..130).rev() {
            set_spare(left << 22);
            sleep(SECOND).await;
        }
        let disk = status(&cluster.node(1));
        assert!(disk.is_filling_fast && (95..105).contains(&disk.full_in.unwrap().as_secs()), "{disk:?}");
        assert!(!cluster.node(2).impairments.lacks_room(NodeId(1)));
        set_spare(1 << 20);
        wait_until("the report", || cluster.node(2).impairments.lacks_room(NodeId(1))).await;
        assert!(cluster.node(2).impairments.of(NodeId(1)).is_empty());
    });
}
