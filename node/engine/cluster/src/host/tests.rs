use super::{reconcile::BOOTSTRAP_TIMEOUT, *};
use crate::{catalog::Message, leftovers::remove_leftovers, testing::*};
use stator_catalog::{InsightsMode, Member};
use stator_environment::{Family, KeyRange};
use stator_item::ReplicaId;

/// Returns two lists: the partitions that have rows on the node, and the partitions that have a Raft log there.
fn stored(cluster: &TestCluster, id: u64, catalog: &Catalog) -> [Vec<PartitionId>; 2] {
    let machine = &cluster.machines[&id];
    let has_log = |member: &Member| machine.log.replicas().contains(&member.replica);
    let logged = catalog.partitions().filter(|partition| partition.members.iter().any(has_log));
    [stator_replica::stored_partitions(&*machine.rows).unwrap(), logged.map(|partition| partition.id).collect()]
}

/// Creates the table "kept" and two tables to be deleted, all on node 2. Returns the partitions of "kept".
async fn two_tables(cluster: &mut TestCluster) -> Vec<PartitionId> {
    cluster.add(&[1, 2]).await;
    let gone = cluster.table(spec("gone"), 1).await;
    submit(&cluster.node(2), gone, write("a")).await.unwrap();
    let kept = cluster.table(spec("kept"), 2).await;
    cluster.table(spec("gone, too"), 3).await;
    cluster.partitions(kept)
}

/// Restarts node 2 with a stale catalog that still lists deleted tables, and asserts that only the `kept` partitions
/// exist.
async fn assert_deleted_tables_stay_deleted(cluster: &mut TestCluster, old: &Catalog, kept: &[PartitionId]) {
    cluster.kill(2);
    cluster.start_with_catalog(2, old).await;
    let open: Vec<_> = cluster.node(2).replicas().iter().map(|replica| replica.description().id).collect();
    assert_eq!(open, kept);
    assert_eq!(stored(cluster, 2, old), [kept, kept]);
    assert_eq!(cluster.machines[&2].rows.size(Family::Items, &KeyRange { start: Default::default(), end: None }), 0);
}

#[test]
fn deleted_table_leaves_no_data_and_is_not_reopened_by_stale_catalog() {
    run_test(async |cluster| {
        let kept = two_tables(cluster).await;
        let (old, node) = (cluster.catalog(), cluster.node(2));
        let changes = node.locator().changes();
        cluster.delete_table("gone").await;
        cluster.delete_table("gone, too").await;
        sleep(SECOND).await;
        assert!(changes.has_changed().unwrap());
        assert_eq!((node.replicas().len(), node.host.deps.groups.groups().len()), (2, 2));
        assert_eq!(Vec::from_iter(node.meters().consumed().into_keys()), [old.table("kept").unwrap().id]);
        assert_deleted_tables_stay_deleted(cluster, &old, &kept).await;
    });
}

#[test]
fn restarted_node_keeps_the_data_of_deleted_tables_until_it_reaches_the_catalog_leader() {
    run_test(async |cluster| {
        let kept = two_tables(cluster).await;
        let old = cluster.catalog();
        cluster.stop(2);
        let all = stored(cluster, 2, &old);
        cluster.delete_table("gone").await;
        cluster.delete_table("gone, too").await;
        cluster.network.isolate(2);
        let started = cluster.launch(2).await;
        sleep(15 * SECOND).await;
        assert_eq!(stored(cluster, 2, &old), all);
        assert!(!cluster.node(2).is_ready());
        cluster.network.heal();
        started.await.unwrap().unwrap();
        wait_until("only the kept table is stored", || stored(cluster, 2, &old) == [&kept[..], &kept[..]]).await;
        assert!(cluster.node(2).is_ready());
        assert_deleted_tables_stay_deleted(cluster, &old, &kept).await;
    });
}

#[test]
fn replica_moved_while_node_was_down_is_removed_after_restart() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let partitions = cluster.partitions(cluster.table(spec("t"), 2).await);
        cluster.move_leader(partitions[0], 1).await;
        let old = cluster.catalog();
        cluster.stop(3);
        cluster.move_to(partitions[0], &[1, 2]).await;
        // The node receives the catalog revision that moves its replica away, but is stopped before it removes the
        // replica.
        cluster.start_with_catalog(3, &cluster.catalog()).await;
        cluster.stop(3);
        assert_eq!(stored(cluster, 3, &old), [&partitions[..], &partitions[..]]);
        cluster.network.heal();
        cluster.start(3).await.unwrap();
        wait_until("only the partition that was not moved is stored", || {
            stored(cluster, 3, &old) == [&partitions[1..], &partitions[1..]]
        })
        .await;
    });
}

