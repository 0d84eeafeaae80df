//! Tests of restores that build their partitions on single voters.

use super::*;
use crate::{
    MembershipProposal, PartitionDescription, Recover, Role,
    loading::{Build, BuildChange, Layout, NewTable, SharedFiles, builds, is_building, is_loading},
    recovery::Survivor,
    step::tests::samples::plain_index,
};
use stator_item::{NodeId, PartitionId};

/// Starts a restore into six partitions, in a cluster of `nodes` nodes of which `avoid` do not respond.
fn restoring(nodes: u64, avoid: &[u64]) -> Fixture {
    let mut fixture = Fixture { catalog: cluster(nodes), table: TableId(0), now_ms: DAY_MS };
    let mut start = Change::from(restores::start_change(restores::manifest(), "copy", 0));
    let avoid = avoid.iter().copied().map(NodeId).collect();
    *start.new_table().unwrap() = NewTable { partitions: Some(6), avoid, ..spec("copy").into() };
    let Ok(Outcome::Table(table)) = fixture.step(start) else { panic!("the restore should start") };
    Fixture { table: table.id, ..fixture }
}

impl Fixture {
    fn partitions(&self) -> Vec<Arc<PartitionDescription>> {
        self.catalog.routing().partitions(self.table).cloned().collect()
    }

    fn build(&mut self, change: BuildChange) -> bool {
        let change = Change::from(ArchiveChange::Restore(RestoreChange::Build { table: self.table, change }));
        self.step(change) == Ok(Outcome::Done)
    }

    fn report(&mut self, partition: PartitionId, items: u64, is_complete: bool) -> bool {
        let build = Build { is_complete, items, bytes: 10 * items, ..Build::default() };
        self.build(BuildChange::Report { partition, build, bytes_expected: 1_000 })
    }

    fn restored_items(&self) -> u64 {
        self.catalog.archive.restores[&self.table].progress.items
    }

    /// Gives the partition two more voters.
    fn replicate(&mut self, partition: &PartitionDescription) -> Result<Outcome, CatalogRefusal> {
        let others = (1..=3).map(NodeId).filter(|node| *node != partition.members[0].node).take(2);
        let (keep, add) = (partition.members.clone(), others.map(|node| (node, Role::Voter)).collect());
        let proposal = MembershipProposal { partition: partition.id, epoch: 1, keep, add };
        let Outcome::Planned(plan) = self.step(Change::PlanMembers(proposal))? else { panic!("expected a plan") };
        self.step(Change::MembersChanged { partition: partition.id, epoch: 2, members: plan.members })
    }
}

#[test]
fn restore_spreads_single_voters_over_the_responsive_nodes() {
    for (nodes, avoid, expected) in [(1, &[][..], [1; 6]), (2, &[2][..], [1; 6]), (4, &[2][..], [1, 1, 3, 3, 4, 4])] {
        let fixture = restoring(nodes, avoid);
        let partitions = fixture.partitions();
        assert!(partitions.iter().all(|partition| is_building(&fixture.catalog, partition.id)));
        let mut builders: Vec<_> = partitions.iter().flat_map(|one| &one.members).map(|one| one.node.0).collect();
        builders.sort_unstable();
        assert_eq!(builders, expected);
    }
}

#[test]
fn restore_has_no_builds_with_fewer_than_three_responsive_nodes() {
    let fixture = restoring(3, &[2]);
    assert_eq!(builds(&fixture.catalog, fixture.table), None);
    assert!(fixture.partitions().iter().all(|partition| partition.members.len() == 3));
}

#[test]
fn restore_finishes_only_after_every_partition_was_built_and_then_replicated() {
    let mut fixture = restoring(3, &[]);
    for partition in fixture.partitions() {
        assert!(fixture.report(partition.id, 2, false) && !fixture.report(partition.id, 1, false));
        assert_eq!(fixture.replicate(&partition), Err(CatalogRefusal::BadPlan(partition.id)));
        assert!(fixture.report(partition.id, 3, true) && !fixture.report(partition.id, 4, false));
        assert!(!fixture.build(BuildChange::Finish));
        fixture.replicate(&partition).unwrap();
    }
    assert_eq!(fixture.restored_items(), 18);
    assert!(fixture.build(BuildChange::Finish) && !is_loading(&fixture.catalog, fixture.table));
    assert_eq!(builds(&fixture.catalog, fixture.table), None);
}

#[test]
fn replaced_partition_is_built_again_under_a_new_id_and_ignores_its_former_builder() {
    let mut fixture = restoring(4, &[]);
    let former = fixture.partitions().remove(0);
    let replace = BuildChange::Replace { partition: former.id, avoid: vec![former.members[0].node] };
    assert!(fixture.report(former.id, 3, true) && fixture.build(replace.clone()));
    let new = fixture.partitions().remove(0);
    assert!(new.id > former.id && new.span == former.span && new.members[0].node != former.members[0].node);
    assert!(is_building(&fixture.catalog, new.id) && fixture.restored_items() == 0);
    assert!(!fixture.report(former.id, 3, true) && !fixture.build(replace));
    assert!(fixture.report(new.id, 1, false));
    assert_eq!(builds(&fixture.catalog, fixture.table).unwrap()[&new.id].replacements, 1);
}

