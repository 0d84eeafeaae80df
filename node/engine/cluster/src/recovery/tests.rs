use super::*;
use crate::testing::*;
use stator_catalog::{ResizeChange, ResizePlan};
use stator_commands::{Reply, items::GetReply};
use stator_item::Token;

fn surviving_state(has_lease: bool, term: u64, index: u64, written_ms: u64) -> SurvivingState {
    SurvivingState { has_lease, log_end: LogPosition { term, index }, written_ms }
}

/// Fakes a live node that reports these replicas to `stator recover`.
fn fake_survivor(cluster: &TestCluster, id: u64, known_revision: u64, replicas: BTreeMap<ReplicaId, SurvivingState>) {
    fake_survivor_with(cluster, id, known_revision, replicas, StoredReplicas::default());
}

fn fake_survivor_with(
    cluster: &TestCluster,
    id: u64,
    known_revision: u64,
    replicas: BTreeMap<ReplicaId, SurvivingState>,
    stored: StoredReplicas,
) {
    cluster.fake_heartbeats(id, 0, &[]);
    let inventory = move || Answer::Inventory(Inventory { catalog: None, known_revision, replicas: replicas.clone() });
    cluster.network.answer(id, move |message| match message {
        Message::Inventory => Some(inventory()),
        Message::Claims => Some(Answer::Claims(stored.clone())),
        _ => None,
    });
}

/// Creates a partition on nodes 2 to 4 with a planned move to nodes 2, 5 and 6. These nodes, and the DAX-only node 7,
/// are listed in the catalog but do not run.
async fn partition_with_planned_move(cluster: &mut TestCluster) -> (PartitionId, impl Fn(u64) -> Member + use<>) {
    cluster.add(&[1]).await;
    cluster.admit(&[2, 3, 4, 5, 6]).await;
    cluster.admit_accelerator(7).await;
    let partition = cluster.partitions(cluster.catalog_only_table(spec("t"), 1).await.id)[0];
    cluster.plan(partition, &[2, 5, 6]).await;
    let catalog = cluster.catalog();
    (partition, move |id| catalog.member_on(partition, NodeId(id)).unwrap())
}

#[test]
fn recovery_prefers_the_leaseholder_and_then_the_replica_with_the_newest_log() {
    run_test(async |cluster| {
        let (partition, member) = partition_with_planned_move(cluster).await;
        // The Raft group still waits for node 4 after that node is removed from the cluster.
        cluster.change(Change::RemoveNode { id: NodeId(4) }).await;
        for (better, worse) in [
            (surviving_state(true, 1, 1, 1), surviving_state(false, 2, 2, 2)),
            (surviving_state(false, 2, 1, 1), surviving_state(false, 1, 2, 2)),
            (surviving_state(false, 1, 2, 1), surviving_state(false, 1, 1, 2)),
        ] {
            // If only nodes 2 and 3 survive, the planned membership has no majority. If only nodes 2 and 5 survive, the
            // current membership has none.
            for (best, other, lost) in [(2, 3, [4, 5, 6]), (3, 2, [4, 5, 6]), (5, 2, [3, 4, 6])] {
                cluster.network.heal();
                fake_survivor(cluster, best, 98, [(member(best).replica, better)].into());
                fake_survivor(
                    cluster,
                    other,
                    99,
                    [(member(other).replica, worse), (ReplicaId(77), surviving_state(true, 9, 9, 9))].into(),
                );
                let groups = [(partition, Some(Survivor { member: member(best), written_ms: 1 }))].into();
                let plan = Plan::compute(&cluster.node(1)).await.unwrap();
                assert_eq!(plan.change, Recover { lost: nodes(&lost), groups, known_revision: 99 });
            }
        }
    });
}

#[test]
fn recovery_reports_table_as_incomplete_if_only_surviving_replica_was_being_added() {
    run_test(async |cluster| {
        let (_, member) = partition_with_planned_move(cluster).await;
        for (id, is_incomplete) in [(2, false), (3, false), (5, true)] {
            cluster.network.heal();
            fake_survivor(cluster, id, 0, [(member(id).replica, surviving_state(false, 1, 1, 1))].into());
            let plan = Plan::compute(&cluster.node(1)).await.unwrap();
            assert_eq!(plan.incomplete_tables.contains("t"), is_incomplete, "node {id}");
        }
    });
}

