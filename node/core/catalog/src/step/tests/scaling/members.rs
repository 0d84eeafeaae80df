//! Tests that the fields of a scalable target change independently, that each capacity scales independently, and that
//! scalable targets for write capacity are replicated to other regions.

use super::*;
use crate::{
    global_table::settings::{SettingName, SettingValue, SharedTarget},
    step::scaling::{adopt_shared_target, write_targets},
};
use CapacityKind::{Read, Write};
use samples::{active, description_mut, make_global, numbered_tags, plain_index, step_at};

const CAPACITIES: [(Option<&str>, CapacityKind); 4] =
    [(None, Read), (None, Write), (Some("i"), Read), (Some("i"), Write)];
const SUSPENDED: SuspendedState = SuspendedState { scaling_in: true, scaling_out: false, scheduled: true };

fn register_for(resource: ScalingResource) -> Change {
    let (min, max, role_arn, suspended, tags) = (Some(1), Some(99), None, None, BTreeMap::new());
    Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
}

/// Returns a table with 10 read and 20 write units whose index `i` has 30 read and 40 write units. Each of the four
/// capacities has a scalable target.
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
    CAPACITIES.map(|(index, kind)| catalog.dimension(&resource(index, kind)).expect("the table or index exists"))
}

fn tracking(target_percent: f64) -> TargetTracking {
    TargetTracking { target_percent, scale_out_cooldown: None, scale_in_cooldown: None, disable_scale_in: None }
}

fn put_policy(name: &str, target_percent: f64) -> Change {
    let (resource, tracking) = (resource(None, Write), tracking(target_percent));
    Change::Scaling(ScalingChange::PutPolicy { resource, name: name.into(), tracking })
}

#[test]
fn registering_a_scalable_target_again_keeps_the_fields_that_the_request_omits() {
    let mut catalog = table();
    let registration = |min, max, role: Option<&str>, suspended, tags| {
        let (resource, role_arn) = (resource(None, Write), role.map(str::to_owned));
        Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
    };
    step_at(&mut catalog, registration(Some(5), Some(5), Some("r"), Some(SUSPENDED), numbered_tags(0..2, "a")), 500)
        .unwrap();
    done(&mut catalog, policy(70.0));
    scale(&mut catalog, 10, 9, 1_000);
    let mut expected = target(&catalog).clone();
    assert_eq!((expected.role_arn.as_deref(), expected.suspended), (Some("r"), SUSPENDED));
    assert_eq!((expected.created_ms, &expected.tags), (500, &numbered_tags(0..2, "a")));
    catalog.per_table.scalable_targets.values_mut().for_each(|target| target.last_failed_ms = Some(1));
    done(&mut catalog, register(Some(2), None));
    expected.min = 2;
    assert_eq!(*target(&catalog), expected);
    done(&mut catalog, registration(None, None, Some("s"), Some(SuspendedState::default()), BTreeMap::new()));
    (expected.role_arn, expected.suspended) = (Some("s".into()), SuspendedState::default());
    assert_eq!(*target(&catalog), expected);
    for invalid in [
        register(Some(6), None),
        register(None, Some(1)),
        registration(None, None, None, None, numbered_tags(0..1, "")),
    ] {
        assert!(matches!(refused(&mut catalog, invalid), CatalogRefusal::Invalid(_)));
    }
    let unknown = resource(Some("i"), Read);
    assert_eq!(refused(&mut catalog, register_for(unknown.clone())), CatalogRefusal::NothingToScale(unknown));
}

