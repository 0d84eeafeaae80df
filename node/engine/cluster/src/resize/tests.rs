//! Splits and merges on real nodes, with the schedules that `docs/design/resize.md` lists.

mod rules;

use super::*;
use crate::{
    Consistency,
    recovery::{Plan, RecoveryError},
    testing::*,
};
use stator_catalog::Resizes;
use stator_commands::{Command, Reply};
use stator_environment::{Family, KeyRange};
use stator_item::Token;
use stator_replica::Claim;

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn send(node: &Node, table: TableId, pk: &str, command: Command) -> Result<Reply, Refusal> {
    node.partition_client()
        .submit(table, key(pk).position(), command, Consistency::Strong, node.deadline(20 * SECOND))
        .await
}

/// Starts node 1 with the catalog, and nodes 2 to 4 with a table that has all of [`KEYS`].
async fn filled_table(cluster: &mut TestCluster, partitions: u64) -> TableId {
    cluster.add(&[1, 2, 3, 4]).await;
    let table = cluster.table(spec("t"), partitions).await;
    for pk in KEYS {
        send(&cluster.node(1), table, pk, write(pk)).await.unwrap();
    }
    table
}

/// Plans to split a table's only partition, or to merge its two.
async fn plan_resize(cluster: &TestCluster, table: TableId) -> ResizePlan {
    let change = match cluster.partitions(table)[..] {
        [left, right] => ResizeChange::PlanMerge { left, right },
        ref all => {
            let epoch = cluster.catalog().partition(all[0]).unwrap().epoch;
            ResizeChange::PlanSplit { partition: all[0], epoch, cut: Token(1 << 63).start() }
        }
    };
    cluster.change(Change::Resize(change)).await;
    Resizes(&cluster.catalog()).plans().next().unwrap().clone()
}

async fn execute_to_end(node: &Node, plan: &ResizePlan) -> Ended {
    loop {
        match execute(node, plan).await {
            Ok(ended) => return ended,
            Err(_) => sleep(ms(100)).await,
        }
    }
}

async fn assert_has_all_items(cluster: &TestCluster, table: TableId) {
    for pk in KEYS {
        let reply = send(&cluster.node(1), table, pk, get(pk)).await;
        assert!(matches!(&reply, Ok(Reply::Get(got)) if got.item.is_some()), "{pk}: {reply:?}");
    }
}

/// Waits until the node has caught up in all routed partitions, and checks that only those claim rows.
async fn assert_caught_up(cluster: &TestCluster, table: TableId, id: u64) {
    assert_has_all_items(cluster, table).await;
    let (routed, node) = (cluster.partitions(table), cluster.node(id));
    let digest = |node: &Node, partition| node.host.replica(partition).and_then(|replica| replica.digest().ok());
    let is_equal = |partition: &PartitionId| {
        cluster
            .leader(*partition)
            .is_some_and(|leader| digest(&node, *partition) == digest(&cluster.node(leader), *partition))
    };
    wait_until("the node has the leaders' rows", || routed.iter().all(is_equal)).await;
    let mut routed = routed.clone();
    routed.sort();
    assert_eq!(node.host.deps.claims.partitions(|claim| claim != Claim::None), routed);
}

/// Returns a member of the plan that leads none of its sources.
fn follower(cluster: &TestCluster, plan: &ResizePlan) -> u64 {
    (2..=4).find(|id| plan.sources.iter().all(|source| cluster.leader(*source) != Some(*id))).unwrap()
}

/// Prepares the sources and lets all members get ready, without retiring anything.
async fn prepare(cluster: &TestCluster, plan: &ResizePlan) {
    for &source in &plan.sources {
        ask(&cluster.node(1), source, Resize::Prepare(plan.clone())).await.unwrap();
        for id in 2..=4 {
            assert!(matches!(get_ready(&cluster.node(id).host, source, plan.id()).await, Answer::Done));
        }
    }
}

