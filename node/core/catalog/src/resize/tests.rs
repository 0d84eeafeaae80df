use crate::{
    testing::{active, cluster, done, refused, spec},
    *,
};
use stator_item::{KeyPosition, NodeId, PartitionId, TableId, Token};

const MIDDLE: Token = Token(1 << 63);

/// Returns a cluster of three nodes with an ACTIVE table of `count` partitions.
fn table_of(count: u64) -> (Catalog, TableId) {
    let mut catalog = cluster(3);
    let create = Change::CreateTable {
        table: Box::new(spec("t")),
        partitions: Some(count),
        tables_max: None,
        avoid: Vec::new(),
    };
    let Outcome::Table(table) = done(&mut catalog, create) else { panic!("expected a table") };
    testing::ready(&mut catalog, table.id);
    (catalog, table.id)
}

fn routed(catalog: &Catalog, table: TableId) -> Vec<PartitionId> {
    catalog.routing().partitions(table).map(|partition| partition.id).collect()
}

fn split(catalog: &Catalog, partition: PartitionId, cut: Token) -> Change {
    Change::Resize(ResizeChange::PlanSplit {
        partition,
        epoch: catalog.partition(partition).unwrap().epoch,
        cut: cut.start(),
    })
}

fn plan(catalog: &mut Catalog, change: Change) -> ResizePlan {
    done(catalog, change);
    Resizes(catalog).plans().last().unwrap().clone()
}

fn finish(catalog: &mut Catalog, change: Change) -> Vec<PartitionId> {
    let plan = plan(catalog, change);
    done(catalog, Change::Resize(ResizeChange::Finish { plan: plan.id() }));
    plan.successors.iter().map(|successor| successor.id).collect()
}

fn reason(catalog: &mut Catalog, change: Change) -> String {
    refused(catalog, change).to_string()
}

#[test]
fn split_changes_the_routing_only_when_it_is_finished() {
    let (mut catalog, table) = table_of(1);
    let source = routed(&catalog, table)[0];
    let change = split(&catalog, source, MIDDLE);
    let plan = plan(&mut catalog, change);
    assert_eq!(routed(&catalog, table), [source]);
    assert_eq!(
        Vec::from_iter(plan.successors.iter().map(|half| half.span)),
        [0, 1].map(|half| KeySpan::slice(half, 2))
    );
    let before = catalog.clone();
    done(&mut catalog, Change::Resize(ResizeChange::Finish { plan: plan.id() }));
    assert_eq!(routed(&catalog, table), Resizes(&catalog).successors(source));
    assert_eq!(Resizes(&catalog).ancestors(&plan.successors[1]), [source]);
    assert!(changed_partitions(&before, &catalog).contains(&source));
    assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);
}

#[test]
fn split_is_refused_with_a_reason_while_it_would_be_unsafe() {
    let (mut catalog, table) = table_of(1);
    let source = routed(&catalog, table)[0];
    let (change, outside) = (split(&catalog, source, MIDDLE), split(&catalog, source, Token(0)));
    assert!(reason(&mut catalog, outside).contains("outside its range"));
    let mut lost = catalog.clone();
    done(&mut lost, Change::ReplicaLost { replica: catalog.partition(source).unwrap().members[0].replica });
    assert!(reason(&mut lost, change.clone()).contains("is lost"));
    done(&mut catalog, change.clone());
    assert!(reason(&mut catalog, change).contains("already being split"));
    let keep = catalog.partition(source).unwrap().members[..2].to_vec();
    let shrink = Change::PlanMembers(MembershipProposal { partition: source, epoch: 1, keep, add: Vec::new() });
    assert_eq!(refused(&mut catalog, shrink), CatalogRefusal::PlanExists(source));
}

#[test]
fn resize_is_refused_until_a_new_backup_chain_has_its_manifest() {
    let (mut catalog, table) = table_of(2);
    let [left, right] = routed(&catalog, table)[..] else { panic!("expected two partitions") };
    done(&mut catalog, archive::ArchiveChange::Recovery { table: "t".into(), days: Some(1) }.into());
    let started = archive::ChainChange::Started { from_ms: 1, key: None };
    for change in [started, archive::ChainChange::ManifestWritten { version: 1 }] {
        assert!(Resizes(&catalog).check_split(left).unwrap_err().contains("backup archive"));
        assert!(Resizes(&catalog).check_merge(left, right).unwrap_err().contains("backup archive"));
        let change = archive::ArchiveChange::Chain(table, catalog.archive.last_chain, change);
        done(&mut catalog, change.into());
    }
    assert_eq!((Resizes(&catalog).check_split(left), Resizes(&catalog).check_merge(left, right)), (Ok(()), Ok(())));
}

#[test]
fn merge_needs_adjacent_partitions_of_one_table() {
    let (mut catalog, table) = table_of(3);
    let other = active(&mut catalog, spec("other"));
    let (ids, foreign) = (routed(&catalog, table), routed(&catalog, other)[0]);
    let merge = |left, right| Change::Resize(ResizeChange::PlanMerge { left, right });
    for (left, right) in [(ids[0], ids[2]), (ids[1], ids[0]), (ids[0], ids[0]), (ids[2], foreign)] {
        assert!(reason(&mut catalog, merge(left, right)).contains("only neighbouring"));
    }
    let merged = finish(&mut catalog, merge(ids[0], ids[1]));
    assert_eq!(routed(&catalog, table), [merged[0], ids[2]]);
}

