//! Each member of a target is changed alone, each capacity is scaled alone, and other regions get what is theirs.

use super::*;
use crate::{
    global_table::settings::{SettingName, SettingValue, SharedTarget},
    step::scaling::{take, write_targets},
};
use CapacityKind::{Read, Write};
use samples::{active, described, make_global, numbered_tags, plain_index, step_at};

const CAPACITIES: [(Option<&str>, CapacityKind); 4] =
    [(None, Read), (None, Write), (Some("i"), Read), (Some("i"), Write)];
const SUSPENDED: SuspendedState = SuspendedState { scaling_in: true, scaling_out: false, scheduled: true };

fn register_for(resource: ScalingResource) -> Change {
    let (min, max, role_arn, suspended, tags) = (Some(1), Some(99), None, None, BTreeMap::new());
    Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
}

/// A table with an index. Their capacities have 10, 20, 30 and 40 units, and each has a target.
fn registered() -> (Catalog, TableId) {
    let mut catalog = cluster(1);
    let billing = BillingSpec::Provisioned { throughput: units(10, 20) };
    let global_indexes = vec![plain_index("first", Some(units(1, 1))), plain_index("i", Some(units(30, 40)))];
    let table = active(&mut catalog, TableSpec { billing, global_indexes, ..spec("t") });
    for (index, kind) in CAPACITIES {
        done(&mut catalog, register_for(resource(index, kind)));
    }
    (catalog, table)
}

fn dimensions(catalog: &Catalog) -> [ScalableDimension; 4] {
    CAPACITIES.map(|(index, kind)| catalog.dimension(&resource(index, kind)).expect("it is there"))
}

fn tracking(target_percent: f64) -> TargetTracking {
    TargetTracking { target_percent, scale_out_cooldown: None, scale_in_cooldown: None, disable_scale_in: None }
}

fn put_policy(name: &str, target_percent: f64) -> Change {
    let (resource, tracking) = (resource(None, Write), tracking(target_percent));
    Change::Scaling(ScalingChange::PutPolicy { resource, name: name.into(), tracking })
}

#[test]
fn a_target_keeps_what_a_registration_does_not_name_and_tries_again_at_once() {
    let mut catalog = table();
    let asked = |min, max, role: Option<&str>, suspended, tags| {
        let (resource, role_arn) = (resource(None, Write), role.map(str::to_owned));
        Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
    };
    step_at(&mut catalog, asked(Some(5), Some(5), Some("r"), Some(SUSPENDED), numbered_tags(0..2, "a")), 500).unwrap();
    done(&mut catalog, policy(70.0));
    scale(&mut catalog, 10, 9, 1_000);
    let mut expected = target(&catalog).clone();
    assert_eq!((expected.role_arn.as_deref(), expected.suspended), (Some("r"), SUSPENDED));
    assert_eq!((expected.created_ms, &expected.tags), (500, &numbered_tags(0..2, "a")));
    catalog.scalable_targets.values_mut().for_each(|target| target.last_failed_ms = Some(1));
    done(&mut catalog, register(Some(2), None));
    expected.min = 2;
    assert_eq!(*target(&catalog), expected);
    done(&mut catalog, asked(None, None, Some("s"), Some(SuspendedState::default()), BTreeMap::new()));
    (expected.role_arn, expected.suspended) = (Some("s".into()), SuspendedState::default());
    assert_eq!(*target(&catalog), expected);
    for unfit in
        [register(Some(6), None), register(None, Some(1)), asked(None, None, None, None, numbered_tags(0..1, ""))]
    {
        assert!(matches!(refused(&mut catalog, unfit), CatalogRefusal::Invalid(_)));
    }
    let nothing = resource(Some("i"), Read);
    assert_eq!(refused(&mut catalog, register_for(nothing.clone())), CatalogRefusal::NothingToScale(nothing));
}

