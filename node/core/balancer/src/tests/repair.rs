//! Tests that repairs converge as clusters grow and lose nodes.

use super::*;
use proptest::prelude::*;
use stator_catalog::ReplicaCount;

#[test]
fn adding_nodes_grows_table_partitions_to_three_replicas_and_the_catalog_to_five() {
    let mut catalog = cluster(1);
    done(&mut catalog, create(spec("t")));
    converge(&mut catalog, &view(1..=1));
    done(&mut catalog, Change::AddNode { node: node(2, 1), token: None });
    converge(&mut catalog, &view(1..=1));
    assert_eq!(format_members(&catalog, 1), "1v", "a node that has not responded yet must get no replicas");
    converge(&mut catalog, &view(1..=2));
    assert_eq!([format_members(&catalog, 0), format_members(&catalog, 1)], ["1v 2l", "1v 2l"]);
    done(&mut catalog, Change::AddNode { node: node(3, 1), token: None });
    converge(&mut catalog, &view(1..=2));
    assert_eq!(format_members(&catalog, 1), "1v 2l", "the number of voters must go from one directly to three");
    converge(&mut catalog, &view(1..=3));
    assert_eq!([format_members(&catalog, 0), format_members(&catalog, 1)], ["1v 2v 3v", "1v 2v 3v"]);
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    converge(&mut catalog, &view(1..=4));
    assert_eq!([format_members(&catalog, 0), format_members(&catalog, 1)], ["1v 2v 3v", "1v 2v 3v"]);
    done(&mut catalog, Change::AddNode { node: node(5, 1), token: None });
    converge(&mut catalog, &view(1..=5));
    assert_eq!([format_members(&catalog, 0), format_members(&catalog, 1)], ["1v 2v 3v 4v 5v", "1v 2v 3v"]);
}

/// Returns a fully replicated three-node cluster with one single-partition table.
pub(super) fn three_node_cluster() -> Catalog {
    let mut catalog = cluster(3);
    done(
        &mut catalog,
        Change::CreateTable { table: Box::new(spec("t")), partitions: Some(1), tables_max: None, avoid: vec![] },
    );
    converge(&mut catalog, &view(1..=3));
    catalog
}

#[test]
fn table_with_five_replicas_keeps_them_whenever_the_cluster_has_five_nodes() {
    let set = |count| Change::SetReplicaCount { table: "t".to_owned(), count };
    let mut catalog = three_node_cluster();
    done(&mut catalog, set(ReplicaCount::Five));
    for (last, members) in [(4, "1v 2v 3v"), (5, "1v 2v 3v 4v 5v"), (6, "1v 2v 3v 4v 5v")] {
        done(&mut catalog, Change::AddNode { node: node(last, 1), token: None });
        converge(&mut catalog, &view(1..=last));
        assert_eq!(format_members(&catalog, 1), members);
    }
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    let alive = view([1, 3, 4, 5, 6]);
    converge(&mut catalog, &alive);
    assert_eq!(format_members(&catalog, 1), "1v 3v 4v 5v 6v");
    done(&mut catalog, set(ReplicaCount::Three));
    converge(&mut catalog, &alive);
    assert_eq!(format_members(&catalog, 1).matches('v').count(), 3);
}

#[test]
fn replicas_of_removed_node_move_to_a_new_node() {
    let mut catalog = three_node_cluster();
    converge(&mut catalog, &view([1, 3]));
    assert_eq!(format_members(&catalog, 1), "1v 2v 3v", "a dead node must keep its replicas until it is removed");
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    converge(&mut catalog, &view([1, 3]));
    assert_eq!(
        format_members(&catalog, 1),
        "1v 3v",
        "without a replacement node, two voters must remain so that writes reach two disks"
    );
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    converge(&mut catalog, &view([1, 3, 4]));
    assert_eq!([format_members(&catalog, 0), format_members(&catalog, 1)], ["1v 3v 4v", "1v 3v 4v"]);

    let mut catalog = three_node_cluster();
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    let with_lost_node = ClusterView { presumed_lost: BTreeSet::from([NodeId(3)]), ..view([1, 2, 4]) };
    converge(&mut catalog, &with_lost_node);
    assert_eq!(format_members(&catalog, 1), "1v 2v 4v");

    let mut catalog = cluster(2);
    converge(&mut catalog, &view(1..=2));
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    converge(&mut catalog, &view(1..=1));
    assert_eq!(format_members(&catalog, 0), "1v", "a removed learner must be dropped without a replacement");
}

