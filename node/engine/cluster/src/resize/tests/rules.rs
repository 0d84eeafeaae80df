//! Shows that each rule of the protocol is needed: a schedule passes, and fails with the mutant that breaks the rule.

use super::*;

#[test]
#[cfg(debug_assertions)]
fn each_schedule_passes_and_fails_without_its_rule() {
    let survives = |mutant: &&Mutant| {
        let schedule: fn() = match mutant {
            Mutant::KeepLeaseWhileRetiring => isolated_leader_serves_no_strong_read_after_proposing_to_retire,
            Mutant::StartSuccessorBeforeFlush => successors_survive_a_crash_after_their_source_is_deleted,
            Mutant::PurgeDuringResize => log_of_a_prepared_source_is_not_purged,
            Mutant::RetireWithoutAllMembers | Mutant::CancelInCatalogOnly => {
                split_is_cancelled_unless_every_member_is_ready
            }
            Mutant::FinishResizeEarly => split_is_not_finished_while_only_a_minority_has_the_successors,
            Mutant::RemoveByStaleCatalog => node_that_restarts_with_a_catalog_from_before_the_plan_keeps_its_successors,
            Mutant::ClearByRange | Mutant::ReplayRetiredLog => {
                moving_a_retired_partition_neither_copies_nor_deletes_items
            }
            Mutant::OpenOverClaim | Mutant::OpenRetiredEarly => {
                descendants_stay_closed_until_their_ancestor_has_retired
            }
            other => panic!("{other:?} has no schedule"),
        };
        stator_mutants::activate(Some(**mutant));
        let outcome = std::panic::catch_unwind(schedule);
        stator_mutants::activate(None);
        outcome.is_ok()
    };
    assert_eq!(Vec::from_iter(Mutant::OF_RESIZES.iter().filter(survives)), Vec::<&Mutant>::new());
}

/// Prepares a split of a new table. Returns the table, the plan and the source's leader.
async fn prepared_split(cluster: &mut TestCluster) -> (TableId, ResizePlan, u64) {
    let table = filled_table(cluster, 1).await;
    let plan = plan_resize(cluster, table).await;
    prepare(cluster, &plan).await;
    let leader = cluster.leader(plan.sources[0]).unwrap();
    (table, plan, leader)
}

#[test]
fn isolated_leader_serves_no_strong_read_after_proposing_to_retire() {
    run_test(async |cluster| {
        let (_, plan, leader) = prepared_split(cluster).await;
        let source = cluster.node(leader).host.replica(plan.sources[0]).unwrap();
        cluster.network.isolate(leader);
        drop(tokio::time::timeout(ms(20), source.ask(Resize::Retire(plan.id()))).await);
        assert!(source.group().lease().is_some());
        let read = tokio::time::timeout(ms(100), source.ask(stator_commands::items::Count)).await;
        assert!(!matches!(read, Ok(Ok(_))), "{read:?}");
    });
}

#[test]
fn successors_survive_a_crash_after_their_source_is_deleted() {
    run_test(async |cluster| {
        let (table, plan, _) = prepared_split(cluster).await;
        execute_to_end(&cluster.node(1), &plan).await;
        (2..=4).for_each(|id| cluster.kill(id));
        cluster.change(Change::Resize(ResizeChange::Delete { partition: plan.sources[0] })).await;
        for id in 2..=4 {
            cluster.start(id).await.unwrap();
        }
        assert_has_all_items(cluster, table).await;
    });
}

#[test]
fn log_of_a_prepared_source_is_not_purged() {
    run_test(async |cluster| {
        let (_, plan, leader) = prepared_split(cluster).await;
        let source = cluster.node(leader).host.replica(plan.sources[0]).unwrap();
        assert!(source.purge_log_start(SECOND).await.is_err());
        assert_eq!(cancel_or_complete(&cluster.node(1), &plan).await, Ok(false));
        source.purge_log_start(SECOND).await.unwrap();
    });
}

#[test]
fn split_is_not_finished_while_only_a_minority_has_the_successors() {
    run_test(async |cluster| {
        let (_, plan, leader) = prepared_split(cluster).await;
        let followers: Vec<_> = (2..=4).filter(|id| *id != leader).map(|id| cluster.node(id)).collect();
        // Holding this lock keeps a node from building successors.
        let _locks = join_all(followers.iter().map(|follower| follower.host.reconcile_lock.lock())).await;
        retire(cluster, &plan).await;
        assert!(execute(&cluster.node(1), &plan).await.is_err());
    });
}

#[test]
fn descendants_stay_closed_until_their_ancestor_has_retired() {
    run_test(async |cluster| {
        let (table, plan, _) = prepared_split(cluster).await;
        let late = follower(cluster, &plan);
        cluster
            .network
            .rule(move |call| (call.to == late && matches!(call.payload, Payload::Raft)).then_some(Delivery::Lost));
        cluster
            .network
            .rule(move |call| (call.from == late && matches!(call.payload, Payload::Raft)).then_some(Delivery::Lost));
        execute_to_end(&cluster.node(1), &plan).await;
        // Retire the left successor in the catalog only, because the late node could not get ready for its split.
        let PartitionDescription { id, epoch, .. } = plan.successors[0];
        cluster.change(Change::Resize(ResizeChange::PlanSplit { partition: id, epoch, cut: Token(1).start() })).await;
        let second = Resizes(&cluster.catalog()).plan_of(id).unwrap().id();
        let host = cluster.node(late).host.clone();
        sleep(SECOND).await;
        cluster.change(Change::Resize(ResizeChange::Finish { plan: second })).await;
        sleep(2 * SECOND).await;
        assert_eq!(cluster.node(late).catalog().routing().partitions(table).count(), 3);
        assert_eq!(Vec::from_iter(host.all().iter().map(|replica| replica.description().id)), plan.sources);
    });
}