#[test]
fn policies_and_tags_belong_to_one_target_and_no_number_comes_twice() {
    let (mut catalog, _) = registered();
    (0..SCALING_POLICIES_MAX).for_each(|number| drop(done(&mut catalog, put_policy(&number.to_string(), 70.0))));
    assert!(matches!(refused(&mut catalog, put_policy("more", 70.0)), CatalogRefusal::LimitExceeded(_)));
    step_at(&mut catalog, put_policy("0", 50.0), 2_000).expect("it is no new one");
    assert_eq!(
        target(&catalog).policies["0"],
        ScalingPolicy { number: 5, created_ms: 1_000, tracking: tracking(50.0) }
    );
    scale(&mut catalog, 20, 19, 1_000);
    done(
        &mut catalog,
        Change::Scaling(ScalingChange::DeletePolicy { resource: resource(None, Write), name: "1".into() }),
    );
    let tag = |target, set| Change::Scaling(ScalingChange::ChangeTags { target, set, remove: Vec::new() });
    done(&mut catalog, tag(2, numbered_tags(0..2, "old")));
    done(&mut catalog, tag(2, numbered_tags(1..2, "new")));
    assert!(target(&catalog).tags.values().eq(["old", "new"]));
    let deregister = Change::Scaling(ScalingChange::Deregister { resource: resource(None, Read) });
    done(&mut catalog, deregister.clone());
    assert_eq!(refused(&mut catalog, deregister), CatalogRefusal::NoSuchTarget(resource(None, Read)));
    assert_eq!(refused(&mut catalog, tag(1, BTreeMap::new())), CatalogRefusal::NoSuchTargetNumber(1));
    done(&mut catalog, register_for(resource(None, Read)));
    let all = catalog.scalable_targets().map(|(_, target)| (target.number, target.policies.len(), target.tags.len()));
    assert_eq!(all.collect::<Vec<_>>(), [(56, 0, 0), (2, 49, 2), (3, 0, 0), (4, 0, 0)]);
}

#[test]
fn each_capacity_is_scaled_alone_and_remembers_the_direction() {
    let (mut catalog, table) = registered();
    let (all, mut expected, policy) = (dimensions(&catalog), [10, 20, 30, 40], || "p".to_owned());
    let index = catalog.tables[&table].global_indexes[1].id;
    assert_eq!(all.map(|dimension| dimension.table_id()), [table, table, index, index]);
    for (place, (cause, to, is_out)) in [
        (ScalingCause::Minimum, 11, true),
        (ScalingCause::Maximum, 19, false),
        (ScalingCause::High { policy: policy() }, 31, true),
        (ScalingCause::Low { policy: policy() }, 39, false),
    ]
    .into_iter()
    .enumerate()
    {
        let (dimension, from) = (all[place], std::mem::replace(&mut expected[place], to));
        let change = Change::Scaling(ScalingChange::Scale { dimension, from, to, cause: cause.clone() });
        assert_eq!(step_at(&mut catalog, change, 2_000), Ok(Outcome::Done));
        ready(&mut catalog, table);
        assert_eq!(all.map(|dimension| catalog.provisioned(&dimension)), expected.map(Some));
        let (target, number) = (&catalog.scalable_targets[&dimension], 5 + place as u64);
        assert_eq!(target.activities, [ScalingActivity { number, cause, from, to, at_ms: 2_000, failure: None }]);
        let times = [target.last_out_ms, target.last_in_ms, target.last_failed_ms];
        assert_eq!(times, [is_out, !is_out, false].map(|is_it| is_it.then_some(2_000)));
    }
}

#[test]
fn nothing_is_scaled_that_is_busy_or_has_no_target_any_more() {
    let edits: [fn(&mut Catalog, TableId); 3] = [
        |catalog, table| described(catalog, table).status = TableStatus::Updating,
        |catalog, table| described(catalog, table).global_indexes[1].status = IndexStatus::Backfilling,
        |catalog, _| catalog.scalable_targets.clear(),
    ];
    for edit in edits {
        let (mut catalog, table) = registered();
        let change =
            ScalingChange::Scale { dimension: dimensions(&catalog)[3], from: 40, to: 41, cause: ScalingCause::Minimum };
        edit(&mut catalog, table);
        assert_eq!(done(&mut catalog, Change::Scaling(change)), Outcome::Unchanged);
    }
}