async fn retire(cluster: &TestCluster, plan: &ResizePlan) {
    for &source in &plan.sources {
        assert!(ask(&cluster.node(1), source, Resize::Retire(plan.id())).await.unwrap().is_retired());
    }
}

/// Deletes the sources without waiting for their members.
async fn delete_sources(cluster: &TestCluster, plan: &ResizePlan) {
    for &partition in &plan.sources {
        assert_eq!(ask(&cluster.node(1), partition, Drain::All).await, Ok(true));
        cluster.change(Change::Resize(ResizeChange::Delete { partition })).await;
    }
}

#[test]
fn split_and_merge_under_load_fail_no_write_and_need_no_election_timeout() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let node = cluster.node(1);
        for count in [2, 1] {
            let plan = plan_resize(cluster, table).await;
            let writer = async {
                for pk in KEYS.iter().cycle().take(100) {
                    let started = Instant::now();
                    send(&node, table, pk, write(pk)).await.unwrap();
                    assert!(started.elapsed() < ms(250), "a write took {:?} of simulated time", started.elapsed());
                }
            };
            assert_eq!(tokio::join!(execute(&node, &plan), writer).0, Ok(Ended::Finished));
            assert_eq!(cluster.partitions(table).len(), count);
            delete_sources(cluster, &plan).await;
        }
        for id in 2..=4 {
            assert_caught_up(cluster, table, id).await;
        }
    });
}

#[test]
fn resize_loses_no_item_whenever_all_its_nodes_crash() {
    for (partitions, crash_after) in [1, 2].into_iter().flat_map(|count| (0..90).step_by(3).map(move |at| (count, at)))
    {
        run_test(async |cluster| {
            let table = filled_table(cluster, partitions).await;
            let (plan, node) = (plan_resize(cluster, table).await, cluster.node(1));
            drop(tokio::time::timeout(ms(crash_after), execute(&node, &plan)).await);
            (2..=4).for_each(|id| cluster.kill(id));
            for id in 2..=4 {
                cluster.start(id).await.unwrap();
            }
            if Resizes(&cluster.catalog()).plans().next().is_some() {
                execute_to_end(&node, &plan).await;
            }
            for id in 2..=4 {
                assert_caught_up(cluster, table, id).await;
            }
        });
    }
}

#[test]
fn split_is_cancelled_unless_every_member_is_ready() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let plan = plan_resize(cluster, table).await;
        let down = follower(cluster, &plan);
        cluster.kill(down);
        assert_eq!(
            execute(&cluster.node(1), &plan).await,
            Ok(Ended::Cancelled(format!("node {down} did not respond")))
        );
        // A delayed step of the cancelled plan has no effect.
        assert_eq!(ask(&cluster.node(1), plan.sources[0], Resize::Prepare(plan.clone())).await, Ok(Phase::Idle));
        assert_has_all_items(cluster, table).await;
    });
}

#[test]
fn node_that_misses_a_resize_catches_up_whether_or_not_the_sources_still_exist() {
    for (partitions, deletes_sources) in [(1, false), (1, true), (2, false), (2, true)] {
        run_test(async |cluster| {
            let table = filled_table(cluster, partitions).await;
            let plan = plan_resize(cluster, table).await;
            prepare(cluster, &plan).await;
            let late = follower(cluster, &plan);
            cluster.kill(late);
            retire(cluster, &plan).await;
            assert_eq!(execute_to_end(&cluster.node(1), &plan).await, Ended::Finished);
            send(&cluster.node(1), table, "new", write("new")).await.unwrap();
            if deletes_sources {
                delete_sources(cluster, &plan).await;
            }
            cluster.start(late).await.unwrap();
            assert_caught_up(cluster, table, late).await;
        });
    }
}

