//! Tests that a region converges to another region's table settings, however many intermediate changes it missed.

use super::*;
use crate::{
    OnDemandLimit::{Units, Unlimited},
    step::tests::descriptions::{index_update, provisioned_with_indexes},
};

/// Returns the table's description, without the fields that differ between regions, together with its auto scaling
/// targets.
fn shared(catalog: &Catalog) -> (TableDescription, BTreeMap<Option<String>, String>) {
    let plain = |billing: &mut Billing| {
        if let Billing::Provisioned { throughput, .. } = billing {
            *billing = crate::step::table_update::provisioned(*throughput);
        }
    };
    let mut table = description_of_t(catalog);
    (table.version, table.on_demand_since_ms, table.class_changed_ms) = Default::default();
    table.time_to_live = table.time_to_live.filter(TimeToLive::is_enabled).map(|on| TimeToLive { changed_ms: 0, ..on });
    plain(&mut table.billing);
    table.global_indexes.sort_by_key(|index| index.name.clone());
    for index in &mut table.global_indexes {
        index.id = table.id;
        plain(&mut index.billing);
    }
    let targets = catalog.scalable_targets().map(|(dimension, target)| {
        let ScalableTarget { min, max, role_arn, suspended, policies, .. } = target;
        let policies: Vec<_> = policies.iter().map(|(name, policy)| (name, policy.tracking)).collect();
        let index = catalog.scaling_resource(&dimension).and_then(|resource| resource.index);
        (index, format!("{:?}", (min, max, role_arn, suspended, policies)))
    });
    (table, targets.collect())
}

/// Applies `sequence` in one region and checks that the other region converges. The regions sync after every change,
/// every second change, every third change, or only at the end.
fn check_convergence(table: TableSpec, sequence: &[Change]) {
    let regions = two_regions_with(table);
    for stride in [1, 2, 3, sequence.len()] {
        let (mut home, mut away) = regions.clone();
        for changes in sequence.chunks(stride) {
            for change in changes {
                done(&mut home, change.clone());
                let follows = advance(&mut home);
                assert!(
                    !follows || matches!(change, Change::Scaling(_)),
                    "the originating region should have nothing to adopt"
                );
            }
            let expected = shared(&home);
            converge(&mut home, &mut away);
            assert_eq!(shared(&away), expected, "after {changes:?}");
            assert_eq!((shared(&home), can_sync_settings(&away, table_id(&away), 1_000)), (expected, Ok(false)));
        }
    }
}

fn add(index: GlobalIndexSpec) -> Change {
    global_indexes::change(IndexUpdate::Create(index))
}

fn change_index(name: &str, set: impl FnOnce(&mut CapacityUpdate)) -> Change {
    global_indexes::change(index_update(name, set))
}

fn writes(index: Option<&str>) -> ScalingResource {
    ScalingResource { table: "t".into(), index: index.map(str::to_owned), capacity_kind: CapacityKind::Write }
}

fn register(index: Option<&str>, max: u64) -> Change {
    let (resource, min, max, tags) = (writes(index), Some(2), Some(max), BTreeMap::new());
    let (role_arn, suspended) = (Some("role".into()), Some(SuspendedState { scaling_in: true, ..Default::default() }));
    Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
}

#[test]
fn capacity_changes_replicate_to_the_other_region_in_both_billing_modes() {
    let provision = update_with(|request| {
        *request = provisioned(9);
        request.indexes = [("a", 3), ("b", 4)]
            .map(|(name, n)| index_update(name, |request| request.throughput = Some(units(n, 2))))
            .into();
    });
    let sequence = [
        update_with(|request| request.throughput = Some(units(20_000, 11))),
        update_with(|request| request.throughput = Some(units(7, 11))),
        update_with(|request| request.warm_write_units = Some(50)),
        change_index("b", |request| request.throughput = Some(units(5, 2))),
        change_index("b", |request| request.throughput = Some(units(8, 2))),
        change_index("a", |request| (request.warm_read_units, request.warm_write_units) = (Some(30), Some(40))),
        update_with(|request| request.billing_mode = Some(BillingMode::OnDemand)),
        change_index("a", |request| {
            (request.on_demand_read, request.on_demand_write) = (Some(Units(3)), Some(Units(4)))
        }),
        update_with(|request| request.on_demand_read = Some(Units(5))),
        update_with(|request| request.on_demand_write = Some(Units(6))),
        update_with(|request| request.on_demand_read = Some(Unlimited)),
        change_index("a", |request| request.on_demand_write = Some(Unlimited)),
        change_index("a", |request| request.on_demand_read = Some(Unlimited)),
        provision,
    ];
    check_convergence(provisioned_with_indexes(), &sequence);
}

#[test]
fn change_of_ttl_attribute_replicates_to_the_other_region() {
    let sequence = [("a", true), ("a", false), ("b", true), ("b", false), ("c", true), ("c", false)];
    for length in [5, 6] {
        check_convergence(spec("t"), &sequence.map(|(attribute, enabled)| expire_by(attribute, enabled))[..length]);
    }
}