#[test]
fn lost_replica_is_replaced_on_the_same_node_with_a_new_id() {
    let mut catalog = three_node_cluster();
    let lost = catalog.partition(PartitionId(1)).expect("the partition exists").members[2];
    done(&mut catalog, Change::ReplicaLost { replica: lost.replica });
    converge(&mut catalog, &view(1..=3));
    assert_eq!(format_members(&catalog, 1), "1v 2v 3v");
    let members = &catalog.partition(PartitionId(1)).expect("the partition exists").members;
    assert!(members.iter().all(|member| member.replica != lost.replica));
}

#[test]
fn replica_moves_require_a_quorum_and_respect_the_concurrency_limit() {
    let mut catalog = three_node_cluster();
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    assert_eq!(moves(&catalog, &view([1, 4])), []);
    let alive = view([1, 3, 4]);
    let [Move::Members(first), Move::Members(_)] = &moves(&catalog, &alive)[..] else { panic!("expected two repairs") };
    assert_eq!(first.partition, PartitionId::CATALOG, "the catalog's Raft group must be moved first");
    done(&mut catalog, Change::PlanMembers(first.clone()));
    add_table(&mut catalog, spec("u"), 20);
    for id in (2..22).map(PartitionId) {
        testing::set_members(&mut catalog, id, &[1, 2, 3].map(|node| (NodeId(node), Role::Voter, false)));
    }
    assert_eq!(moves(&catalog, &alive).len(), 7, "a pending plan must count towards the receiver's limit");
}

#[test]
fn plans_of_groups_without_a_majority_do_not_delay_other_repairs() {
    let mut catalog = three_node_cluster();
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    done(&mut catalog, Change::AddNode { node: node(5, 1), token: None });
    // These plans would take all snapshot slots of node 4. But node 5 is dead, so their groups have one live voter.
    add_table(&mut catalog, spec("u"), 8);
    for id in (2..10).map(PartitionId) {
        testing::set_members(&mut catalog, id, &[1, 5, 2].map(|node| (NodeId(node), Role::Voter, false)));
        let partition = catalog.partition(id).expect("the partition exists");
        let (epoch, keep) = (partition.epoch, partition.members[..2].to_vec());
        let proposal = MembershipProposal { partition: id, epoch, keep, add: vec![(NodeId(4), Role::Voter)] };
        apply(&mut catalog, Change::PlanMembers(proposal));
    }
    assert_eq!(catalog.plans().len(), 8);
    let proposed = moves(&catalog, &view([1, 3, 4]));
    let is_repair = |step: &Move| matches!(step, Move::Members(proposal) if proposal.partition == PartitionId(1));
    assert!(proposed.iter().any(is_repair), "{proposed:?}");
}

#[test]
fn cache_only_node_gets_no_replica_of_the_catalog() {
    let mut catalog = cluster(1);
    done(&mut catalog, Change::Accelerator(AcceleratorChange::AddNode { node: node(2, 1), token: None }));
    done(&mut catalog, Change::AddNode { node: node(3, 1), token: None });
    converge(&mut catalog, &view(1..=3));
    assert_eq!(format_members(&catalog, 0), "1v 3l");
}

