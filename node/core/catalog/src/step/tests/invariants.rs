//! Catalog invariants that the tests check after each change.

use super::*;

pub(crate) fn check(before: &Catalog, after: &Catalog) {
    assert!(
        after.revision() > before.revision() || after == before,
        "a change must raise the revision, or nodes would not update their copies"
    );
    // Encoding and then decoding the catalog must give an equal catalog.
    let read = match is_small(after) {
        true => Catalog::decode(&after.encode()).expect("just encoded"),
        false => edited(after.clone(), Catalog::derive),
    };
    assert_eq!(read, *after);
    check_no_orphaned_table_state(after);
    check_no_orphaned_stream_state(after);
    check_key_coverage(after);
    check_membership_consistency(after);
    check_ids_are_not_reused(before, after);
    check_partition_lookups(before, after);
    check_versions_are_monotonic(before, after);
    for table in after.tables().filter(|table| before.table_by_id(table.id) != Some(table)) {
        check_table_consistency(table);
    }
}

/// Returns whether the catalog is small enough to encode after every change. Policies can be megabytes in size, and
/// tests that make many changes do so only to reach a limit.
fn is_small(catalog: &Catalog) -> bool {
    let has_short_policies = catalog.per_table.resource_policies.0.values().all(|policy| policy.document.len() < 1_000);
    catalog.revision() <= 40 && has_short_policies
}

/// Returns the ids of all tables and global indexes.
fn ids(catalog: &Catalog) -> BTreeSet<TableId> {
    let indexes = catalog.tables().flat_map(|table| &table.global_indexes).map(|index| index.id);
    catalog.tables().map(|table| table.id).chain(indexes).collect()
}

/// Returns all replicas, including those that pending membership changes will add, each with its partition and node.
fn replicas(catalog: &Catalog) -> impl Iterator<Item = (ReplicaId, (PartitionId, NodeId))> {
    catalog.partitions().flat_map(|partition| {
        let members = placement::configurations(catalog, partition).flatten();
        members.map(|member| (member.replica, (partition.id, member.node)))
    })
}

fn check_no_orphaned_table_state(catalog: &Catalog) {
    let owners = catalog
        .per_table
        .accelerations
        .keys()
        .chain(catalog.per_table.on_demand_switches.keys())
        .chain(catalog.per_table.builds.keys())
        .chain(&catalog.per_table.loading);
    for id in owners
        .chain(catalog.replication.global_tables.keys())
        .chain(&catalog.replication.disassociable)
        .chain(&catalog.replication.cancelled_replicas)
    {
        assert!(catalog.table_by_id(*id).is_some(), "state of deleted table {id} was not removed");
    }
    assert!(
        catalog.per_table.insights.keys().all(|id| catalog.owning_table(*id).is_some()),
        "insights of a deleted table or index were not removed"
    );
    for (dimension, _) in catalog.scalable_targets() {
        assert!(
            catalog.scaling_resource(&dimension).is_some(),
            "scalable target {dimension:?} outlived its table or index"
        );
    }
    let global = |id| {
        let strong = catalog.replication.strong.tables.get(id).map(|strong| &strong.global);
        strong.or_else(|| catalog.replication.global_tables.get(id).map(|global| &**global))
    };
    assert!(
        catalog.replication.applied_overrides.keys().all(|id| global(id).is_some()),
        "overrides of a deleted global table were not removed"
    );
    for (id, adopted) in &catalog.replication.adopted_settings {
        let shared = &global(id).expect("only global tables have adopted settings").settings;
        assert!(adopted.keys().all(|name| shared.0.contains_key(name)), "{adopted:?}");
    }
}