#[test]
fn the_targets_of_an_index_go_with_it() {
    let (mut catalog, table) = registered();
    let all = dimensions(&catalog);
    done(&mut catalog, global_indexes::drop("i"));
    ready(&mut catalog, table);
    done(&mut catalog, Change::IndexDeleted { table, index: all[2].table_id() });
    assert!(catalog.scalable_targets.keys().eq(&all[..2]));
}

#[test]
fn each_change_of_how_writes_are_scaled_is_noted_for_other_regions_once_all_nodes_know_how() {
    let (mut catalog, table) = registered();
    make_global(&mut catalog, table, ReplicaStatus::Active);
    let noted = |catalog: &Catalog| -> Vec<_> {
        let policies = |value: &SettingValue| match value {
            SettingValue::WriteScaling(target) => target.as_ref().map(|target| target.policies.len()),
            other => panic!("{other:?}"),
        };
        catalog.global_tables[&table].settings.0.iter().map(|(name, of)| (name.clone(), policies(&of.value))).collect()
    };
    let shared = |catalog: &Catalog, table| -> Vec<_> {
        write_targets(catalog, table).map(|(index, of)| (index, of.number)).collect()
    };
    catalog.format = 2;
    done(&mut catalog, register_for(resource(None, Write)));
    assert_eq!((noted(&catalog), shared(&catalog, table)), (vec![], vec![]));
    catalog.format = 3;
    assert_eq!(
        (shared(&catalog, table), shared(&catalog, TableId(99))),
        (vec![(None, 2), (Some("i".into()), 4)], vec![])
    );
    done(&mut catalog, register_for(resource(Some("i"), Write)));
    for (change, policies) in [
        (put_policy("p", 70.0), Some(1)),
        (Change::Scaling(ScalingChange::Deregister { resource: resource(None, Read) }), Some(1)),
        (Change::Scaling(ScalingChange::DeletePolicy { resource: resource(None, Write), name: "p".into() }), Some(0)),
        (Change::Scaling(ScalingChange::Deregister { resource: resource(None, Write) }), None),
    ] {
        done(&mut catalog, change);
        let of_index = (SettingName::WriteScaling(Some("i".into())), Some(0));
        assert_eq!(noted(&catalog), [(SettingName::WriteScaling(None), policies), of_index]);
    }
}

#[test]
fn a_target_becomes_as_another_region_has_it() {
    let (mut catalog, _) = registered();
    let (dimension, at) = (dimensions(&catalog)[1], Stamp { now_ms: 2_000 });
    for name in ["changed", "gone"] {
        done(&mut catalog, put_policy(name, 70.0));
    }
    let policies = BTreeMap::from([("changed".to_owned(), tracking(50.0)), ("new".to_owned(), tracking(60.0))]);
    let shared = SharedTarget { min: 3, max: 7, role_arn: Some("r".into()), suspended: SUSPENDED, policies };
    for _ in ["a target that is there", "a new one"] {
        take(&mut catalog, dimension, Some(shared.clone()), &at);
        let ScalableTarget { min, max, role_arn, suspended, policies, .. } = target(&catalog).clone();
        let policies = policies.into_iter().map(|(name, policy)| (name, policy.tracking)).collect();
        assert_eq!(SharedTarget { min, max, role_arn, suspended, policies }, shared);
        take(&mut catalog, dimension, None, &at);
        assert_eq!(catalog.scalable_targets().count(), 3);
    }
}

#[test]
fn what_updatetable_calls_invalid_is_a_failed_activity() {
    let (mut catalog, _) = registered();
    assert_eq!(scale(&mut catalog, 20, 20, 2_000), Outcome::Done);
    assert_eq!((target(&catalog).last_failed_ms, target(&catalog).last_in_ms), (Some(2_000), None));
}
