//! Tests decommissioning nodes, and recovery after Raft groups have lost their majority.

use super::*;
use crate::recovery::{Loss, Survivor, recoveries};
use std::sync::Arc;

fn nodes<const N: usize>(numbers: [u64; N]) -> BTreeSet<NodeId> {
    numbers.map(NodeId).into()
}

fn partitions_of(catalog: &Catalog, table: TableId) -> Vec<Arc<PartitionDescription>> {
    catalog.partitions().filter(|partition| partition.table == table).cloned().collect()
}

/// Creates a table that has four partitions, as does each of its global indexes.
fn create_partitioned(catalog: &mut Catalog, table: TableSpec) -> TableId {
    let create = Change::CreateTable { table: Box::new(table), partitions: Some(4), tables_max: None, avoid: vec![] };
    let Outcome::Table(table) = done(catalog, create) else { panic!("expected a table") };
    table.id
}

/// Returns a recovery entry that restarts the partition's Raft group from its replica on node 1.
fn survives(partition: &PartitionDescription, written_ms: u64) -> (PartitionId, Option<Survivor>) {
    let member = *partition
        .members
        .iter()
        .find(|member| member.node == NodeId(1))
        .expect("the partition has a replica on node 1");
    (partition.id, Some(Survivor { member, written_ms }))
}

fn recover(groups: impl IntoIterator<Item = (PartitionId, Option<Survivor>)>, known_revision: u64) -> Change {
    Change::Recover(Box::new(Recover { lost: nodes([2, 3]), groups: groups.into_iter().collect(), known_revision }))
}

#[test]
fn recovery_restarts_raft_groups_from_surviving_replicas_and_records_possible_data_loss() {
    let (mut catalog, global_indexes) = (cluster(3), vec![global_indexes::index("a", "a", KeyType::String)]);
    let table = create_partitioned(&mut catalog, TableSpec { global_indexes, ..spec("t") });
    ready(&mut catalog, table);
    let description = catalog.table("t").expect("the table exists").clone();
    let (own, of_index) = (partitions_of(&catalog, table), partitions_of(&catalog, description.global_indexes[0].id));
    let groups = [survives(&own[0], 7), survives(&own[1], 5), (own[2].id, None), (of_index[0].id, None)];
    done(&mut catalog, recover(groups.into_iter().chain([survives(&of_index[1], 1)]), 0));

    let loss = Loss {
        restarted: 2,
        written_ms: 5,
        emptied: 1,
        retired: 0,
        indexes: ["a".to_owned()].into(),
        is_global: false,
    };
    let losses = [("t".to_owned(), loss)].into();
    assert_eq!(recoveries(&catalog), [Recovery { at_ms: 1_000, lost: nodes([2, 3]), of_catalog: false, losses }]);
    assert_eq!(catalog.joined_nodes().map(|node| node.id).collect::<BTreeSet<_>>(), nodes([1]));
    let routed = |former: &PartitionDescription| catalog.routing().partition(table, former.span.first).unwrap();
    let (restarted, emptied) = (routed(&own[0]), routed(&own[2]));
    let survivor = groups[0].1.expect("the group has a surviving replica").member;
    assert_eq!((restarted.id, restarted.epoch, &restarted.members[..]), (own[0].id, own[0].epoch + 1, &[survivor][..]));
    assert!(emptied.id > own[2].id && emptied.span == own[2].span && catalog.partition(own[2].id).is_none());
    let recovered = catalog.table("t").expect("the table exists");
    assert!(recovered.status == TableStatus::Updating && recovered.version > description.version);
}

#[test]
fn recovery_from_a_stale_catalog_replica_does_not_reuse_revisions_or_ids() {
    for (behind, skips) in [(0, false), (1, true), (50, true)] {
        let mut catalog = cluster(3);
        let known_revision = catalog.revision() + behind;
        done(&mut catalog, recover([], known_revision));
        assert!(catalog.revision() > known_revision);
        let table = create_table(&mut catalog, spec("t"));
        let partition = &partitions_of(&catalog, table)[0];
        let ids = [table.0, partition.id.0, partition.members[0].replica.0];
        assert_eq!(ids.map(|id| (1_000_000..2_000_000).contains(&id)), [skips; 3], "{ids:?}");
    }
}