#[test]
fn node_that_deletes_the_raft_log_of_a_dropped_table_treats_older_catalogs_as_stale() {
    run_test(async |cluster| {
        let kept = two_tables(cluster).await;
        let old = cluster.catalog();
        // No rows were flushed, so only the Raft logs survive the crash.
        cluster.kill(2);
        cluster.delete_table("gone").await;
        cluster.delete_table("gone, too").await;
        cluster.start(2).await.unwrap();
        wait_until("only the kept table has Raft logs", || stored(cluster, 2, &old)[1] == kept).await;
        cluster.kill(2);
        assert!(!LastRemoval::load(cluster.machines[&2].rows.clone()).unwrap().is_after(&cluster.catalog()));
        assert!(LastRemoval::load(cluster.machines[&2].rows.clone()).unwrap().is_after(&old));
    });
}

#[test]
fn node_remembers_the_highest_catalog_revision_at_which_it_removed_a_replica() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let old = cluster.catalog();
        cluster.admit(&[2]).await;
        let (new, rows) = (cluster.catalog(), cluster.machines[&1].rows.clone());
        let removal = LastRemoval::load(rows.clone()).unwrap();
        removal.record(&new).unwrap();
        removal.record(&old).unwrap();
        for removal in [removal, LastRemoval::load(rows).unwrap()] {
            assert_eq!((removal.is_after(&old), removal.is_after(&new)), (true, false));
        }
    });
}

#[test]
fn replica_with_lost_log_never_restarts_and_its_replacement_starts_empty() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let mut groups = cluster.partitions(cluster.table(spec("t"), 2).await);
        groups.push(CATALOG);
        let lost: Vec<_> = groups.iter().map(|group| cluster.replica(3, *group).unwrap().replica).collect();
        cluster.stop(3);
        cluster.machines[&3].log.wipe();
        let drop_loss_reports = |replicas: Vec<ReplicaId>| {
            move |call: &Call| {
                let Payload::Catalog(Message::Change(change)) = &call.payload else { return None };
                matches!(**change, Change::ReplicaLost { replica } if replicas.contains(&replica))
                    .then_some(Delivery::Lost)
            }
        };
        cluster.network.rule(drop_loss_reports(lost.clone()));
        cluster.start(3).await.unwrap();
        sleep(BOOTSTRAP_TIMEOUT).await;
        cluster.network.heal();
        // The node keeps retrying to report its lost replicas, even long after the last catalog change.
        cluster.network.rule(drop_loss_reports(lost[..2].to_vec()));
        sleep(3 * BOOTSTRAP_TIMEOUT).await;
        assert!(cluster.node(3).host.deps.groups.groups().is_empty());
        cluster.network.heal();
        wait_until("the catalog lists all replicas as lost", || {
            lost.iter().all(|replica| cluster.catalog().is_lost(*replica))
        })
        .await;
        remove_leftovers(cluster.node(3).host.clone()).await;
        assert_eq!(
            stator_replica::stored_partitions(&*cluster.machines[&3].rows).unwrap(),
            groups[..2],
            "the rows of lost replicas must be kept, because they may be the last copies"
        );
        for group in groups {
            let plan = cluster.plan(group, &[1, 2, 3]).await;
            sleep(2 * SECOND).await;
            let new = cluster.replica(3, group).unwrap();
            assert_eq!((new.replica, new.last_index, new.applied_index, new.term), (plan.members[2].replica, 0, 0, 0));
            cluster.execute_plan(group, &plan).await;
        }
    });
}

#[test]
fn replica_replaced_while_node_is_isolated_is_recreated_empty() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let partition = cluster.partitions(cluster.table(spec("t"), 1).await)[0];
        cluster.move_leader(partition, 1).await;
        cluster.network.isolate(3);
        cluster.move_to(partition, &[1, 2]).await;
        let plan = cluster.plan(partition, &[1, 2, 3]).await;
        let new = plan.members[2].replica;
        // Add the new member only in the catalog, so that the Raft group sends it no entries.
        cluster.report_plan(partition, plan).await;
        cluster.network.heal();
        wait_until("the new replica is open", || cluster.replica(3, partition).is_some_and(|own| own.replica == new))
            .await;
        sleep(3 * SECOND).await;
        assert_eq!(cluster.replica(3, partition).unwrap().applied_index, 0);
        assert_eq!(cluster.machines[&3].log.replicas(), []);
    });
}

