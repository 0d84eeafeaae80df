use super::*;
use crate::testing::*;
use stator_partition::{Reply, items::Got};

fn remains(has_lease: bool, term: u64, index: u64, written_ms: u64) -> Remains {
    Remains { has_lease, log_end: LogPosition { term, index }, written_ms }
}

/// Lets the test answer for a node that has these replicas.
fn survives(bench: &Bench, id: u64, known_revision: u64, replicas: BTreeMap<ReplicaId, Remains>) {
    bench.beat(id, 0, &[]);
    let survey = move || Answer::Survey(Survey { catalog: None, known_revision, replicas: replicas.clone() });
    bench.wires.answer(id, move |message| matches!(message, Message::Survey).then(&survey));
}

/// A partition on nodes 2 to 4 that is to move to 2, 5 and 6. None of these has a machine, nor has the accelerator 7.
async fn moving(bench: &mut Bench) -> (PartitionId, impl Fn(u64) -> Member + use<>) {
    bench.add(&[1]).await;
    bench.admit(&[2, 3, 4, 5, 6]).await;
    bench.admit_accelerator(7).await;
    let partition = bench.partitions(bench.listed_table(spec("t"), 1).await.id)[0];
    bench.plan(partition, &[2, 5, 6]).await;
    let catalog = bench.catalog();
    (partition, move |id| catalog.member_on(partition, NodeId(id)).unwrap())
}

#[test]
fn a_group_begins_anew_from_its_leader_or_else_from_the_newest_log_be_it_of_a_planned_member() {
    play(async |bench| {
        let (partition, member) = moving(bench).await;
        // A node that was removed is still waited for.
        bench.change(Change::RemoveNode { id: NodeId(4) }).await;
        for (better, worse) in [
            (remains(true, 1, 1, 1), remains(false, 2, 2, 2)),
            (remains(false, 2, 1, 1), remains(false, 1, 2, 2)),
            (remains(false, 1, 2, 1), remains(false, 1, 1, 2)),
        ] {
            // With nodes 2 and 3 the plan lacks its majority, with 2 and 5 the present members do.
            for (best, other, lost) in [(2, 3, [4, 5, 6]), (3, 2, [4, 5, 6]), (5, 2, [3, 4, 6])] {
                bench.wires.mend();
                survives(bench, best, 98, [(member(best).replica, better)].into());
                survives(
                    bench,
                    other,
                    99,
                    [(member(other).replica, worse), (ReplicaId(77), remains(true, 9, 9, 9))].into(),
                );
                let groups = [(partition, Some(Survivor { member: member(best), written_ms: 1 }))].into();
                let plan = Plan::make(&bench.node(1)).await.unwrap();
                assert_eq!(plan.change, Recover { lost: nodes(&lost), groups, known_revision: 99 });
            }
        }
    });
}

#[test]
fn a_table_is_incomplete_if_its_survivor_is_only_a_planned_member() {
    play(async |bench| {
        let (_, member) = moving(bench).await;
        for (id, is_incomplete) in [(2, false), (3, false), (5, true)] {
            bench.wires.mend();
            survives(bench, id, 0, [(member(id).replica, remains(false, 1, 1, 1))].into());
            let plan = Plan::make(&bench.node(1)).await.unwrap();
            assert_eq!(plan.incomplete_tables.contains("t"), is_incomplete, "node {id}");
        }
    });
}