#[test]
fn recovery_requires_a_surviving_node_and_a_catalog_replica() {
    let (mut catalog, bad) = (cluster(3), CatalogRefusal::BadPlan(PartitionId::CATALOG));
    let all_lost = Recover { lost: nodes([1, 2, 3]), groups: BTreeMap::new(), known_revision: 0 };
    assert_eq!(refused(&mut catalog, Change::Recover(Box::new(all_lost))), bad);
    assert_eq!(refused(&mut catalog, recover([(PartitionId::CATALOG, None)], 0)), bad);
}

#[test]
fn decommission_requires_a_live_majority_in_every_raft_group_on_the_node() {
    // The catalog's only voter is on node 1. The table has voters on all three nodes.
    let (catalog, _) = global_indexes::indexed();
    for (node, alive, is_allowed) in [
        (3, nodes([1, 2, 3]), true),
        (3, nodes([1, 2]), true),
        (3, nodes([1, 3]), false),
        (3, nodes([1]), false),
        (1, nodes([1, 2, 3]), true),
        (1, nodes([2, 3]), false),
    ] {
        let checked = Decommission { node: NodeId(node), alive: alive.clone() }.check(&catalog);
        assert_eq!(checked.is_ok(), is_allowed, "decommissioning node {node} with {alive:?} alive: {checked:?}");
    }
}

#[test]
fn new_table_in_a_two_node_cluster_gets_its_voter_on_the_live_node() {
    let mut catalog = cluster(2);
    let (table, avoid) = (Box::new(spec("t")), vec![NodeId(1)]);
    done(&mut catalog, Change::CreateTable { table, partitions: Some(1), tables_max: None, avoid });
    let partitions = partitions_of(&catalog, catalog.table("t").expect("the table was created").id);
    let voters = partitions[0].members.iter().filter(|member| member.role == Role::Voter);
    assert_eq!(voters.map(|member| member.node).collect::<Vec<_>>(), [NodeId(2)]);
}

#[test]
fn recovery_from_quorum_loss_makes_the_surviving_replica_the_only_voter() {
    let (mut catalog, partition) = (cluster(3), PartitionId::CATALOG);
    let first = catalog.partition(partition).expect("the cluster is initialised").members[0];
    let plan = |epoch, keep, add| Change::PlanMembers(MembershipProposal { partition, epoch, keep, add });
    let Outcome::Planned(MembershipPlan { members, .. }) =
        done(&mut catalog, plan(1, vec![first], vec![(NodeId(2), Role::Learner)]))
    else {
        panic!("expected a membership plan")
    };
    done(&mut catalog, Change::MembersChanged { partition, epoch: 2, members: members.clone() });
    done(&mut catalog, plan(2, members.clone(), vec![(NodeId(3), Role::Learner)]));
    done(&mut catalog, Change::ReversePlan { partition, epoch: 2 });
    done(&mut catalog, Change::Decommission(Decommission { node: NodeId(2), alive: nodes([1, 2, 3]) }));
    done(&mut catalog, Change::ReplicaLost { replica: first.replica });

    let groups = [(partition, Some(Survivor { member: members[1], written_ms: 0 })), (PartitionId(99), None)].into();
    done(&mut catalog, Change::Recover(Box::new(Recover { lost: nodes([1]), groups, known_revision: 0 })));
    let group = catalog.partition(partition).expect("the partition still exists");
    let alone = [Member { role: Role::Voter, ..members[1] }];
    assert_eq!((group.epoch, &group.members[..], catalog.plan(partition)), (4, &alone[..], None));
    assert!(!decommission::is_leaving(&catalog, NodeId(2)), "recovery cancels the decommissioning of a surviving node");
    assert!(recoveries(&catalog)[0].of_catalog && recoveries(&catalog)[0].losses.is_empty());
}