#[test]
fn each_scalable_target_has_its_own_policies_and_tags_and_ids_are_never_reused() {
    let (mut catalog, _) = registered();
    (0..SCALING_POLICIES_MAX).for_each(|number| drop(done(&mut catalog, put_policy(&number.to_string(), 70.0))));
    assert!(matches!(refused(&mut catalog, put_policy("more", 70.0)), CatalogRefusal::LimitExceeded(_)));
    step_at(&mut catalog, put_policy("0", 50.0), 2_000).expect("updating a policy does not count against the limit");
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
fn auto_scaling_changes_one_capacity_of_a_table_or_index_without_affecting_the_others() {
    let (mut catalog, table) = registered();
    let (all, mut expected, policy) = (dimensions(&catalog), [10, 20, 30, 40], || "p".to_owned());
    let index = catalog.tables[&table].global_indexes[1].id;
    assert_eq!(all.map(|dimension| dimension.table_id()), [table, table, index, index]);
    for (position, (cause, to, is_out)) in [
        (ScalingCause::Minimum, 11, true),
        (ScalingCause::Maximum, 19, false),
        (ScalingCause::High { policy: policy() }, 31, true),
        (ScalingCause::Low { policy: policy() }, 39, false),
    ]
    .into_iter()
    .enumerate()
    {
        let (dimension, from) = (all[position], std::mem::replace(&mut expected[position], to));
        let change = Change::Scaling(ScalingChange::Scale { dimension, from, to, cause: cause.clone() });
        assert_eq!(step_at(&mut catalog, change, 2_000), Ok(Outcome::Done));
        ready(&mut catalog, table);
        assert_eq!(all.map(|dimension| catalog.provisioned(&dimension)), expected.map(Some));
        let (target, number) = (&catalog.per_table.scalable_targets[&dimension], 5 + position as u64);
        assert_eq!(target.activities, [ScalingActivity { number, cause, from, to, at_ms: 2_000, failure: None }]);
        let times = [target.last_out_ms, target.last_in_ms, target.last_failed_ms];
        assert_eq!(times, [is_out, !is_out, false].map(|is_set| is_set.then_some(2_000)));
    }
}

#[test]
fn scaling_is_skipped_for_a_busy_table_or_index_or_a_removed_target() {
    let edits: [fn(&mut Catalog, TableId); 3] = [
        |catalog, table| description_mut(catalog, table).status = TableStatus::Updating,
        |catalog, table| description_mut(catalog, table).global_indexes[1].status = IndexStatus::Backfilling,
        |catalog, _| catalog.per_table.scalable_targets.clear(),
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
fn deleting_an_index_removes_its_auto_scaling_targets() {
    let (mut catalog, table) = registered();
    let all = dimensions(&catalog);
    done(&mut catalog, global_indexes::drop("i"));
    ready(&mut catalog, table);
    done(&mut catalog, Change::IndexDeleted { table, index: all[2].table_id() });
    assert!(catalog.per_table.scalable_targets.keys().eq(&all[..2]));
}

#[test]
fn write_auto_scaling_settings_are_replicated_to_other_regions() {
    let (mut catalog, table) = registered();
    make_global(&mut catalog, table, ReplicaStatus::Active);
    let recorded = |catalog: &Catalog| -> Vec<_> {
        let policies = |value: &SettingValue| match value {
            SettingValue::WriteScaling(target) => target.as_ref().map(|target| target.policies.len()),
            other => panic!("{other:?}"),
        };
        catalog.replication.global_tables[&table]
            .settings
            .0
            .iter()
            .map(|(name, of)| (name.clone(), policies(&of.value)))
            .collect()
    };
    let shared = |catalog: &Catalog, table| -> Vec<_> {
        write_targets(catalog, table).map(|(index, of)| (index, of.number)).collect()
    };
    done(&mut catalog, register_for(resource(None, Write)));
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
        assert_eq!(recorded(&catalog), [(SettingName::WriteScaling(None), policies), of_index]);
    }
}

#[test]
fn auto_scaling_settings_from_another_region_replace_the_local_ones() {
    let (mut catalog, _) = registered();
    let (dimension, at) = (dimensions(&catalog)[1], Stamp { now_ms: 2_000 });
    for name in ["changed", "gone"] {
        done(&mut catalog, put_policy(name, 70.0));
    }
    let policies = BTreeMap::from([("changed".to_owned(), tracking(50.0)), ("new".to_owned(), tracking(60.0))]);
    let shared = SharedTarget { min: 3, max: 7, role_arn: Some("r".into()), suspended: SUSPENDED, policies };
    for _ in ["an existing target", "a new target"] {
        adopt_shared_target(&mut catalog, dimension, Some(shared.clone()), &at);
        let ScalableTarget { min, max, role_arn, suspended, policies, .. } = target(&catalog).clone();
        let policies = policies.into_iter().map(|(name, policy)| (name, policy.tracking)).collect();
        assert_eq!(SharedTarget { min, max, role_arn, suspended, policies }, shared);
        adopt_shared_target(&mut catalog, dimension, None, &at);
        assert_eq!(catalog.scalable_targets().count(), 3);
    }
}

#[test]
fn capacity_change_rejected_by_update_table_is_recorded_as_a_failed_scaling_activity() {
    let (mut catalog, _) = registered();
    assert_eq!(scale(&mut catalog, 20, 20, 2_000), Outcome::Done);
    assert_eq!((target(&catalog).last_failed_ms, target(&catalog).last_in_ms), (Some(2_000), None));
}
