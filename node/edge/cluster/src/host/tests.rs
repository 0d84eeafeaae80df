use super::*;
use crate::{catalog::Message, leftovers::remove_leftovers, testing::*};
use stator_catalog::InsightsMode;
use stator_environment::{Family, KeyRange};

/// The partitions whose rows and whose logs the machine has.
fn stored(bench: &Bench, id: u64, catalog: &Catalog) -> [Vec<PartitionId>; 2] {
    let machine = &bench.machines[&id];
    let has_log = |member: &Member| machine.log.replicas().contains(&member.replica);
    let logged = catalog.partitions().filter(|partition| partition.members.iter().any(has_log));
    [stator_replica::stored_partitions(&*machine.rows).unwrap(), logged.map(|partition| partition.id).collect()]
}

/// Two tables on node 2, of which only the second is to be kept; the partitions of that one.
async fn two_tables(bench: &mut Bench) -> Vec<PartitionId> {
    bench.add(&[1, 2]).await;
    let gone = bench.table(spec("gone"), 1).await;
    submit(&bench.node(2), gone, write("a")).await.unwrap();
    let kept = bench.table(spec("kept"), 2).await;
    bench.table(spec("gone, too"), 3).await;
    bench.partitions(kept)
}

/// Starts node 2 with a catalog that still has deleted tables, and nothing else.
async fn assert_no_comeback(bench: &mut Bench, old: &Catalog, kept: &[PartitionId]) {
    bench.kill(2);
    bench.start_by(2, old).await;
    let open: Vec<_> = bench.node(2).replicas().iter().map(|replica| replica.description().id).collect();
    assert_eq!(open, kept);
    assert_eq!(stored(bench, 2, old), [kept, kept]);
    assert_eq!(bench.machines[&2].rows.size(Family::Items, &KeyRange { start: Default::default(), end: None }), 0);
}

#[test]
fn a_deleted_table_leaves_nothing_and_no_old_catalog_brings_it_back() {
    play(async |bench| {
        let kept = two_tables(bench).await;
        let (old, node) = (bench.catalog(), bench.node(2));
        let changes = node.places().changes();
        bench.delete_table("gone").await;
        bench.delete_table("gone, too").await;
        sleep(SECOND).await;
        assert!(changes.has_changed().unwrap());
        assert_eq!((node.replicas().len(), node.host.parts.groups.groups().len()), (2, 2));
        assert_eq!(Vec::from_iter(node.meters().consumed().into_keys()), [old.table("kept").unwrap().id]);
        assert_no_comeback(bench, &old, &kept).await;
    });
}

#[test]
fn what_was_deleted_while_the_node_was_down_goes_when_the_leader_of_the_catalog_says_so() {
    play(async |bench| {
        let kept = two_tables(bench).await;
        let old = bench.catalog();
        bench.stop(2);
        let all = stored(bench, 2, &old);
        bench.delete_table("gone").await;
        bench.delete_table("gone, too").await;
        bench.wires.isolate(2);
        let started = bench.launch(2).await;
        sleep(15 * SECOND).await;
        assert_eq!(stored(bench, 2, &old), all);
        assert!(!bench.node(2).is_ready());
        bench.wires.mend();
        started.await.unwrap().unwrap();
        until("only one table", || stored(bench, 2, &old) == [&kept[..], &kept[..]]).await;
        assert!(bench.node(2).is_ready());
        assert_no_comeback(bench, &old, &kept).await;
    });
}

#[test]
fn what_was_moved_away_while_the_node_was_down_goes_too() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let partitions = bench.partitions(bench.table(spec("t"), 2).await);
        bench.lead_on(partitions[0], 1).await;
        let old = bench.catalog();
        bench.stop(3);
        bench.move_to(partitions[0], &[1, 2]).await;
        // The node has heard of the move, and was stopped before it followed.
        bench.start_by(3, &bench.catalog()).await;
        bench.stop(3);
        assert_eq!(stored(bench, 3, &old), [&partitions[..], &partitions[..]]);
        bench.wires.mend();
        bench.start(3).await.unwrap();
        until("only the other partition", || stored(bench, 3, &old) == [&partitions[1..], &partitions[1..]]).await;
    });
}

#[test]
fn a_replica_whose_log_went_while_the_node_was_down_does_not_come_back_empty() {
    play(async |bench| {
        let kept = two_tables(bench).await;
        let old = bench.catalog();
        // Nothing was flushed: only logs are left.
        bench.kill(2);
        bench.delete_table("gone").await;
        bench.delete_table("gone, too").await;
        bench.start(2).await.unwrap();
        until("only one table", || stored(bench, 2, &old)[1] == kept).await;
        bench.kill(2);
        assert!(!LastRemoval::load(bench.machines[&2].rows.clone()).unwrap().is_after(&bench.catalog()));
        assert!(LastRemoval::load(bench.machines[&2].rows.clone()).unwrap().is_after(&old));
    });
}

#[test]
fn the_last_removal_is_never_set_back() {
    play(async |bench| {
        bench.add(&[1]).await;
        let old = bench.catalog();
        bench.admit(&[2]).await;
        let (new, rows) = (bench.catalog(), bench.machines[&1].rows.clone());
        let removal = LastRemoval::load(rows.clone()).unwrap();
        removal.note(&new).unwrap();
        removal.note(&old).unwrap();
        for removal in [removal, LastRemoval::load(rows).unwrap()] {
            assert_eq!((removal.is_after(&old), removal.is_after(&new)), (true, false));
        }
    });
}

