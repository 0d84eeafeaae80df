//! What holds after every change of every test.

use super::*;

pub(super) fn check(before: &Catalog, after: &Catalog) {
    assert!(after.revision() > before.revision() || after == before, "copies follow only a higher revision");
    // A node that has followed every change must know what one knows that has just read the catalog.
    let read = match is_small(after) {
        true => Catalog::decode(&after.encode()).expect("just encoded"),
        false => edited(after.clone(), Catalog::derive),
    };
    assert_eq!(read, *after);
    nothing_belongs_to_a_table_that_is_gone(after);
    nothing_belongs_to_a_stream_that_is_gone(before, after);
    partitions_hold_every_token_once(after);
    groups_and_nodes_agree(after);
    ids_are_never_used_again(before, after);
    versions_never_fall(before, after);
    for table in after.tables().filter(|table| before.table_by_id(table.id) != Some(table)) {
        a_table_agrees_with_its_parts(table);
    }
}

/// Encoding is slow. Policies and functions may have megabytes, and a test with many changes only leads up to a limit.
fn is_small(catalog: &Catalog) -> bool {
    let has_short_policies = catalog.resource_policies.0.values().all(|policy| policy.document.len() < 1_000);
    catalog.revision() <= 40 && has_short_policies && catalog.functions == Default::default()
}

/// Of tables and their global indexes.
fn ids(catalog: &Catalog) -> BTreeSet<TableId> {
    let indexes = catalog.tables().flat_map(|table| &table.global_indexes).map(|index| index.id);
    catalog.tables().map(|table| table.id).chain(indexes).collect()
}

/// Also those that are only planned.
fn replicas(catalog: &Catalog) -> impl Iterator<Item = (ReplicaId, (PartitionId, NodeId))> {
    catalog.partitions().flat_map(|partition| {
        let members = placement::configurations(catalog, partition).flatten();
        members.map(|member| (member.replica, (partition.id, member.node)))
    })
}

fn nothing_belongs_to_a_table_that_is_gone(catalog: &Catalog) {
    let owners = catalog.accelerations.keys().chain(catalog.on_demand_switches.keys()).chain(&catalog.loading);
    for id in
        owners.chain(catalog.global_tables.keys()).chain(&catalog.disassociable).chain(&catalog.cancelled_replicas)
    {
        assert!(catalog.table_by_id(*id).is_some(), "something is left of table {id}");
    }
    assert!(catalog.insights.keys().all(|id| catalog.owning_table(*id).is_some()), "insights are left");
    for (dimension, _) in catalog.scalable_targets() {
        assert!(catalog.scaling_resource(&dimension).is_some(), "{dimension:?} is left");
    }
    assert!(catalog.applied_overrides.keys().all(|id| catalog.global_tables.contains_key(id)), "overrides are left");
    for (id, taken) in &catalog.settings_taken {
        let shared = &catalog.global_tables.get(id).expect("only a global table takes settings").settings;
        assert!(taken.keys().all(|name| shared.0.contains_key(name)), "{taken:?}");
    }
}

fn nothing_belongs_to_a_stream_that_is_gone(before: &Catalog, catalog: &Catalog) {
    let kept = |id| catalog.table_by_id(id).or(catalog.deleted_tables.get(&id).map(|table| &table.description));
    let has_stream = |id, label| kept(id).is_some_and(|table| table.stream_labelled(label).is_some());
    for (id, stream) in catalog.resource_policies.0.keys() {
        let is_there = stream.map_or(catalog.table_by_id(*id).is_some(), |label| has_stream(*id, label));
        assert!(is_there, "the policy of {id} {stream:?} is left");
    }
    let had_stream = |id, label| before.stream_of(id, label, 0).is_some();
    for mapping in catalog.mappings.0.values().filter(|mapping| had_stream(mapping.table, mapping.stream)) {
        let is_going = mapping.state == MappingState::Deleting && kept(mapping.table).is_some();
        assert!(is_going || has_stream(mapping.table, mapping.stream), "{mapping:?} is left");
    }
    for streams in catalog.deleted_tables.values().map(|table| &table.description.streams) {
        assert!(!streams.is_empty() && streams.iter().all(|stream| stream.is_over(u64::MAX)), "it is kept for ever");
    }
}

fn partitions_hold_every_token_once(catalog: &Catalog) {
    let mut count = 0;
    for id in ids(catalog).into_iter().chain(catalog.deleted_tables.keys().copied()) {
        let mut next = 0u128;
        for partition in catalog.routing().partitions(id) {
            assert_eq!(u128::from(partition.tokens.first.0), next, "a gap or an overlap");
            next = u128::from(partition.tokens.last.0) + 1;
            for token in [partition.tokens.first, partition.tokens.last] {
                assert_eq!(catalog.routing().partition(id, token), Some(partition));
            }
            count += 1;
        }
        assert_eq!(next, 1 << 64, "every token of {id}");
    }
    assert_eq!(catalog.partitions().len(), count + 1, "only the catalog's own belongs to no table");
    for nobody in [TableId(0), TableId(u64::MAX)] {
        assert_eq!(catalog.routing().partition(nobody, Token(5)), None);
    }
}