#[test]
fn index_recreated_with_a_different_definition_is_recreated_in_the_other_region() {
    let (first, drop) = (index("i", KeyType::String), global_indexes::drop("i"));
    let vector = |dimensions| vector_indexes::index("i", "vector", dimensions);
    let drop_vector = global_indexes::change(IndexUpdate::DeleteVector { name: "i".into() });
    for (first, drop, second) in [
        (&first, &drop, index("i", KeyType::Number)),
        (&first, &drop, GlobalIndexSpec { range: vec![attribute("r", KeyType::String)], ..first.clone() }),
        (&first, &drop, GlobalIndexSpec { projection: IndexProjection::All, ..first.clone() }),
        (&vector(3), &drop_vector, vector(4)),
    ] {
        check_convergence(TableSpec { global_indexes: vec![first.clone()], ..spec("t") }, &[drop.clone(), add(second)]);
    }
}

#[test]
fn creating_and_deleting_indexes_and_scalable_targets_replicates_to_the_other_region() {
    let index = |name| edited(index(name, KeyType::String), |index| index.capacity.throughput = Some(units(1, 2)));
    let tracking = TargetTracking {
        target_percent: 70.0,
        scale_out_cooldown: None,
        scale_in_cooldown: None,
        disable_scale_in: None,
    };
    let sequence = [
        register(Some("a"), 10),
        register(None, 11),
        Change::Scaling(ScalingChange::PutPolicy { resource: writes(None), name: "p".into(), tracking }),
        add(index("c")),
        add(index("d")),
        register(Some("d"), 12),
        global_indexes::drop("a"),
        global_indexes::drop("b"),
        add(index("a")),
        Change::Scaling(ScalingChange::Deregister { resource: writes(None) }),
    ];
    check_convergence(provisioned_with_indexes(), &sequence);
}

#[test]
fn first_replica_receives_table_settings_that_were_changed_before_it_was_created() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    create_table(&mut home, provisioned_with_indexes());
    mark_ready(&mut home);
    for change in
        [expire_by("a", true), register(None, 10), register(Some("b"), 11), replica_request(create_action(), "away")]
    {
        done(&mut home, change);
        assert!(!advance(&mut home), "the source region should have nothing to adopt");
    }
    share(&mut home, &mut away);
    mark_ready(&mut away);
    complete_initial_copy(&mut home, &mut away);
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

/// Returns two regions. The second has received the first one's `changes` but has not yet applied them to its table.
fn with_pending_settings(table: TableSpec, changes: impl IntoIterator<Item = Change>) -> (Catalog, Catalog) {
    let (mut home, mut away) = two_regions_with(table);
    converge(&mut home, &mut away);
    for change in changes {
        done(&mut home, change);
        finish(&mut home);
    }
    share(&mut home, &mut away);
    (home, away)
}