#[test]
fn recovery_fails_if_the_given_lost_nodes_are_wrong_or_a_live_node_fails_a_request() {
    run_test(async |cluster| {
        let (_, member) = partition_with_planned_move(cluster).await;
        let (node, before) = (cluster.node(1), cluster.catalog());
        let recover = async |lost: &[u64]| Plan::compute(&node).await?.execute(&node, &nodes(lost)).await;
        let has_failed = |outcome| matches!(outcome, Err(RecoveryError::Failed { node: NodeId(2), .. }));
        cluster.fake_heartbeats(2, 0, &[]);
        assert!(has_failed(recover(&[2, 3, 4, 5, 6]).await), "recovery must fail if a live node returns no inventory");
        fake_survivor(cluster, 2, 0, [(member(2).replica, surviving_state(false, 1, 1, 1))].into());
        for named in [&[3, 4, 5][..], &[2, 3, 4, 5, 6]] {
            assert!(matches!(
                recover(named).await,
                Err(RecoveryError::LostNodesMismatch(unresponsive)) if unresponsive == nodes(&[3, 4, 5, 6])
            ));
        }
        assert!(
            has_failed(recover(&[3, 4, 5, 6]).await),
            "recovery must fail if the surviving replica does not restart"
        );
        assert_eq!(cluster.catalog(), before);

        let mut answers = vec![Answer::Done, Answer::Failed("the replica is not open yet".to_owned())];
        cluster.network.answer(2, move |message| {
            if matches!(message, Message::RestartAsSoleMember { .. }) { answers.pop() } else { None }
        });
        assert_eq!(recover(&[3, 4, 5, 6]).await.unwrap().lost, nodes(&[3, 4, 5, 6]));
        assert!(matches!(Plan::compute(&node).await, Err(RecoveryError::NotNeeded)));
    });
}

#[test]
fn cluster_recovery_started_on_an_outdated_node_uses_the_newer_replicas_of_other_nodes() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3, 4, 5]).await;
        let table = cluster.table(spec("t"), 1).await;
        cluster.move_to(cluster.partitions(table)[0], &[1, 2, 3, 4, 5]).await;
        cluster.stop(1);
        submit(&cluster.node(2), table, write("a")).await.unwrap();
        cluster.add(&[6]).await;
        sleep(SECOND).await;
        let written_ms = cluster.node(2).replicas()[0].applied(|state| state.last_timestamp().wall_ms).unwrap();
        (3..=5).for_each(|id| cluster.kill(id));

        // Node 1 does not know the address of node 6, and receives no newer copy of the catalog.
        let sixth = cluster.machines.remove(&6).unwrap();
        cluster.network.set_watch_delivery(1, Delivery::Lost);
        cluster.network.rule(|call| matches!(call.payload, Payload::Raft).then_some(Delivery::Lost));
        drop(cluster.launch(1).await);
        cluster.machines.insert(6, sixth);
        sleep(SECOND).await;
        let node = cluster.node(1);
        let plan = Plan::compute(&node).await.unwrap();
        assert!(cluster.network.addresses.lock().contains_key(&(1, 6)));
        assert!(plan.change.groups.values().all(|survivor| survivor.unwrap().member.node == NodeId(2)));
        assert_eq!(plan.record.losses["t"].written_ms, written_ms);
        cluster.network.heal();
        plan.execute(&node, &nodes(&[3, 4, 5])).await.unwrap();
        let restarted = cluster.network.take(|call| {
            if let Payload::Catalog(Message::RestartAsSoleMember { replica }) = call.payload {
                Some(replica)
            } else {
                None
            }
        });
        assert_eq!(
            restarted[0],
            cluster.replica(2, CATALOG).unwrap().replica,
            "the catalog's group must be restarted first"
        );
        assert!(matches!(submit(&node, table, get("a")).await, Ok(Reply::Get(GetReply { item: Some(_), .. }))));
    });
}