#[test]
fn membership_change_waiting_for_a_dead_node_is_rolled_back() {
    let mut catalog = three_node_cluster();
    done(&mut catalog, Change::RemoveNode { id: NodeId(2) });
    done(&mut catalog, Change::AddNode { node: node(4, 1), token: None });
    let Some(Move::Members(plan)) = moves(&catalog, &view([1, 3, 4])).into_iter().next() else {
        panic!("expected a membership plan")
    };
    let partition = plan.partition;
    done(&mut catalog, Change::PlanMembers(plan));
    let is_reversal_proposed = |catalog: &Catalog, alive: &[u64], age_s: u64| {
        let stalled_for = BTreeMap::from([(partition, Duration::from_secs(age_s))]);
        let view = ClusterView { stalled_for, ..view(alive.iter().copied()) };
        moves(catalog, &view).contains(&Move::Reverse { partition })
    };
    assert!(
        !is_reversal_proposed(&catalog, &[1, 3], 29),
        "the plan must wait, because the node may only be restarting"
    );
    assert!(is_reversal_proposed(&catalog, &[1, 3], 30));
    assert!(
        !is_reversal_proposed(&catalog, &[1, 3, 4], 299),
        "the plan must wait, because a large snapshot may have to be copied"
    );
    assert!(is_reversal_proposed(&catalog, &[1, 3, 4], 300));
    assert!(
        !is_reversal_proposed(&catalog, &[1, 4], 300),
        "the plan must not be reversed while the old members have no majority"
    );

    let epoch = catalog.plan(partition).expect("the plan exists").epoch;
    done(&mut catalog, Change::ReversePlan { partition, epoch });
    assert!(
        is_reversal_proposed(&catalog, &[1, 4], 0),
        "a group that cannot return to its old members must continue towards the planned ones"
    );
    assert!(
        !is_reversal_proposed(&catalog, &[1], 300),
        "the plan must not be reversed if neither membership has a majority"
    );
}

#[test]
fn leaders_are_balanced_over_live_voters() {
    let mut catalog = cluster(3);
    done(
        &mut catalog,
        Change::CreateTable { table: Box::new(spec("t")), partitions: Some(5), tables_max: None, avoid: vec![] },
    );
    converge(&mut catalog, &view(1..=3));
    let led = |by: [u64; 6], alive: &[u64]| ClusterView {
        leaders: (0u64..).map(PartitionId).zip(by.into_iter().map(NodeId)).collect(),
        ..view(alive.iter().copied())
    };
    let to = |view: &ClusterView| -> Vec<(u64, u64)> {
        moves(&catalog, view)
            .into_iter()
            .map(|planned| match planned {
                Move::Leader { partition, to, .. } => (partition.0, to.0),
                other => panic!("{other:?}"),
            })
            .collect()
    };
    assert_eq!(to(&led([1, 1, 1, 1, 1, 1], &[1, 2, 3])), [(1, 2), (2, 3), (3, 2), (4, 3)]);
    assert_eq!(
        to(&led([1, 1, 1, 1, 1, 1], &[1, 3])),
        [(1, 3), (2, 3), (3, 3)],
        "node 2 is dead and must not become a leader"
    );
    assert_eq!(to(&led([1, 2, 3, 1, 2, 1], &[1, 2, 3])), [(3, 3)]);
    assert_eq!(to(&led([1, 2, 3, 1, 2, 3], &[1, 2, 3])), []);
}

pub(super) fn decommission(node: u64, alive: impl IntoIterator<Item = u64>) -> Change {
    Change::Decommission(Decommission { node: NodeId(node), alive: view(alive).alive })
}

pub(super) fn joined(catalog: &Catalog) -> Vec<u64> {
    catalog.joined_nodes().map(|node| node.id.0).collect()
}

#[test]
fn decommissioned_node_leaves_its_raft_groups_and_is_removed_once_it_has_no_replicas() {
    let mut catalog = cluster(5);
    converge(&mut catalog, &view(1..=5));
    for (last, members) in [(5, "1v 2v 3v"), (4, "1v 2v 3v"), (3, "1v 2v"), (2, "1v")] {
        done(&mut catalog, decommission(last, 1..=last));
        assert_eq!(
            joined(&catalog).contains(&last),
            last != 4,
            "only node 4 should be removed immediately, because it has no replicas by then"
        );
        converge(&mut catalog, &view(1..=last));
        assert_eq!((format_members(&catalog, 0).as_str(), joined(&catalog)), (members, (1..last).collect()));
    }
    assert_eq!(refused(&mut catalog, decommission(1, [1])), CatalogRefusal::LastNode(NodeId(1)));
}