#[test]
fn source_is_kept_until_a_member_that_missed_the_split_has_caught_up_or_is_removed() {
    for returns in [true, false] {
        run_test(async |cluster| {
            let table = filled_table(cluster, 1).await;
            let (plan, node) = (plan_resize(cluster, table).await, cluster.node(1));
            prepare(cluster, &plan).await;
            let late = follower(cluster, &plan);
            cluster.kill(late);
            retire(cluster, &plan).await;
            execute_to_end(&node, &plan).await;
            let source = cluster.catalog().partition(plan.sources[0]).unwrap().clone();
            sleep(SECOND).await;
            assert_eq!(delete_retired(&node, &source).await, Ok(false));
            if returns {
                cluster.start(late).await.unwrap();
                assert_caught_up(cluster, table, late).await;
            } else {
                cluster.change(Change::RemoveNode { id: NodeId(late) }).await;
                sleep(SECOND).await;
            }
            assert_eq!(delete_retired(&node, &source).await, Ok(true));
        });
    }
}

#[test]
fn moving_a_retired_partition_neither_copies_nor_deletes_items() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let plan = plan_resize(cluster, table).await;
        execute_to_end(&cluster.node(1), &plan).await;
        cluster.move_to(plan.sources[0], &[1, 2, 3]).await;
        wait_until("node 4 has removed the source", || cluster.replica(4, plan.sources[0]).is_none()).await;
        assert!(cluster.node(1).host.replica(plan.sources[0]).unwrap().is_retired());
        cluster.machines[&1].rows.flush().unwrap();
        assert_eq!(
            cluster.machines[&1].rows.size(Family::Items, &KeyRange { start: Default::default(), end: None }),
            0
        );
        assert_caught_up(cluster, table, 4).await;
    });
}

#[test]
fn node_that_restarts_with_a_catalog_from_before_the_plan_keeps_its_successors() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let (old, plan) = (cluster.catalog(), plan_resize(cluster, table).await);
        execute_to_end(&cluster.node(1), &plan).await;
        assert_caught_up(cluster, table, 4).await;
        cluster.kill(4);
        cluster.start_with_catalog(4, &old).await;
        assert!(
            plan.successors.iter().all(|successor| cluster.node(4).host.deps.claims.of(successor.id) != Claim::None)
        );
    });
}

#[test]
fn recovery_from_one_replica_keeps_all_items_at_every_step_of_a_resize() {
    for (partitions, steps) in [1, 2].into_iter().flat_map(|count| (0..4).map(move |steps| (count, steps))) {
        run_test(async |cluster| {
            let table = filled_table(cluster, partitions).await;
            let (plan, node) = (plan_resize(cluster, table).await, cluster.node(1));
            prepare(cluster, &plan).await;
            let survivor = follower(cluster, &plan);
            // From step 2 on, the survivor misses the retirement. In step 3, the catalog knows of it.
            if steps >= 2 {
                cluster.kill(survivor);
            }
            if steps >= 1 {
                retire(cluster, &plan).await;
                sleep(SECOND).await;
            }
            if steps == 3 {
                execute_to_end(&node, &plan).await;
            }
            (2..=4).filter(|id| *id != survivor).for_each(|id| cluster.kill(id));
            if steps >= 2 {
                cluster.start(survivor).await.unwrap();
            }
            sleep(3 * SECOND).await;
            let lost = (2..=4).filter(|id| *id != survivor).map(NodeId).collect();
            let recovery = Plan::compute(&node).await.unwrap().execute(&node, &lost).await.unwrap();
            assert_eq!(recovery.losses["t"].emptied, 0);
            if steps == 3 {
                retire(cluster, &plan).await;
            } else {
                execute_to_end(&node, &plan).await;
            }
            assert_caught_up(cluster, table, survivor).await;
        });
    }
}

#[test]
fn replica_reports_an_unapplied_retirement_if_it_lost_its_majority_before_the_commit() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let plan = plan_resize(cluster, table).await;
        prepare(cluster, &plan).await;
        let leader = cluster.leader(plan.sources[0]).unwrap();
        let replica = cluster.node(leader).host.replica(plan.sources[0]).unwrap();
        assert!(!replica.has_unapplied_retirement().unwrap());
        (2..=4).filter(|id| *id != leader).for_each(|id| cluster.kill(id));
        assert!(ask(&cluster.node(leader), plan.sources[0], Resize::Retire(plan.id())).await.is_err());
        assert!(!replica.is_retired() && replica.has_unapplied_retirement().unwrap());
    });
}