#[test]
fn retired_partition_is_deleted_only_after_its_ancestors() {
    let (mut catalog, table) = table_of(1);
    let source = routed(&catalog, table)[0];
    let change = split(&catalog, source, MIDDLE);
    let left = finish(&mut catalog, change)[0];
    let change = split(&catalog, left, Token(7));
    finish(&mut catalog, change);
    let mut delete = |partition| done(&mut catalog, Change::Resize(ResizeChange::Delete { partition }));
    assert_eq!([left, source, left].map(&mut delete), [Outcome::Unchanged, Outcome::Done, Outcome::Done]);
    assert_eq!((Resizes(&catalog).all_retired().len(), routed(&catalog, table).len()), (0, 3));
}

#[test]
fn moving_or_recovering_a_retired_partition_does_not_route_to_it_again() {
    let (mut catalog, table) = table_of(1);
    let source = routed(&catalog, table)[0];
    let change = split(&catalog, source, MIDDLE);
    let successors = finish(&mut catalog, change);
    let keep = catalog.partition(source).unwrap().members[..2].to_vec();
    done(
        &mut catalog,
        Change::PlanMembers(MembershipProposal { partition: source, epoch: 1, keep: keep.clone(), add: Vec::new() }),
    );
    done(&mut catalog, Change::MembersChanged { partition: source, epoch: 2, members: keep });
    assert_eq!(routed(&catalog, table), successors);
    let recover = Recover { lost: [NodeId(3)].into(), groups: [(source, None)].into(), known_revision: 0 };
    done(&mut catalog, Change::Recover(Box::new(recover)));
    assert_eq!((routed(&catalog, table), catalog.partition(source)), (successors, None));
    let loss = &crate::recovery::recoveries(&catalog)[0].losses["t"];
    assert_eq!((loss.retired, loss.emptied), (1, 0));
}

#[test]
fn table_of_request_tokens_splits_and_needs_a_partition_for_each_node() {
    for (nodes, expected) in [(1, 1), (3, 4), (6, 8), (20, 32)] {
        let mut catalog = cluster(nodes);
        let create = Change::CreateSystemTable { table: SystemTable::RequestTokens, avoid: Vec::new() };
        let Outcome::Table(table) = done(&mut catalog, create) else { panic!("expected a table") };
        testing::ready(&mut catalog, table.id);
        let ids = routed(&catalog, table.id);
        assert_eq!(Vec::from_iter(Resizes(&catalog).minimums()), [(table.id, expected)]);
        assert_eq!((ids.len() as u64, Resizes(&catalog).check_split(ids[0])), (expected, Ok(())));
    }
}

#[test]
fn partitions_with_a_stream_merge_until_one_would_have_more_than_16_open_shards() {
    let mut catalog = cluster(3);
    let table = Box::new(TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    let create = Change::CreateTable { table, partitions: Some(17), tables_max: None, avoid: Vec::new() };
    let Outcome::Table(table) = done(&mut catalog, create) else { panic!("expected a table") };
    testing::ready(&mut catalog, table.id);
    let merge_first = |catalog: &Catalog| {
        let ids = routed(catalog, table.id);
        Change::Resize(ResizeChange::PlanMerge { left: ids[0], right: ids[1] })
    };
    for _ in 0..15 {
        let merge = merge_first(&catalog);
        finish(&mut catalog, merge);
    }
    let merge = merge_first(&catalog);
    assert!(reason(&mut catalog, merge).contains("more than 16 open shards"));
    assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);

    let (partition, boundaries) = (routed(&catalog, table.id)[0], Vec::new());
    done(&mut catalog, Change::Resize(ResizeChange::RetainShardBoundaries { partition, boundaries }));
    let merge = merge_first(&catalog);
    finish(&mut catalog, merge);
}

#[test]
fn split_inside_a_token_routes_by_sort_key_and_merges_again() {
    let (mut catalog, table) = table_of(1);
    let (source, at) = (routed(&catalog, table)[0], |key: &str| KeyPosition::new(MIDDLE, key.as_bytes()));
    let epoch = catalog.partition(source).unwrap().epoch;
    let split = plan(&mut catalog, Change::Resize(ResizeChange::PlanSplit { partition: source, epoch, cut: at("m") }));
    done(&mut catalog, Change::Resize(ResizeChange::Finish { plan: split.id() }));
    let [left, right] = [0, 1].map(|half| split.successors[half].id);
    let owners = ["", "lz", "m", "z"].map(|key| catalog.routing().partition(table, at(key)).unwrap().id);
    assert_eq!(owners, [left, left, right, right]);
    let merge = plan(&mut catalog, Change::Resize(ResizeChange::PlanMerge { left, right }));
    assert_eq!(merge.successors[0].span, KeySpan::ALL);
}

#[test]
fn split_inside_a_token_is_refused_with_a_local_index() {
    let (mut catalog, table) = table_of(1);
    let mut described = TableDescription::clone(catalog.table_by_id(table).unwrap());
    let (name, number, range) = ("local".to_owned(), stator_item::IndexNumber(1), described.key.hash.clone());
    described.local_indexes.push(LocalIndex { name, number, range, projection: IndexProjection::All });
    catalog.tables.insert(table, described.into());
    let (partition, cut) = (routed(&catalog, table)[0], KeyPosition::new(MIDDLE, b"m"));
    let epoch = catalog.partition(partition).unwrap().epoch;
    let refusal = refused(&mut catalog, Change::Resize(ResizeChange::PlanSplit { partition, epoch, cut }));
    assert!(refusal.to_string().contains("inside a partition key"), "{refusal}");
}