#[test]
fn node_restarted_with_an_outdated_catalog_keeps_the_data_of_its_newer_replica() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let partition = cluster.partitions(cluster.table(spec("t"), 1).await)[0];
        let old = cluster.catalog();
        cluster.move_to(partition, &[1, 2]).await;
        cluster.move_to(partition, &[1, 2, 3]).await;
        sleep(SECOND).await;
        cluster.stop(3);
        cluster.start_with_catalog(3, &old).await;
        assert_eq!(cluster.replica(3, partition), None);
        assert_eq!(stored(cluster, 3, &cluster.catalog()), [[partition], [partition]]);
    });
}

#[test]
fn startup_cleanup_does_not_delete_the_raft_log_of_a_replica_that_is_being_added() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let partition = cluster.partitions(cluster.table(spec("t"), 1).await)[0];
        let plan = cluster.plan(partition, &[1, 2]).await;
        cluster.execute_plan(partition, &plan).await;
        cluster.node(1).host.close().await;
        remove_leftovers(cluster.node(1).host.clone()).await;
        assert!(cluster.machines[&1].log.replicas().contains(&plan.members[1].replica));
    });
}

#[test]
fn node_is_not_ready_until_replicas_are_reconciled_with_catalog() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        cluster.table(spec("t"), 1).await;
        cluster.stop(2);
        cluster.network.set_watch_delivery(2, Delivery::Late(ms(300)));
        let started = cluster.launch(2).await;
        cluster.machines[&2].rows.fail(DiskError::Full { action: "read" });
        started.await.unwrap().unwrap();
        assert!(!cluster.node(2).is_ready());
    });
}

#[test]
fn request_counts_as_in_flight_until_it_is_answered() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        cluster.machines[&1].stalls.send_replace(true);
        let waited = async || {
            let started = Instant::now();
            node.requests().idle(node.environment(), SECOND).await;
            cluster.machines[&1].stalls.send_replace(false);
            started.elapsed()
        };
        assert_eq!(tokio::join!(biased; submit(&node, table, write("a")), waited()).1, SECOND);
        assert_eq!(waited().await, Duration::ZERO);
    });
}

#[test]
fn changing_the_contributor_insights_mode_resets_the_counts_of_only_that_table_or_index() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (table, node) = (cluster.table(indexed(spec("t")), 1).await, cluster.node(1));
        let index = node.catalog().table("t").unwrap().global_indexes[0].id;
        let (all, throttled) = (Some(InsightsMode::AccessedAndThrottledKeys), Some(InsightsMode::ThrottledKeys));
        // After each mode change, one new item is written and read. The last column is the expected request count of
        // [table, index].
        for (number, (of_index, mode, counted)) in [
            (true, all, [0, 1]),
            (false, all, [2, 2]),
            (true, throttled, [4, 0]),
            (true, all, [6, 1]),
            (false, None, [0, 2]),
        ]
        .into_iter()
        .enumerate()
        {
            cluster
                .change(Change::ChangeInsights {
                    table: "t".to_owned(),
                    index: of_index.then(|| "index".to_owned()),
                    mode,
                })
                .await;
            sleep(ms(100)).await;
            for command in [write, get] {
                submit(&node, table, command(&number.to_string())).await.unwrap();
            }
            for (id, counted) in [table, index].into_iter().zip(counted) {
                let top_keys = node.insights_of(NodeId(2), id).await.unwrap();
                assert_eq!(top_keys.iter().map(|key| key.counted.requests).sum::<u64>(), counted, "step {number}");
                assert_eq!(cluster.node(2).insights_of(NodeId(2), id).await, Some(top_keys));
            }
        }
        cluster.admit(&[3]).await;
        sleep(SECOND).await;
        assert_eq!(node.consumed_on(NodeId(1)).await, Some(BTreeMap::new()));
        assert_eq!(
            node.consumed_on(NodeId(2)).await.unwrap()[&index].write,
            10,
            "the index's capacity meter must survive a catalog change"
        );
    });
}