fn check_no_orphaned_stream_state(catalog: &Catalog) {
    let kept = |id| catalog.table_by_id(id).or(catalog.deleted_tables.get(&id).map(|table| &table.description));
    let has_stream = |id, label| kept(id).is_some_and(|table| table.stream_labelled(label).is_some());
    for (id, stream) in catalog.per_table.resource_policies.0.keys() {
        let has_owner = stream.map_or(catalog.table_by_id(*id).is_some(), |label| has_stream(*id, label));
        assert!(has_owner, "the policy of {id} {stream:?} outlived its table or stream");
    }
    for (id, label) in catalog.per_table.stream_tags.0.keys() {
        assert!(has_stream(*id, *label), "the tags of {id} {label:?} outlived their stream");
    }
    for streams in catalog.deleted_tables.values().map(|table| &table.description.streams) {
        assert!(
            !streams.is_empty() && streams.iter().all(|stream| stream.is_expired(u64::MAX)),
            "the deleted table would never be removed"
        );
    }
}

fn check_key_coverage(catalog: &Catalog) {
    let mut count = 0;
    for id in ids(catalog).into_iter().chain(catalog.deleted_tables.keys().copied()) {
        let mut next = Some(stator_item::KeyPosition::MIN);
        for partition in catalog.routing().partitions(id) {
            assert_eq!(Some(partition.span.first), next, "the spans have a gap or an overlap");
            next = partition.span.last.next();
            for position in [partition.span.first, partition.span.last] {
                assert_eq!(catalog.routing().partition(id, position), Some(partition));
            }
            count += 1;
        }
        assert_eq!(next, None, "the partitions of {id} must cover all keys");
    }
    let retired = crate::Resizes(catalog).all_retired().len();
    assert_eq!(catalog.partitions().len(), count + retired + 1, "only the catalog partition may have no table");
    for unknown_table in [TableId(0), TableId(u64::MAX)] {
        assert_eq!(catalog.routing().partition(unknown_table, Token(5).start()), None);
    }
}

fn check_membership_consistency(catalog: &Catalog) {
    assert!(
        catalog.plans().all(|(partition, _)| catalog.partition(partition).is_some()),
        "a membership plan outlived its partition"
    );
    for lost in &catalog.placement.lost_replicas {
        assert!(
            replicas(catalog).any(|(replica, _)| replica == *lost),
            "replica {lost} is marked as lost but is not a member"
        );
    }
    for leaving in &catalog.membership.leaving {
        assert!(
            catalog.joined_nodes().any(|node| node.id == *leaving),
            "node {leaving} is marked as leaving but is already removed"
        );
        assert!(
            replicas(catalog).any(|(_, (_, node))| node == *leaving),
            "node {leaving} is still leaving but has no replicas"
        );
    }
    assert!(
        catalog.joined_nodes().any(|node| node.info.format <= catalog.format()),
        "the cluster format was not raised although all nodes support a newer one"
    );
    assert!(catalog.replication.unlinked_regions.keys().all(|id| catalog.regions().with_id(*id).is_none()));
}

/// Checks the index of replicas and the history of updates against a search of all partitions.
fn check_partition_lookups(before: &Catalog, after: &Catalog) {
    let located: BTreeSet<_> = replicas(after).map(|(_, (partition, node))| (node, partition)).collect();
    for node in after.nodes().map(|node| node.id) {
        let expected = located.iter().filter(|(host, _)| *host == node).map(|(_, partition)| *partition);
        assert!(crate::partitions_on(after, node).eq(expected), "the index of node {node} is wrong");
    }
    let state = |catalog: &Catalog, id| {
        let partition = catalog.partition(id)?.clone();
        let lost: Vec<bool> = partition.members.iter().map(|member| catalog.is_lost(member.replica)).collect();
        Some((partition, catalog.plan(id).cloned(), lost))
    };
    let ids = before.partitions().chain(after.partitions()).map(|partition| partition.id);
    let changed: BTreeSet<_> = ids.filter(|id| state(before, *id) != state(after, *id)).collect();
    assert!(crate::changed_partitions(before, after).is_superset(&changed));
}

