//! Tests the placement of new partitions.

use crate::{
    step::tests::{cluster, done, node, spec},
    *,
};
use stator_item::{NodeId, PartitionId};
use std::collections::BTreeMap;

/// Formats a partition's members as node ids with `v` for voter or `l` for learner, such as `1v 2l`.
fn format_members(catalog: &Catalog, partition: u64) -> String {
    let partition = catalog.partition(PartitionId(partition)).expect("the partition exists");
    let mut members: Vec<String> = partition
        .members
        .iter()
        .map(|member| format!("{}{}", member.node, if member.role == Role::Voter { 'v' } else { 'l' }))
        .collect();
    members.sort();
    members.join(" ")
}

#[test]
fn new_partitions_go_to_three_nodes_in_different_zones_with_the_fewest_replicas() {
    for (nodes_count, expected) in [(1, ["1v", "1v"]), (2, ["1v", "1v"]), (3, ["1v 2v 3v", "1v 2v 3v"])] {
        let mut catalog = cluster(nodes_count);
        done(
            &mut catalog,
            Change::CreateTable { table: Box::new(spec("t")), partitions: Some(2), tables_max: None, avoid: vec![] },
        );
        assert_eq!([format_members(&catalog, 1), format_members(&catalog, 2)], expected, "{nodes_count} nodes");
    }

    // The cluster has six nodes, and node 1 holds the catalog's only replica. So the first table's replicas go to the
    // other nodes first.
    let mut catalog = cluster(6);
    done(
        &mut catalog,
        Change::CreateTable { table: Box::new(spec("t")), partitions: Some(4), tables_max: None, avoid: vec![] },
    );
    let mut held: BTreeMap<NodeId, u64> = BTreeMap::new();
    for partition in catalog.partitions() {
        partition.members.iter().for_each(|member| *held.entry(member.node).or_default() += 1);
    }
    assert!(held.values().all(|count| (2..=3).contains(count)), "{held:?}");

    // Nodes in the `avoid` list are chosen last. Spreading replicas over zones matters more than that, and than
    // choosing the node with the fewest replicas.
    let mut catalog = cluster(3);
    done(&mut catalog, Change::AddNode { node: NodeInfo { zone: "zone-2".into(), ..node(4, 1) }, token: None });
    let table = |name: &str, avoid: Vec<u64>| Change::CreateTable {
        table: Box::new(spec(name)),
        partitions: Some(1),
        tables_max: None,
        avoid: avoid.into_iter().map(NodeId).collect(),
    };
    done(&mut catalog, table("a", vec![]));
    done(&mut catalog, table("b", vec![]));
    done(&mut catalog, table("c", vec![3]));
    assert_eq!(format_members(&catalog, 1), "1v 2v 3v");
    assert_eq!(format_members(&catalog, 2), "1v 3v 4v");
    done(&mut catalog, table("d", vec![4]));
    assert_eq!([3, 4].map(|partition| format_members(&catalog, partition)), ["1v 2v 3v", "1v 2v 3v"]);
}

#[test]
fn initial_leaders_are_spread_evenly_over_nodes() {
    let mut catalog = cluster(3);
    done(
        &mut catalog,
        Change::CreateTable { table: Box::new(spec("t")), partitions: Some(6), tables_max: None, avoid: vec![] },
    );
    let mut first: BTreeMap<NodeId, u64> = BTreeMap::new();
    for partition in catalog.partitions().skip(1) {
        *first.entry(partition.members[0].node).or_default() += 1;
    }
    assert_eq!(first.into_values().collect::<Vec<_>>(), [2, 2, 2]);
}