#[test]
fn restore_keeps_only_finished_partitions_when_a_dead_node_or_a_recovery_ends_its_builds() {
    for is_recovery in [false, true] {
        let mut fixture = restoring(3, &[]);
        let before = fixture.partitions();
        assert!(fixture.report(before[0].id, 3, true) && fixture.report(before[1].id, 3, true));
        fixture.replicate(&before[0]).unwrap();
        if is_recovery {
            let groups = BTreeMap::new();
            fixture.step(Change::Recover(Box::new(Recover { lost: [].into(), groups, known_revision: 0 }))).unwrap();
        } else {
            assert!(!fixture.build(BuildChange::Replace { partition: before[0].id, avoid: vec![NodeId(2)] }));
            assert!(fixture.build(BuildChange::Replace { partition: before[1].id, avoid: vec![NodeId(2)] }));
        }
        let after = fixture.partitions();
        assert_eq!(after[0].id, before[0].id);
        assert!(after[1..].iter().all(|partition| partition.id > before[5].id && partition.members.len() == 3));
        assert_eq!((builds(&fixture.catalog, fixture.table), fixture.restored_items()), (None, 0));
        assert!(!fixture.build(BuildChange::Finish), "a late Finish must not complete the empty partitions");
    }
}

#[test]
fn failed_restore_has_no_builds_and_no_partition_with_a_single_voter() {
    let mut fixture = restoring(3, &[]);
    fixture.step(ArchiveChange::Restore(RestoreChange::Fail { table: fixture.table, reason: "gone".into() })).unwrap();
    assert_eq!(fixture.partitions().iter().map(|partition| partition.members.len()).collect::<Vec<_>>(), [3; 6]);
    assert_eq!(builds(&fixture.catalog, fixture.table), None);
}

#[test]
fn recovery_fails_only_the_restore_whose_table_or_index_has_a_recovered_partition() {
    for (is_index, has_survivor) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut fixture = restoring(3, &[]);
        let mut start = Change::from(restores::start_change(restores::manifest(), "indexed", 0));
        start.new_table().unwrap().spec.global_indexes.push(plain_index("by", None));
        let Ok(Outcome::Table(table)) = fixture.step(start) else { panic!("the restore should start") };
        let owner = if is_index { table.global_indexes[0].id } else { table.id };
        let partition = fixture.catalog.routing().partitions(owner).next().unwrap().clone();
        let survivor = has_survivor.then_some(Survivor { member: partition.members[0], written_ms: 0 });
        let groups = [(partition.id, survivor)].into();
        fixture.step(Change::Recover(Box::new(Recover { lost: [].into(), groups, known_revision: 0 }))).unwrap();

        let failure = fixture.catalog.archive.restores[&table.id].failure.clone();
        assert!(failure.is_some_and(|failure| failure.contains("stator recover")));
        assert_eq!(fixture.catalog.table_by_id(table.id).unwrap().status, TableStatus::Deleting);
        assert!(fixture.catalog.archive.restore(fixture.table).is_some(), "the other restore must continue");
    }
}

/// Starts a restore with two global indexes in a cluster of three nodes that are configured for `partitions`.
fn restoring_with(partitions: Option<u64>, layout: Layout) -> Fixture {
    let mut fixture = Fixture { catalog: cluster(3), table: TableId(0), now_ms: DAY_MS };
    let mut start = Change::from(restores::start_change(restores::manifest(), "copy", 0));
    let new = start.new_table().unwrap();
    new.spec.global_indexes.extend([plain_index("empty", None), plain_index("large", None)]);
    (new.partitions, new.layout) = (partitions, layout);
    let Ok(Outcome::Table(table)) = fixture.step(start) else { panic!("the restore should start") };
    Fixture { table: table.id, ..fixture }
}

#[test]
fn restore_gives_the_table_and_each_index_their_own_minimum_of_partitions() {
    for (setting, expected) in [(Some(1), [16, 1, 3]), (Some(4), [16, 4, 4]), (Some(20), [20, 20, 20])] {
        let index_partitions_min = [("large".to_owned(), 3)].into();
        let fixture = restoring_with(setting, Layout { partitions_min: 16, index_partitions_min, ..Layout::default() });
        let count = |offset| fixture.catalog.routing().partitions(TableId(fixture.table.0 + offset)).count();
        assert_eq!([0, 1, 2].map(count), expected);
    }
}

#[test]
fn restore_gives_partitions_that_share_large_files_to_one_builder() {
    const HALF: u64 = 1 << 63;
    let shared = |first_token, last_token, permille| SharedFiles { first_token, last_token, permille };
    for (shared_files, expected) in [
        (vec![shared(0, u64::MAX, 70)], vec![2, 2, 2]),
        (vec![shared(0, HALF - 1, 400), shared(HALF, u64::MAX, 400)], vec![3, 3]),
        (vec![shared(0, u64::MAX, 200)], vec![6]),
    ] {
        let partitions = restoring_with(Some(6), Layout { shared_files, ..Layout::default() }).partitions();
        let adjacent = partitions.chunk_by(|one, next| one.members[0].node == next.members[0].node);
        assert_eq!(Vec::from_iter(adjacent.map(<[_]>::len)), expected);
    }
}