#[test]
fn decommission_is_refused_if_a_raft_group_would_lose_its_majority() {
    let mut catalog = three_node_cluster();
    let message = refused(&mut catalog, decommission(2, [1, 2])).to_string();
    assert!(message.contains("no majority of live voters: no answer from node 3."), "{message}");
    let message = refused(&mut catalog, decommission(2, [1])).to_string();
    assert!(message.contains("no answer from nodes 2 and 3."), "{message}");
    done(&mut catalog, decommission(3, [1, 2]));
    assert_eq!(joined(&catalog), [1, 2], "a dead node must be removed immediately");
    assert!(matches!(refused(&mut catalog, decommission(2, [1, 3])), CatalogRefusal::NoMajorityLeft { .. }));
}

#[test]
fn decommissioned_sole_voter_is_removed_after_another_node_is_promoted() {
    let mut catalog = cluster(2);
    converge(&mut catalog, &view(1..=2));
    done(&mut catalog, decommission(1, [1, 2]));
    converge(&mut catalog, &view(1..=2));
    assert_eq!((format_members(&catalog, 0).as_str(), joined(&catalog)), ("2v", vec![2]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// An operator removes nodes in any order, with or without waiting for replicas to move, while one node may be
    /// dead.
    #[test]
    fn no_sequence_of_node_removals_leaves_a_raft_group_without_a_majority(
        removals in proptest::collection::vec((1u64..8, any::<bool>()), 1..12),
        dead in 1u64..12,
    ) {
        let mut catalog = cluster(7);
        done(&mut catalog, create(TableSpec { warm_throughput: stator_catalog::ON_DEMAND_WARM, ..spec("t") }));
        converge(&mut catalog, &view(1..=7));
        let alive = |catalog: &Catalog| joined(catalog).into_iter().filter(|node| *node != dead).collect::<Vec<_>>();
        for (node, waits) in removals {
            let before = alive(&catalog);
            let _may_be_refused = catalog.step(decommission(node, before.clone()), &Stamp { now_ms: 1 });
            if waits {
                converge(&mut catalog, &view(before));
            }
            for partition in catalog.partitions() {
                let live = view(alive(&catalog)).alive;
                prop_assert!(placement::has_majority(&catalog, &partition.members, &live), "{partition:?}");
            }
        }
    }

    /// After any sequence of node events, placement converges, the catalog accepts every proposed membership change,
    /// and no replica move costs a Raft group its quorum.
    #[test]
    fn replica_placement_converges_after_any_sequence_of_node_events(
        events in proptest::collection::vec((0u8..5, 1u64..9), 1..25),
    ) {
        let mut catalog = cluster(1);
        let mut alive = BTreeSet::from([NodeId(1)]);
        for (kind, number) in events {
            let id = NodeId(number);
            match kind {
                0 | 1 => {
                    let joined = catalog.nodes().len() as u64 + 1;
                    let zone = format!("zone-{}", joined % 3);
                    done(&mut catalog, Change::AddNode { node: NodeInfo { zone, ..node(joined, 1) }, token: None });
                    alive.insert(NodeId(joined));
                }
                2 if alive.len() > 3
                    && alive.contains(&id) => match catalog.step(Change::RemoveNode { id }, &Stamp { now_ms: 1 }) {
                    // Removing a node is refused if it has the only voter of a partition.
                    Err(refusal) => prop_assert!(matches!(refusal, CatalogRefusal::OnlyVoter { .. }), "{refusal}"),
                    Ok(_) => prop_assert!(alive.remove(&id)),
                },
                3 => {
                    let at = Stamp { now_ms: 1 };
                    let _ = catalog.step(create(spec(&format!("t{number}"))), &at);
                }
                _ => {
                    let replica = ReplicaId(number);
                    done(&mut catalog, Change::ReplicaLost { replica });
                }
            }
            let view = ClusterView { alive: alive.clone(), ..ClusterView::default() };
            converge(&mut catalog, &view);
            for partition in catalog.partitions() {
                let nodes: BTreeSet<NodeId> = partition.members.iter().map(|member| member.node).collect();
                prop_assert_eq!(nodes.len(), partition.members.len(), "a partition has two replicas on the same node");
                prop_assert!(partition.members.iter().any(|member| member.role == Role::Voter));
            }
        }
    }
}
