//! However many changes a region has missed, it comes to have the table as the one that made them.

use super::*;
use crate::{
    OnDemandLimit::{Units, Unlimited},
    step::tests::descriptions::{of_index, provisioned_with_indexes},
};

/// The table without what is each region's own, and its targets for writes.
fn shared(catalog: &Catalog) -> (TableDescription, BTreeMap<Option<String>, String>) {
    let plain = |billing: &mut Billing| {
        if let Billing::Provisioned { throughput, .. } = billing {
            *billing = crate::step::table_update::provisioned(*throughput);
        }
    };
    let mut table = described(catalog);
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

/// One region makes the changes. The other one hears of each, or of every second or third, or only of the end.
fn check_story(table: TableSpec, story: &[Change]) {
    let regions = two_regions_with(table);
    for stride in [1, 2, 3, story.len()] {
        let (mut home, mut away) = regions.clone();
        for changes in story.chunks(stride) {
            for change in changes {
                done(&mut home, change.clone());
                let follows = advance(&mut home);
                assert!(!follows || matches!(change, Change::Scaling(_)), "a table has what it was asked for");
            }
            let wanted = shared(&home);
            converge(&mut home, &mut away);
            assert_eq!(shared(&away), wanted, "after {changes:?}");
            assert_eq!((shared(&home), can_follow(&away, table_id(&away), 1_000)), (wanted, Ok(false)));
        }
    }
}

fn add(index: GlobalIndexSpec) -> Change {
    global_indexes::change(IndexUpdate::Create(index))
}

fn change_index(name: &str, set: impl FnOnce(&mut CapacityUpdate)) -> Change {
    global_indexes::change(of_index(name, set))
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
fn capacity_is_followed_in_both_modes() {
    let provision = update_with(|ask| {
        *ask = provisioned(9);
        ask.indexes =
            [("a", 3), ("b", 4)].map(|(name, n)| of_index(name, |ask| ask.throughput = Some(units(n, 2)))).into();
    });
    let story = [
        update_with(|ask| ask.throughput = Some(units(20_000, 11))),
        update_with(|ask| ask.throughput = Some(units(7, 11))),
        update_with(|ask| ask.warm_write_units = Some(50)),
        change_index("b", |ask| ask.throughput = Some(units(5, 2))),
        change_index("b", |ask| ask.throughput = Some(units(8, 2))),
        change_index("a", |ask| (ask.warm_read_units, ask.warm_write_units) = (Some(30), Some(40))),
        update_with(|ask| ask.billing_mode = Some(BillingMode::OnDemand)),
        change_index("a", |ask| (ask.on_demand_read, ask.on_demand_write) = (Some(Units(3)), Some(Units(4)))),
        update_with(|ask| ask.on_demand_read = Some(Units(5))),
        update_with(|ask| ask.on_demand_write = Some(Units(6))),
        update_with(|ask| ask.on_demand_read = Some(Unlimited)),
        change_index("a", |ask| ask.on_demand_write = Some(Unlimited)),
        change_index("a", |ask| ask.on_demand_read = Some(Unlimited)),
        provision,
    ];
    check_story(provisioned_with_indexes(), &story);
}

#[test]
fn time_to_live_is_followed_to_another_attribute() {
    let story = [("a", true), ("a", false), ("b", true), ("b", false), ("c", true), ("c", false)];
    for length in [5, 6] {
        check_story(spec("t"), &story.map(|(attribute, enabled)| expire_by(attribute, enabled))[..length]);
    }
}

#[test]
fn an_index_that_was_made_again_otherwise_is_made_again() {
    let (first, drop) = (index("i", KeyType::String), global_indexes::drop("i"));
    let vector = |dimensions| vector_indexes::index("i", "vector", dimensions);
    let drop_vector = global_indexes::change(IndexUpdate::DeleteVector { name: "i".into() });
    for (first, drop, second) in [
        (&first, &drop, index("i", KeyType::Number)),
        (&first, &drop, GlobalIndexSpec { range: vec![attribute("r", KeyType::String)], ..first.clone() }),
        (&first, &drop, GlobalIndexSpec { projection: IndexProjection::All, ..first.clone() }),
        (&vector(3), &drop_vector, vector(4)),
    ] {
        check_story(TableSpec { global_indexes: vec![first.clone()], ..spec("t") }, &[drop.clone(), add(second)]);
    }
}

#[test]
fn indexes_and_their_targets_come_and_go_one_after_the_other() {
    let index = |name| edited(index(name, KeyType::String), |index| index.capacity.throughput = Some(units(1, 2)));
    let tracking = TargetTracking {
        target_percent: 70.0,
        scale_out_cooldown: None,
        scale_in_cooldown: None,
        disable_scale_in: None,
    };
    let story = [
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
    check_story(provisioned_with_indexes(), &story);
}

#[test]
fn a_first_replica_gets_what_was_set_before_it() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    make(&mut home, provisioned_with_indexes());
    settle(&mut home);
    for change in [expire_by("a", true), register(None, 10), register(Some("b"), 11), asked(create_it(), "away")] {
        done(&mut home, change);
        assert!(!advance(&mut home), "it has all that it shares");
    }
    share(&mut home, &mut away);
    settle(&mut away);
    fill(&mut home, &mut away);
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

/// The regions, when the second has heard of the first one's changes and not followed yet.
fn having_heard(table: TableSpec, changes: impl IntoIterator<Item = Change>) -> (Catalog, Catalog) {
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
fn a_table_follows_only_while_it_could_be_updated() {
    let (_, away) = having_heard(spec("t"), [update("t", provisioned(7))]);
    for change in [update_with(|ask| ask.sse = Some(true)), Change::DeleteTable { name: "t".into() }] {
        assert!(!follow(&mut edited(away.clone(), |away| drop(done(away, change))), 1_000));
    }
    let mut busy = edited(away, |away| make_busy(away, TABLES_BUSY_MAX));
    assert!(matches!(can_follow(&busy, table_id(&busy), 1_000), Err(CatalogRefusal::LimitExceeded(_))));
    assert!(matches!(refused(&mut busy, asked(create_it(), "east")), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn a_table_waits_for_its_partitions_between_two_steps() {
    let (mut home, mut away) = having_heard(spec("t"), [expire_by("a", true), global_indexes::add("i")]);
    assert!(follow(&mut away, 1_000));
    for change in [expire_by("a", false), global_indexes::add("j")] {
        done(&mut home, change);
    }
    share(&mut home, &mut away);
    settle(&mut away);
    assert_eq!(can_follow(&away, table_id(&away), 1_000), Ok(false), "it is ENABLING, and backfills");
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn an_index_that_is_being_dropped_is_not_taken_for_its_successor() {
    let table = TableSpec { global_indexes: vec![global_indexes::index("i", "i", KeyType::String)], ..spec("t") };
    let (mut home, mut away) = having_heard(table, [global_indexes::drop("i")]);
    assert!(follow(&mut away, 1_000));
    settle(&mut away);
    done(&mut home, global_indexes::add("i"));
    done(&mut home, register(Some("i"), 10));
    share(&mut home, &mut away);
    assert!(!follow(&mut away, 1_000));
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn a_table_says_when_it_has_followed() {
    let on_demand = update_with(|ask| ask.billing_mode = Some(BillingMode::OnDemand));
    let infrequent = update_with(|ask| ask.class = Some(TableClass::StandardInfrequentAccess));
    let (mut home, mut away) = having_heard(provisioned_with_indexes(), [on_demand, infrequent]);
    let seen =
        |away: &Catalog| (described(away).status, described(away).on_demand_since_ms, described(away).class_changed_ms);
    assert_eq!(seen(&away), (TableStatus::Active, None, None));
    follow(&mut away, 5_000);
    assert_eq!(seen(&away), (TableStatus::Updating, Some(5_000), Some(5_000)));
    done(&mut home, update_with(|ask| ask.on_demand_read = Some(Units(5))));
    finish(&mut home);
    done(&mut home, change_index("b", |ask| ask.on_demand_read = Some(Units(5))));
    share(&mut home, &mut away);
    finish(&mut away);
    follow(&mut away, 6_000);
    assert_eq!(seen(&away), (TableStatus::Updating, Some(5_000), Some(5_000)));
    let statuses: Vec<_> = described(&away).global_indexes.iter().map(|index| index.status).collect();
    assert_eq!(statuses, [IndexStatus::Active, IndexStatus::Updating]);
}

#[test]
fn an_index_that_follows_is_placed_as_its_region_says() {
    let (_, mut away) = having_heard(spec("t"), [global_indexes::add("i")]);
    for number in 2..=4 {
        done(&mut away, Change::AddNode { node: NodeInfo { format: 4, ..node(number, 1) }, token: None });
    }
    for (partitions, count) in [(None, 4), (Some(2), 2)] {
        let (mut away, table, avoid) = (away.clone(), table_id(&away), vec![NodeId(2)]);
        done(&mut away, Change::GlobalTable(Box::new(GlobalTableChange::Follow { table, partitions, avoid })));
        assert_eq!(placed(&away, described(&away).global_indexes[0].id), vec![BTreeSet::from([1, 3, 4]); count]);
    }
}

#[test]
fn a_table_with_a_vector_index_does_not_become_provisioned() {
    let (_, mut away) = having_heard(spec("t"), [update("t", provisioned(7))]);
    done(&mut away, add(vector_indexes::index("v", "vector", 3)));
    assert!(!advance(&mut away));
    assert!(matches!(can_follow(&away, table_id(&away), 1_000), Err(CatalogRefusal::Invalid(_))));
}

#[test]
fn a_request_does_not_hide_what_was_heard_before_it() {
    let (mut home, mut away) = having_heard(spec("t"), [update("t", provisioned(7))]);
    done(&mut away, expire_by("a", true));
    converge(&mut home, &mut away);
    assert_eq!(shared(&away), shared(&home));
}

#[test]
fn an_index_that_is_still_filled_here_is_dropped_at_once() {
    let (mut home, mut away) = having_heard(spec("t"), [global_indexes::add("i"), global_indexes::add("j")]);
    assert!(follow(&mut away, 1_000));
    settle(&mut away);
    done(&mut home, global_indexes::drop("i"));
    share(&mut home, &mut away);
    assert!(follow(&mut away, 1_000));
    assert!(described(&away).global_indexes.iter().map(|index| index.status).eq([IndexStatus::Deleting]));
}

#[test]
fn an_index_arrives_though_the_mode_was_changed_meanwhile() {
    let (limit, throughput) = (Some(Units(5)), Some(units(1, 2)));
    let limited = CapacityUpdate { on_demand_read: limit, on_demand_write: limit, ..CapacityUpdate::default() };
    let on_demand = TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    for (table, switch, capacity) in [
        (spec("t"), provisioned(7), limited),
        (provisioned_with_indexes(), on_demand, CapacityUpdate { throughput, ..CapacityUpdate::default() }),
    ] {
        let (mut home, mut away) = having_heard(table, [update("t", switch)]);
        done(&mut away, add(GlobalIndexSpec { capacity, ..index("i", KeyType::String) }));
        converge(&mut home, &mut away);
        assert_eq!(shared(&away), shared(&home));
    }
}

#[test]
fn an_index_gets_its_units_though_the_mode_had_to_wait_for_a_vector_index_to_go() {
    let global_indexes = vec![index("a", KeyType::String), vector_indexes::index("v", "vector", 3)];
    let indexes = vec![of_index("a", |ask| ask.throughput = Some(units(3, 2)))];
    let drop = global_indexes::change(IndexUpdate::DeleteVector { name: "v".into() });
    let story = [drop, update("t", TableUpdate { indexes, ..provisioned(9) })];
    check_story(TableSpec { global_indexes, ..spec("t") }, &story);
}