#[test]
fn recovery_records_data_loss_per_table() {
    let (mut catalog, table) = cluster_with(descriptions::non_default_spec());
    let (new, spared) = (create_partitioned(&mut catalog, spec("new")), create_table(&mut catalog, spec("spared")));
    ready(&mut catalog, spared);
    let (replicas, settings, lost) = Default::default();
    catalog.replication.global_tables.insert(new, Arc::new(GlobalTable { group: 1, replicas, settings, lost }));
    let [of_index, of_new, of_spared] = [TableId(table.0 + 2), new, spared].map(|id| partitions_of(&catalog, id));
    done(&mut catalog, Change::ReplicaLost { replica: of_spared[0].members[0].replica });
    let groups = [(of_index[0].id, None), (of_new[0].id, None), survives(&of_new[1], 5), survives(&of_new[2], 7)];
    let of_table = Recover { lost: nodes([]), groups: [(PartitionId(1), None)].into(), known_revision: 0 };
    assert_eq!(of_table.record(&catalog, 0).losses["t"].indexes, ["g".into(), "v".into()].into());
    done(&mut catalog, recover(groups, 0));

    let of_new =
        Loss { restarted: 2, written_ms: 5, emptied: 1, retired: 0, indexes: BTreeSet::new(), is_global: true };
    let of_table = Loss { indexes: ["v".into()].into(), ..Loss::default() };
    assert_eq!(recoveries(&catalog)[0].losses, [("new".into(), of_new), ("t".into(), of_table)].into());
    let statuses: Vec<_> = catalog.tables().map(|table| table.status).collect();
    assert_eq!(statuses, [TableStatus::Updating, TableStatus::Creating, TableStatus::Active]);
    assert_eq!(partition_nodes(&catalog, new)[0], [1].into(), "the replacement partition is not placed on a lost node");
    assert!(catalog.is_lost(of_spared[0].members[0].replica));
}

#[test]
fn recovery_history_keeps_only_the_latest_entries() {
    let mut catalog = cluster(3);
    (0..17).for_each(|now_ms| drop(step(&mut catalog, now_ms, recover([], 0))));
    assert!(recoveries(&catalog).iter().map(|recovery| recovery.at_ms).eq(1..17));
}

#[test]
fn cache_only_node_does_not_count_as_a_remaining_storage_node() {
    let mut catalog = cluster(1);
    done(&mut catalog, Change::Accelerator(AcceleratorChange::AddNode { node: node(2, 1), token: None }));
    let recover = Recover { lost: nodes([1]), groups: BTreeMap::new(), known_revision: 0 };
    refused(&mut catalog, Change::Recover(Box::new(recover)));
    let leave = Change::Decommission(Decommission { node: FIRST_NODE, alive: nodes([1, 2]) });
    assert_eq!(refused(&mut catalog, leave), CatalogRefusal::LastNode(FIRST_NODE));
    let table = create_table(&mut catalog, spec("t"));
    assert_eq!(partition_nodes(&catalog, table), [[1].into()]);
}

#[test]
fn recovery_from_a_lost_majority_ends_active_backup_chains() {
    let (mut catalog, table) = cluster_with(spec("t"));
    done(&mut catalog, archive::ArchiveChange::Recovery { table: "t".into(), days: Some(1) }.into());
    let chain = catalog.archive.last_chain;
    done(&mut catalog, recover([], 0));
    assert!(catalog.archive.chain(table, chain).is_none_or(|chain| !chain.is_active()));
}

#[test]
fn update_that_reached_a_partition_before_its_recovery_does_not_complete() {
    let mut catalog = cluster(3);
    let table = create_partitioned(&mut catalog, spec("t"));
    let (version, lost) = (catalog.table("t").expect("the table exists").version, partitions_of(&catalog, table)[0].id);
    done(&mut catalog, recover([(lost, None)], 0));
    assert_eq!(done(&mut catalog, Change::TableReady { id: table, version }), Outcome::Unchanged);
    assert_eq!(catalog.table("t").expect("the table exists").status, TableStatus::Creating);
}
