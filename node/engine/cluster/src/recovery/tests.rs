use super::*;
use crate::testing::*;
use stator_commands::{Reply, items::GetReply};

fn surviving_state(has_lease: bool, term: u64, index: u64, written_ms: u64) -> SurvivingState {
    SurvivingState { has_lease, log_end: LogPosition { term, index }, written_ms }
}

/// Fakes a live node that reports these replicas to `stator recover`.
fn fake_survivor(cluster: &TestCluster, id: u64, known_revision: u64, replicas: BTreeMap<ReplicaId, SurvivingState>) {
    cluster.fake_heartbeats(id, 0, &[]);
    let inventory = move || Answer::Inventory(Inventory { catalog: None, known_revision, replicas: replicas.clone() });
    cluster.network.answer(id, move |message| match message {
        Message::Inventory => Some(inventory()),
        Message::Claims => Some(Answer::Claims(Default::default())),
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
fn recovery_fetches_a_large_catalog_in_pieces_from_format_8_on() {
    for format in [SCALE_OUT_FORMAT - 1, SCALE_OUT_FORMAT] {
        run_test(async |cluster| {
            cluster.format = format;
            cluster.add(&[1, 2]).await;
            let (secret, description) = (stator_catalog::Secret("s".into()), "x".repeat(1 << 20));
            cluster
                .change(Change::CreateAccessKey { id: "large".to_owned(), secret, description, is_root: false })
                .await;
            let (first, second) = (cluster.node(1), cluster.node(2));
            let is_in_pieces = matches!(answer_with_inventory(&first.host), Ok(Answer::InventoryWithPiece(..)));
            assert_eq!(is_in_pieces, format == SCALE_OUT_FORMAT);
            let fetched = newest_catalog(&inventories(&second, &second.catalog()).await.unwrap()).unwrap();
            assert_eq!(fetched.encode(), first.catalog().encode());
        });
    }
}