#[test]
fn recovery_from_a_lost_majority_sees_catalog_changes_that_were_never_committed() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let node = cluster.node(1);
        let has_lease =
            || inventory(&node.host).unwrap().replicas.values().all(|surviving_state| surviving_state.has_lease);
        assert!(has_lease());
        cluster.kill(2);
        cluster.kill(3);
        node.change(create(spec("t"), 1), node.deadline(2 * SECOND)).await.unwrap_err();
        assert!(!has_lease());
        let whole = newest_catalog(&inventories(&node, &node.catalog()).await.unwrap()).unwrap();
        assert!(whole.table("t").is_some() && node.catalog().table("t").is_none());
        assert_eq!(inventory(&node.host).unwrap().known_revision, node.catalog().revision());
        node.host.last_removal.record(&whole).unwrap();
        assert_eq!(inventory(&node.host).unwrap().known_revision, whole.revision());
    });
}

#[test]
fn recovery_on_node_without_catalog_fetches_it_from_contact_nodes() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        cluster.kill(2);
        cluster.network.set_watch_delivery(2, Delivery::Lost);
        drop(cluster.launch(2).await);
        assert!(matches!(Plan::compute(&cluster.node(2)).await, Err(RecoveryError::NotNeeded)));
        cluster.kill(1);
        assert!(matches!(Plan::compute(&cluster.node(2)).await, Err(RecoveryError::NoCatalog)));
    });
}

#[test]
fn recovery_fetches_a_large_catalog_in_pieces() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (secret, description) = (stator_catalog::Secret("s".into()), "x".repeat(1 << 20));
        cluster.change(Change::CreateAccessKey { id: "large".to_owned(), secret, description, is_root: false }).await;
        let (first, second) = (cluster.node(1), cluster.node(2));
        assert!(matches!(answer_with_inventory(&first.host), Ok(Answer::InventoryWithPiece(..))));
        let fetched = newest_catalog(&inventories(&second, &second.catalog()).await.unwrap()).unwrap();
        assert_eq!(fetched.encode(), first.catalog().encode());
    });
}

/// Plans to split the only partition of a table, or to merge its two. Its nodes 2 to 4 do not run.
async fn planned_resize(cluster: &mut TestCluster, partitions: u64) -> ResizePlan {
    cluster.add(&[1]).await;
    cluster.admit(&[2, 3, 4]).await;
    let ids = cluster.partitions(cluster.catalog_only_table(spec("t"), partitions).await.id);
    let change = match ids[..] {
        [left, right] => ResizeChange::PlanMerge { left, right },
        _ => ResizeChange::PlanSplit { partition: ids[0], epoch: 1, cut: Token(1 << 63).start() },
    };
    cluster.change(Change::Resize(change)).await;
    let catalog = cluster.catalog();
    Resizes(&catalog).plan_of(ids[0]).unwrap().clone()
}

/// Returns the stored replicas of a node that is ready for the plan, and has not retired its sources.
fn ready_for(plan: &ResizePlan) -> StoredReplicas {
    StoredReplicas {
        claims: plan.sources.iter().map(|source| (*source, plan.successors[0].table)).collect(),
        complete: plan.sources.iter().copied().collect(),
        retired: BTreeSet::new(),
        retiring: BTreeSet::new(),
        logs: plan.successors.iter().flat_map(|successor| &successor.members).map(|member| member.replica).collect(),
    }
}

/// Returns the stored replicas of a node whose first source was retired by a snapshot, and so owns no rows.
fn retired_by_snapshot(plan: &ResizePlan) -> StoredReplicas {
    let mut stored = ready_for(plan);
    stored.claims.remove(&plan.sources[0]);
    stored.retired.insert(plan.sources[0]);
    stored
}

/// Computes a recovery in which node 2 survives with log entries of the plan's sources, but none of its successors.
async fn recovery_from(
    cluster: &TestCluster,
    plan: &ResizePlan,
    stored: StoredReplicas,
) -> Result<Plan, RecoveryError> {
    let catalog = cluster.catalog();
    let members = plan.sources.iter().filter_map(|source| catalog.member_on(*source, NodeId(2)));
    cluster.network.heal();
    fake_survivor_with(
        cluster,
        2,
        0,
        members.map(|member| (member.replica, surviving_state(false, 1, 1, 1))).collect(),
        stored,
    );
    Plan::compute(&cluster.node(1)).await
}

