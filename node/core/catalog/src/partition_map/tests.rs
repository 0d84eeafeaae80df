use super::*;
use crate::{
    Change, MembershipProposal, Role,
    testing::{cluster, create_table, done, spec, step},
};
use proptest::prelude::*;

/// Returns a catalog with five nodes, and the partitions 1 to 4.
fn with_table() -> Catalog {
    let mut catalog = cluster(5);
    create_table(&mut catalog, crate::TableSpec { warm_throughput: crate::ON_DEMAND_WARM, ..spec("t") });
    catalog
}

fn lose_replica(catalog: &mut Catalog, partition: u64) {
    let replica = catalog.placement.partitions[&PartitionId(partition)].members[0].replica;
    done(catalog, Change::ReplicaLost { replica });
}

fn changed(old: &Catalog, new: &Catalog) -> Vec<u64> {
    changed_partitions(old, new).into_iter().map(|id| id.0).collect()
}

#[test]
fn changed_partitions_are_found_between_descendants_siblings_and_decoded_catalogs() {
    let old = with_table();
    let (mut new, mut sibling) = (old.clone(), old.clone());
    lose_replica(&mut new, 1);
    lose_replica(&mut sibling, 2);
    assert!(new.placement.history.since(&old.placement.history).is_some(), "a descendant needs no comparison");
    let decoded = Catalog::decode(&new.encode()).unwrap();
    assert_eq!([changed(&old, &new), changed(&new, &old), changed(&old, &decoded)], [[1]; 3]);
    assert_eq!(changed(&sibling, &new), [1, 2]);
    assert!(changed(&new, &new).is_empty() && changed(&new, &decoded).is_empty());
    assert_eq!(changed(&Catalog::default(), &new), [0, 1, 2, 3, 4]);
}

#[test]
fn changed_partitions_include_updates_that_the_bounded_history_has_dropped() {
    let old = with_table();
    let mut new = old.clone();
    lose_replica(&mut new, 1);
    (0..HISTORY_MAX).for_each(|_| new.placement.history.push(PartitionId(2)));
    assert_eq!((changed(&old, &new), new.placement.history.0.size() as u64), (vec![1], HISTORY_MAX));
}

#[test]
fn persistent_map_is_encoded_like_a_btree_map() {
    let partitions = with_table().placement.partitions;
    let plain: BTreeMap<_, _> = partitions.iter().collect();
    assert_eq!(postcard::to_stdvec(&partitions), postcard::to_stdvec(&plain));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    /// [`step`] compares the index with a rebuilt one after each change.
    #[test]
    fn index_equals_a_rebuilt_one_after_random_membership_changes(
        actions in proptest::collection::vec((0u8..5, 0u64..5, 1u64..6), 1..60),
    ) {
        let mut catalog = with_table();
        for (action, partition, node) in actions {
            let (partition, add) = (PartitionId(partition), vec![(NodeId(node), Role::Voter)]);
            let known = catalog.partition(partition).unwrap().clone();
            let epoch = catalog.plan(partition).map_or(known.epoch, |plan| plan.epoch);
            let change = match action {
                0 | 1 => {
                    let keep = known.members.iter().rev().take(2).copied().collect();
                    Change::PlanMembers(MembershipProposal { partition, epoch, keep, add })
                }
                2 => Change::ReversePlan { partition, epoch },
                3 => Change::ReplicaLost { replica: known.members[0].replica },
                _ => {
                    let members = crate::placement::target(&catalog, &known).to_vec();
                    Change::MembersChanged { partition, epoch: epoch + 1, members }
                }
            };
            _ = step(&mut catalog, 1_000, change);
        }
    }
}