#[test]
fn replicas_without_their_logs_never_run_again_and_their_successors_begin_empty() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let mut groups = bench.partitions(bench.table(spec("t"), 2).await);
        groups.push(CATALOG);
        let lost: Vec<_> = groups.iter().map(|group| bench.replica(3, *group).unwrap().replica).collect();
        bench.stop(3);
        bench.machines[&3].log.wipe();
        let unheard = |replicas: Vec<ReplicaId>| {
            move |call: &Call| {
                let Said::Catalog(Message::Change(change)) = &call.said else { return None };
                matches!(**change, Change::ReplicaLost { replica } if replicas.contains(&replica)).then_some(Fate::Lost)
            }
        };
        bench.wires.rule(unheard(lost.clone()));
        bench.start(3).await.unwrap();
        sleep(FOUND_MAX).await;
        bench.wires.mend();
        // The node goes on trying, also when the catalog has long stopped changing.
        bench.wires.rule(unheard(lost[..2].to_vec()));
        sleep(3 * FOUND_MAX).await;
        assert!(bench.node(3).host.parts.groups.groups().is_empty());
        bench.wires.mend();
        until("the catalog knows", || lost.iter().all(|replica| bench.catalog().is_lost(*replica))).await;
        remove_leftovers(bench.node(3).host.clone()).await;
        assert_eq!(
            stator_replica::stored_partitions(&*bench.machines[&3].rows).unwrap(),
            groups[..2],
            "they may be the last copies"
        );
        for group in groups {
            let plan = bench.plan(group, &[1, 2, 3]).await;
            sleep(2 * SECOND).await;
            let new = bench.replica(3, group).unwrap();
            assert_eq!((new.replica, new.last_index, new.applied_index, new.term), (plan.members[2].replica, 0, 0, 0));
            bench.follow(group, &plan).await;
        }
    });
}

#[test]
fn a_replica_that_is_replaced_while_its_node_hears_nothing_makes_room_for_the_new_one() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let partition = bench.partitions(bench.table(spec("t"), 1).await)[0];
        bench.lead_on(partition, 1).await;
        bench.wires.isolate(3);
        bench.move_to(partition, &[1, 2]).await;
        let plan = bench.plan(partition, &[1, 2, 3]).await;
        let new = plan.members[2].replica;
        // Only the catalog has the new member, so that the group sends it nothing.
        bench.report_plan(partition, plan).await;
        bench.wires.mend();
        until("the new replica", || bench.replica(3, partition).is_some_and(|own| own.replica == new)).await;
        sleep(3 * SECOND).await;
        assert_eq!(bench.replica(3, partition).unwrap().applied_index, 0);
        assert_eq!(bench.machines[&3].log.replicas(), []);
    });
}

#[test]
fn an_old_catalog_that_names_a_former_replica_does_not_cost_its_successor_the_rows() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let partition = bench.partitions(bench.table(spec("t"), 1).await)[0];
        let old = bench.catalog();
        bench.move_to(partition, &[1, 2]).await;
        bench.move_to(partition, &[1, 2, 3]).await;
        sleep(SECOND).await;
        bench.stop(3);
        bench.start_by(3, &old).await;
        assert_eq!(bench.replica(3, partition), None);
        assert_eq!(stored(bench, 3, &bench.catalog()), [[partition], [partition]]);
    });
}

#[test]
fn the_log_of_a_planned_replica_is_no_leftover_while_it_is_not_open() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let partition = bench.partitions(bench.table(spec("t"), 1).await)[0];
        let plan = bench.plan(partition, &[1, 2]).await;
        bench.follow(partition, &plan).await;
        bench.node(1).host.close().await;
        remove_leftovers(bench.node(1).host.clone()).await;
        assert!(bench.machines[&1].log.replicas().contains(&plan.members[1].replica));
    });
}

#[test]
fn a_node_that_knows_the_catalog_is_not_ready_before_its_replicas_have_followed_it() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        bench.table(spec("t"), 1).await;
        bench.stop(2);
        bench.wires.watches_of(2, Fate::Late(ms(300)));
        let started = bench.launch(2).await;
        bench.machines[&2].rows.fail(DiskError::Full { action: "read" });
        started.await.unwrap().unwrap();
        assert!(!bench.node(2).is_ready());
    });
}

#[test]
fn a_request_counts_as_under_way_until_it_is_answered() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(1));
        bench.machines[&1].stalls.send_replace(true);
        let waited = async || {
            let begun = Instant::now();
            node.requests().idle(node.environment(), SECOND).await;
            bench.machines[&1].stalls.send_replace(false);
            begun.elapsed()
        };
        assert_eq!(tokio::join!(biased; submit(&node, table, write("a")), waited()).1, SECOND);
        assert_eq!(waited().await, Duration::ZERO);
    });
}

#[test]
fn keys_are_counted_for_each_table_and_index_from_when_its_mode_was_set() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let (table, node) = (bench.table(indexed(spec("t")), 1).await, bench.node(1));
        let index = node.catalog().table("t").unwrap().global_indexes[0].id;
        let (all, throttled) = (Some(InsightsMode::AccessedAndThrottledKeys), Some(InsightsMode::ThrottledKeys));
        // After each change one new item is written and read: the requests that the table and the index have counted then.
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
            bench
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
                let told = node.insights_of(NodeId(2), id).await.unwrap();
                assert_eq!(told.iter().map(|key| key.counted.requests).sum::<u64>(), counted, "step {number}");
                assert_eq!(bench.node(2).insights_of(NodeId(2), id).await, Some(told));
            }
        }
        bench.admit(&[3]).await;
        sleep(SECOND).await;
        assert_eq!(node.consumed_on(NodeId(1)).await, Some(BTreeMap::new()));
        assert_eq!(node.consumed_on(NodeId(2)).await.unwrap()[&index].write, 10, "an index keeps its meter");
    });
}