#[test]
fn merge_is_finished_if_only_its_right_source_has_retired() {
    for is_overdue in [false, true] {
        run_test(async |cluster| {
            let table = filled_table(cluster, 2).await;
            let (plan, node) = (plan_resize(cluster, table).await, cluster.node(1));
            prepare(cluster, &plan).await;
            // `stator recover` leaves this state if the survivor has missed only the left source's retirement.
            assert!(ask(&node, plan.sources[1], Resize::Retire(plan.id())).await.unwrap().is_retired());
            if is_overdue {
                assert_eq!(cancel_or_complete(&node, &plan).await, Ok(true));
            }
            assert_eq!(execute_to_end(&node, &plan).await, Ended::Finished);
            assert_has_all_items(cluster, table).await;
        });
    }
}

#[test]
fn recovery_is_refused_if_the_surviving_catalog_has_missed_a_split() {
    for has_plan in [false, true] {
        run_test(async |cluster| {
            let table = filled_table(cluster, 1).await;
            cluster.add(&[5, 6]).await;
            cluster.move_to(CATALOG, &[1, 5, 6]).await;
            sleep(2 * SECOND).await;
            if !has_plan {
                cluster.stop(6);
            }
            let plan = plan_resize(cluster, table).await;
            if has_plan {
                sleep(2 * SECOND).await;
                cluster.stop(6);
            }
            execute_to_end(&cluster.node(1), &plan).await;
            if has_plan {
                delete_sources(cluster, &plan).await;
                sleep(2 * SECOND).await;
            }
            cluster.kill(1);
            cluster.kill(5);
            drop(cluster.launch(6).await);
            sleep(3 * SECOND).await;
            let refusal = Plan::compute(&cluster.node(2)).await.err();
            assert!(matches!(refusal, Some(RecoveryError::CatalogBehind { .. })), "{refusal:?}");
        });
    }
}

#[test]
fn reconciliation_with_a_catalog_from_before_the_plan_keeps_successors_that_were_just_built() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let (old, plan) = (cluster.catalog(), plan_resize(cluster, table).await);
        prepare(cluster, &plan).await;
        let host = cluster.node(follower(cluster, &plan)).host.clone();
        // The test acts as a pass that read the catalog before the plan, and runs only after the retirement.
        let _pass = host.reconcile_lock.lock().await;
        retire(cluster, &plan).await;
        let claims = &host.deps.claims;
        wait_until("the follower has retired", || matches!(claims.of(plan.sources[0]), Claim::Final(_))).await;
        stator_replica::build_successors(&*host.deps.rows, claims, host.node).unwrap();
        let successors: Vec<PartitionId> = plan.successors.iter().map(|successor| successor.id).collect();
        host.remove_unassigned(successors.clone(), &old, true).await.unwrap();
        assert!(successors.iter().all(|successor| claims.of(*successor) != Claim::None));
    });
}

#[test]
fn member_creates_no_log_for_a_successor_while_replicas_are_being_opened() {
    run_test(async |cluster| {
        let table = filled_table(cluster, 1).await;
        let plan = plan_resize(cluster, table).await;
        let (source, host) = (plan.sources[0], cluster.node(2).host.clone());
        ask(&cluster.node(1), source, Resize::Prepare(plan.clone())).await.unwrap();
        let (logs_count, pass) = (host.log.replicas().len(), host.reconcile_lock.lock().await);
        drop(tokio::time::timeout(2 * SECOND, get_ready(&host, source, plan.id())).await);
        assert_eq!(host.log.replicas().len(), logs_count);
        drop(pass);
        assert!(matches!(get_ready(&host, source, plan.id()).await, Answer::Done));
        assert_eq!(host.log.replicas().len(), logs_count + 2);
    });
}