/// Returns the numbers of partitions that this recovery would restart and empty.
async fn restarted_and_emptied(cluster: &TestCluster, plan: &ResizePlan, stored: StoredReplicas) -> (u64, u64) {
    let record = recovery_from(cluster, plan, stored).await.unwrap().record;
    (record.losses["t"].restarted, record.losses["t"].emptied)
}

#[test]
fn recovery_reports_successors_as_lost_if_the_survivor_cannot_build_them() {
    for (partitions, successors) in [(1, 2), (2, 1)] {
        run_test(async |cluster| {
            let plan = planned_resize(cluster, partitions).await;
            cluster.change(Change::Resize(ResizeChange::Finish { plan: plan.id() })).await;
            let without_logs = StoredReplicas { logs: BTreeSet::new(), ..ready_for(&plan) };
            let mut built = retired_by_snapshot(&plan);
            built.complete.extend(plan.successors.iter().map(|successor| successor.id));
            assert_eq!(restarted_and_emptied(cluster, &plan, ready_for(&plan)).await, (successors, 0));
            assert_eq!(restarted_and_emptied(cluster, &plan, built).await, (successors, 0));
            assert_eq!(restarted_and_emptied(cluster, &plan, retired_by_snapshot(&plan)).await, (0, successors));
            assert_eq!(restarted_and_emptied(cluster, &plan, without_logs).await, (0, successors));
            cluster.change(Change::Resize(ResizeChange::Delete { partition: plan.sources[0] })).await;
            assert_eq!(restarted_and_emptied(cluster, &plan, ready_for(&plan)).await, (0, successors));
        });
    }
}

#[test]
fn recovery_reports_sources_as_lost_if_a_pending_plan_can_neither_finish_nor_be_cancelled() {
    for partitions in [1, 2] {
        run_test(async |cluster| {
            let plan = planned_resize(cluster, partitions).await;
            let not_ready = StoredReplicas { logs: BTreeSet::new(), ..ready_for(&plan) };
            assert_eq!(restarted_and_emptied(cluster, &plan, not_ready).await, (partitions, 0));
            assert_eq!(restarted_and_emptied(cluster, &plan, retired_by_snapshot(&plan)).await, (0, partitions));
        });
    }
}

#[test]
fn recovery_is_refused_with_the_table_name_if_the_catalog_has_missed_a_retirement() {
    run_test(async |cluster| {
        let plan = planned_resize(cluster, 1).await;
        let is_refused = |outcome: Result<Plan, RecoveryError>| match outcome {
            Err(RecoveryError::CatalogBehind { node, table, .. }) => node == NodeId(2) && table == "t",
            _ => false,
        };
        let mut with_one_successor = retired_by_snapshot(&plan);
        with_one_successor.complete.insert(plan.id());
        assert!(is_refused(recovery_from(cluster, &plan, with_one_successor).await));
        // Drop the plan, so that the catalog looks like one that never had it.
        cluster.change(Change::Resize(ResizeChange::Cancel { plan: plan.id() })).await;
        assert!(is_refused(recovery_from(cluster, &plan, retired_by_snapshot(&plan)).await));
        let retiring = StoredReplicas { retiring: plan.sources.iter().copied().collect(), ..ready_for(&plan) };
        assert!(is_refused(recovery_from(cluster, &plan, retiring).await));
    });
}

#[test]
fn stored_replicas_list_a_split_source_as_retired_and_its_successors_as_complete() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let source = cluster.partitions(table)[0];
        cluster
            .change(Change::Resize(ResizeChange::PlanSplit { partition: source, epoch: 1, cut: Token(1).start() }))
            .await;
        let plan = Resizes(&cluster.catalog()).plan_of(source).unwrap().clone();
        assert!(stored_replicas(&node.host).unwrap().retired.is_empty());
        while crate::resize::execute(&node, &plan).await.is_err() {
            sleep(ms(100)).await;
        }
        let stored = stored_replicas(&node.host).unwrap();
        assert!(stored.retired.contains(&source) && !stored.claims.contains_key(&source), "{stored:?}");
        for successor in &plan.successors {
            assert!(stored.complete.contains(&successor.id) && stored.logs.contains(&successor.members[0].replica));
        }
    });
}