#[test]
fn nothing_is_recovered_unless_the_silent_are_named_and_the_living_do_their_part() {
    play(async |bench| {
        let (_, member) = moving(bench).await;
        let (node, before) = (bench.node(1), bench.catalog());
        let recover = async |lost: &[u64]| Plan::make(&node).await?.carry_out(&node, &nodes(lost)).await;
        let has_failed = |outcome| matches!(outcome, Err(RecoveryError::Failed { node: NodeId(2), .. }));
        bench.beat(2, 0, &[]);
        assert!(has_failed(recover(&[2, 3, 4, 5, 6]).await), "it lives, and gives no survey");
        survives(bench, 2, 0, [(member(2).replica, remains(false, 1, 1, 1))].into());
        for named in [&[3, 4, 5][..], &[2, 3, 4, 5, 6]] {
            assert!(
                matches!(recover(named).await, Err(RecoveryError::OthersSilent(silent)) if silent == nodes(&[3, 4, 5, 6]))
            );
        }
        assert!(has_failed(recover(&[3, 4, 5, 6]).await), "its replica does not begin anew");
        assert_eq!(bench.catalog(), before);

        let mut answers = vec![Answer::Done, Answer::Failed("it is not open yet".to_owned())];
        bench.wires.answer(
            2,
            move |message| if matches!(message, Message::RestartAlone { .. }) { answers.pop() } else { None },
        );
        assert_eq!(recover(&[3, 4, 5, 6]).await.unwrap().lost, nodes(&[3, 4, 5, 6]));
        assert!(matches!(Plan::make(&node).await, Err(RecoveryError::NotNeeded)));
    });
}

#[test]
fn a_node_that_has_missed_much_recovers_the_cluster_from_what_others_have() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3, 4, 5]).await;
        let table = bench.table(spec("t"), 1).await;
        bench.move_to(bench.partitions(table)[0], &[1, 2, 3, 4, 5]).await;
        bench.stop(1);
        submit(&bench.node(2), table, write("a")).await.unwrap();
        bench.add(&[6]).await;
        sleep(SECOND).await;
        let written_ms = bench.node(2).replicas()[0].applied(|state| state.last_timestamp().wall_ms).unwrap();
        (3..=5).for_each(|id| bench.kill(id));

        // Node 1 has no address of node 6, and gets no newer copy of the catalog.
        let sixth = bench.machines.remove(&6).unwrap();
        bench.wires.watches_of(1, Fate::Lost);
        bench.wires.rule(|call| matches!(call.said, Said::Raft).then_some(Fate::Lost));
        drop(bench.launch(1).await);
        bench.machines.insert(6, sixth);
        sleep(SECOND).await;
        let node = bench.node(1);
        let plan = Plan::make(&node).await.unwrap();
        assert!(bench.wires.addresses.lock().contains_key(&(1, 6)));
        assert!(plan.change.groups.values().all(|survivor| survivor.unwrap().member.node == NodeId(2)));
        assert_eq!(plan.record.losses["t"].written_ms, written_ms);
        bench.wires.mend();
        plan.carry_out(&node, &nodes(&[3, 4, 5])).await.unwrap();
        let restarted = bench.wires.take(|call| {
            if let Said::Catalog(Message::RestartAlone { replica }) = call.said { Some(replica) } else { None }
        });
        assert_eq!(restarted[0], bench.replica(2, CATALOG).unwrap().replica, "the catalog comes first");
        assert!(matches!(submit(&node, table, get("a")).await, Ok(Reply::Got(Got { item: Some(_), .. }))));
    });
}

#[test]
fn a_survey_counts_changes_that_are_only_in_the_log_and_revisions_that_are_only_remembered() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let node = bench.node(1);
        let has_lease = || survey(&node.host).unwrap().replicas.values().all(|remains| remains.has_lease);
        assert!(has_lease());
        bench.kill(2);
        bench.kill(3);
        node.change(create(spec("t"), 1), node.deadline(2 * SECOND)).await.unwrap_err();
        assert!(!has_lease());
        let whole = newest_catalog(&surveys(&node, &node.catalog()).await.unwrap()).unwrap();
        assert!(whole.table("t").is_some() && node.catalog().table("t").is_none());
        assert_eq!(survey(&node.host).unwrap().known_revision, node.catalog().revision());
        node.host.last_removal.note(&whole).unwrap();
        assert_eq!(survey(&node.host).unwrap().known_revision, whole.revision());
    });
}

#[test]
fn a_node_without_a_catalog_asks_its_contacts_for_one() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        bench.kill(2);
        bench.wires.watches_of(2, Fate::Lost);
        drop(bench.launch(2).await);
        assert!(matches!(Plan::make(&bench.node(2)).await, Err(RecoveryError::NotNeeded)));
        bench.kill(1);
        assert!(matches!(Plan::make(&bench.node(2)).await, Err(RecoveryError::NoCatalog)));
    });
}