fn groups_and_nodes_agree(catalog: &Catalog) {
    assert!(catalog.plans().all(|(partition, _)| catalog.partition(partition).is_some()), "a plan is left");
    for lost in &catalog.lost_replicas {
        assert!(replicas(catalog).any(|(replica, _)| replica == *lost), "lost replica {lost} is left");
    }
    for leaving in &catalog.leaving {
        assert!(catalog.joined_nodes().any(|node| node.id == *leaving), "node {leaving} has left already");
        assert!(replicas(catalog).any(|(_, (_, node))| node == *leaving), "node {leaving} waits for nothing");
    }
    assert!(catalog.joined_nodes().any(|node| node.info.format <= catalog.format()), "all read a newer format");
    assert!(catalog.unlinked_regions.keys().all(|id| catalog.regions().with_id(*id).is_none()));
}

fn ids_are_never_used_again(before: &Catalog, after: &Catalog) {
    let (last, now) = (before.last_ids, after.last_ids);
    assert!(last.table <= now.table && last.partition <= now.partition && last.replica <= now.replica);
    for id in ids(after).difference(&ids(before)) {
        assert!(last.table < *id && *id <= now.table, "table or index {id}");
    }
    for new in after.partitions().skip(1).filter(|partition| before.partition(partition.id).is_none()) {
        assert!(last.partition < new.id && new.id <= now.partition, "{new:?}");
    }
    let mut known: BTreeMap<_, _> = replicas(before).collect();
    for (replica, place) in replicas(after) {
        let is_new = last.replica < replica && replica <= now.replica;
        assert!(known.insert(replica, place).map_or(is_new, |known| known == place), "replica {replica}");
    }
}

/// Partitions hear of a description only if it has a higher version, and routers of members only with a higher epoch.
fn versions_never_fall(before: &Catalog, after: &Catalog) {
    assert!(before.format() <= after.format());
    let for_partitions = |table: &TableDescription| {
        let fed = table.global_indexes.iter().filter(|index| index.is_fed());
        let fed: Vec<_> = fed.map(|index| (index.id, index.billing.clone())).collect();
        let (expiry, stream) = (table.expiry_attribute().map(str::to_owned), table.stream().map(|stream| stream.label));
        (table.billing.clone(), expiry, stream, fed)
    };
    for (old, new) in before.tables().filter_map(|old| Some((old, after.table_by_id(old.id)?))) {
        let waits = new.status != old.status && new.status != TableStatus::Active;
        let is_news = waits || for_partitions(old) != for_partitions(new);
        let indexes = old.global_indexes.iter().filter_map(|old| Some((old, new.global_index_by_id(old.id)?)));
        let warm = indexes.map(|(old, new)| (old.warm_throughput, new.warm_throughput));
        for (old, new) in warm.chain([(old.warm_throughput, new.warm_throughput)]) {
            assert!(old.read_units <= new.read_units && old.write_units <= new.write_units, "it has become colder");
        }
        assert!(new.version >= old.version + u64::from(is_news), "{old:?} became {new:?}");
    }
    for (old, new) in before.partitions().filter_map(|old| Some((old, after.partition(old.id)?))) {
        assert!(old == new || old.epoch < new.epoch, "{old:?} became {new:?}");
    }
    for (old, new) in before.regions().tables().filter_map(|(id, old)| Some((old, after.global_tables.get(&id)?))) {
        assert!(old.replicas.iter().all(|(id, replica)| new.replicas[id] >= *replica), "{old:?} became {new:?}");
    }
}

fn a_table_agrees_with_its_parts(table: &TableDescription) {
    let (indexes, streams, mode) = (&table.global_indexes, &table.streams, std::mem::discriminant);
    assert!(indexes.iter().all(|index| mode(&index.billing) == mode(&table.billing)), "{table:?}");
    assert!(indexes.is_sorted_by(|one, next| one.id < next.id) && indexes.iter().all(|index| index.id > table.id));
    assert!(streams.is_sorted_by(|one, next| one.label < next.label && !one.is_enabled()), "{table:?}");
    let under_way = indexes.iter().filter(|index| !index.is_queryable()).count();
    let is_new = indexes.iter().all(|index| index.status == IndexStatus::Creating);
    assert!(under_way <= 1 || is_new && table.status != TableStatus::Updating, "one at a time: {table:?}");
    // Only a table that is not ACTIVE has its partitions told, so these would wait for ever.
    let waits = indexes.iter().any(|index| matches!(index.status, IndexStatus::Creating | IndexStatus::Updating))
        || streams.iter().any(|stream| matches!(stream.status, StreamStatus::Enabling | StreamStatus::Disabling));
    assert!(!waits || table.status != TableStatus::Active, "{table:?}");
}