fn check_ids_are_not_reused(before: &Catalog, after: &Catalog) {
    let (last, now) = (before.last_ids, after.last_ids);
    assert!(last.table <= now.table && last.partition <= now.partition && last.replica <= now.replica);
    for id in ids(after).difference(&ids(before)) {
        assert!(last.table < *id && *id <= now.table, "table or index id {id} was not newly allocated");
    }
    // The successors of a split or merge get their ids when it is planned.
    let planned = |id| crate::Resizes(before).planned(id);
    let is_unknown = |id| before.partition(id).is_none() && planned(id).is_none();
    for new in after.partitions().skip(1).filter(|partition| is_unknown(partition.id)) {
        assert!(last.partition < new.id && new.id <= now.partition, "{new:?}");
    }
    let mut known: BTreeMap<_, _> = replicas(before).collect();
    for successor in after.partitions().filter_map(|partition| planned(partition.id)) {
        known.extend(successor.members.iter().map(|member| (member.replica, (successor.id, member.node))));
    }
    for (replica, location) in replicas(after) {
        let is_new = last.replica < replica && replica <= now.replica;
        assert!(
            known.insert(replica, location).map_or(is_new, |known| known == location),
            "replica id {replica} was reused"
        );
    }
}

/// Checks that table versions and partition epochs never decrease, and that relevant changes raise them. Partitions
/// accept a table description only with a higher version, and request routing accepts a membership only with a higher
/// epoch.
fn check_versions_are_monotonic(before: &Catalog, after: &Catalog) {
    assert!(before.format() <= after.format());
    let for_partitions = |table: &TableDescription| {
        let maintained = table.global_indexes.iter().filter(|index| index.is_maintained());
        let maintained: Vec<_> = maintained.map(|index| (index.id, index.billing.clone())).collect();
        let (expiry, stream) = (table.expiry_attribute().map(str::to_owned), table.stream().map(|stream| stream.label));
        (table.billing.clone(), expiry, stream, maintained)
    };
    for (old, new) in before.tables().filter_map(|old| Some((old, after.table_by_id(old.id)?))) {
        let waits = new.status != old.status && new.status != TableStatus::Active;
        let needs_new_version = waits || for_partitions(old) != for_partitions(new);
        let indexes = old.global_indexes.iter().filter_map(|old| Some((old, new.global_index_by_id(old.id)?)));
        let warm = indexes.map(|(old, new)| (old.warm_throughput, new.warm_throughput));
        for (old, new) in warm.chain([(old.warm_throughput, new.warm_throughput)]) {
            assert!(
                old.read_units <= new.read_units && old.write_units <= new.write_units,
                "warm throughput decreased"
            );
        }
        assert!(new.version >= old.version + u64::from(needs_new_version), "{old:?} became {new:?}");
    }
    for (old, new) in before.partitions().filter_map(|old| Some((old, after.partition(old.id)?))) {
        assert!(old == new || old.epoch < new.epoch, "{old:?} became {new:?}");
    }
    for (old, new) in
        before.regions().tables().filter_map(|(id, old)| Some((old, after.replication.global_tables.get(&id)?)))
    {
        assert!(old.replicas.iter().all(|(id, replica)| new.replicas[id] >= *replica), "{old:?} became {new:?}");
    }
}

fn check_table_consistency(table: &TableDescription) {
    let (indexes, streams, mode) = (&table.global_indexes, &table.streams, std::mem::discriminant);
    assert!(indexes.iter().all(|index| mode(&index.billing) == mode(&table.billing)), "{table:?}");
    assert!(indexes.is_sorted_by(|one, next| one.id < next.id) && indexes.iter().all(|index| index.id > table.id));
    assert!(streams.is_sorted_by(|one, next| one.label < next.label && !one.is_enabled()), "{table:?}");
    let in_progress = indexes.iter().filter(|index| !index.is_queryable()).count();
    let is_new = indexes.iter().all(|index| index.status == IndexStatus::Creating);
    assert!(
        in_progress <= 1 || is_new && table.status != TableStatus::Updating,
        "only one index may be created or deleted at a time: {table:?}"
    );
    // An ACTIVE table must have no index that is CREATING or UPDATING and no stream that is ENABLING or DISABLING. Such
    // a status would never end, because a table's description is sent to its partitions only while the table is not
    // ACTIVE.
    let waits = indexes.iter().any(|index| matches!(index.status, IndexStatus::Creating | IndexStatus::Updating))
        || streams.iter().any(|stream| matches!(stream.status, StreamStatus::Enabling | StreamStatus::Disabling));
    assert!(!waits || table.status != TableStatus::Active, "{table:?}");
}