#[test]
fn settings_from_another_region_are_applied_only_while_the_table_can_be_updated() {
    let (_, away) = with_pending_settings(spec("t"), [update("t", provisioned(7))]);
    for change in [update_with(|request| request.sse = Some(true)), Change::DeleteTable { name: "t".into() }] {
        assert!(!follow(&mut edited(away.clone(), |away| drop(done(away, change))), 1_000));
    }
    let mut busy = edited(away, |away| create_busy_tables(away, TABLES_BUSY_MAX));
    assert!(matches!(can_sync_settings(&busy, table_id(&busy), 1_000), Err(CatalogRefusal::LimitExceeded(_))));
    assert!(matches!(refused(&mut busy, replica_request(create_action(), "east")), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn ttl_and_index_changes_from_another_region_wait_until_the_previous_ones_have_finished() {
    let (mut home, mut away) = with_pending_settings(spec("t"), [expire_by("a", true), global_indexes::add("i")]);
    assert!(follow(&mut away, 1_000));
    for change in [expire_by("a", false), global_indexes::add("j")] {
        done(&mut home, change);
    }
    share(&mut home, &mut away);
    mark_ready(&mut away);
    assert_eq!(
        can_sync_settings(&away, table_id(&away), 1_000),
        Ok(false),
        "TTL is still ENABLING and the index is backfilling"
    );
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn regions_converge_if_one_recreates_an_index_that_the_other_is_still_deleting() {
    let table = TableSpec { global_indexes: vec![global_indexes::index("i", "i", KeyType::String)], ..spec("t") };
    let (mut home, mut away) = with_pending_settings(table, [global_indexes::drop("i")]);
    assert!(follow(&mut away, 1_000));
    mark_ready(&mut away);
    done(&mut home, global_indexes::add("i"));
    done(&mut home, register(Some("i"), 10));
    share(&mut home, &mut away);
    assert!(!follow(&mut away, 1_000));
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn settings_from_another_region_show_the_time_at_which_they_were_applied_locally() {
    let on_demand = update_with(|request| request.billing_mode = Some(BillingMode::OnDemand));
    let infrequent = update_with(|request| request.class = Some(TableClass::StandardInfrequentAccess));
    let (mut home, mut away) = with_pending_settings(provisioned_with_indexes(), [on_demand, infrequent]);
    let seen = |away: &Catalog| {
        (
            description_of_t(away).status,
            description_of_t(away).on_demand_since_ms,
            description_of_t(away).class_changed_ms,
        )
    };
    assert_eq!(seen(&away), (TableStatus::Active, None, None));
    follow(&mut away, 5_000);
    assert_eq!(seen(&away), (TableStatus::Updating, Some(5_000), Some(5_000)));
    done(&mut home, update_with(|request| request.on_demand_read = Some(Units(5))));
    finish(&mut home);
    done(&mut home, change_index("b", |request| request.on_demand_read = Some(Units(5))));
    share(&mut home, &mut away);
    finish(&mut away);
    follow(&mut away, 6_000);
    assert_eq!(seen(&away), (TableStatus::Updating, Some(5_000), Some(5_000)));
    let statuses: Vec<_> = description_of_t(&away).global_indexes.iter().map(|index| index.status).collect();
    assert_eq!(statuses, [IndexStatus::Active, IndexStatus::Updating]);
}

#[test]
fn index_added_by_another_region_is_partitioned_by_local_settings_on_responsive_nodes() {
    let (_, mut away) = with_pending_settings(spec("t"), [global_indexes::add("i")]);
    for number in 2..=4 {
        done(&mut away, Change::AddNode { node: node(number, 1), token: None });
    }
    for (partitions, count) in [(None, 1), (Some(2), 2)] {
        let (mut away, table, avoid) = (away.clone(), table_id(&away), vec![NodeId(2)]);
        done(&mut away, Change::GlobalTable(Box::new(GlobalTableChange::SyncSettings { table, partitions, avoid })));
        assert_eq!(
            partition_nodes(&away, description_of_t(&away).global_indexes[0].id),
            vec![BTreeSet::from([1, 3, 4]); count]
        );
    }
}

#[test]
fn table_with_a_vector_index_does_not_follow_another_region_into_provisioned_mode() {
    let (_, mut away) = with_pending_settings(spec("t"), [update("t", provisioned(7))]);
    done(&mut away, add(vector_indexes::index("v", "vector", 3)));
    assert!(!advance(&mut away));
    assert!(matches!(can_sync_settings(&away, table_id(&away), 1_000), Err(CatalogRefusal::Invalid(_))));
}

#[test]
fn local_update_table_keeps_a_pending_settings_change_from_another_region() {
    let (mut home, mut away) = with_pending_settings(spec("t"), [update("t", provisioned(7))]);
    done(&mut away, expire_by("a", true));
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn index_deleted_in_another_region_is_deleted_locally_without_waiting_for_its_backfill() {
    let (mut home, mut away) = with_pending_settings(spec("t"), [global_indexes::add("i"), global_indexes::add("j")]);
    assert!(follow(&mut away, 1_000));
    mark_ready(&mut away);
    done(&mut home, global_indexes::drop("i"));
    share(&mut home, &mut away);
    assert!(follow(&mut away, 1_000));
    assert!(description_of_t(&away).global_indexes.iter().map(|index| index.status).eq([IndexStatus::Deleting]));
}

#[test]
fn new_index_replicates_to_the_other_region_despite_a_concurrent_billing_mode_change() {
    let (limit, throughput) = (Some(Units(5)), Some(units(1, 2)));
    let limited = CapacityUpdate { on_demand_read: limit, on_demand_write: limit, ..CapacityUpdate::default() };
    let on_demand = TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    for (table, switch, capacity) in [
        (spec("t"), provisioned(7), limited),
        (provisioned_with_indexes(), on_demand, CapacityUpdate { throughput, ..CapacityUpdate::default() }),
    ] {
        let (mut home, mut away) = with_pending_settings(table, [update("t", switch)]);
        done(&mut away, add(GlobalIndexSpec { capacity, ..index("i", KeyType::String) }));
        converge(&mut home, &mut away);
        assert_eq!(shared(&away), shared(&home));
    }
}

#[test]
fn regions_converge_after_deleting_a_vector_index_and_switching_to_provisioned_mode() {
    let global_indexes = vec![index("a", KeyType::String), vector_indexes::index("v", "vector", 3)];
    let indexes = vec![index_update("a", |request| request.throughput = Some(units(3, 2)))];
    let drop = global_indexes::change(IndexUpdate::DeleteVector { name: "v".into() });
    let sequence = [drop, update("t", TableUpdate { indexes, ..provisioned(9) })];
    check_convergence(TableSpec { global_indexes, ..spec("t") }, &sequence);
}
