//! Tests auto scaling targets, policies and activities.

mod members;

use super::*;

fn resource(index: Option<&str>, capacity_kind: CapacityKind) -> ScalingResource {
    ScalingResource { table: "t".into(), index: index.map(str::to_owned), capacity_kind }
}

fn register(min: Option<u64>, max: Option<u64>) -> Change {
    let resource = resource(None, CapacityKind::Write);
    let (role_arn, suspended, tags) = (None, None, BTreeMap::new());
    Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags })
}

fn policy(target_percent: f64) -> Change {
    let tracking =
        TargetTracking { target_percent, scale_out_cooldown: None, scale_in_cooldown: None, disable_scale_in: None };
    Change::Scaling(ScalingChange::PutPolicy {
        resource: resource(None, CapacityKind::Write),
        name: "p".into(),
        tracking,
    })
}

fn scale(catalog: &mut Catalog, from: u64, to: u64, now_ms: u64) -> Outcome {
    let dimension = catalog.dimension(&resource(None, CapacityKind::Write)).expect("the table exists");
    let cause = ScalingCause::Low { policy: "p".into() };
    let change = Change::Scaling(ScalingChange::Scale { dimension, from, to, cause });
    let outcome = catalog.step(change, &Stamp { now_ms }).expect("a scaling change is never rejected");
    let id = dimension.table;
    ready(catalog, id);
    outcome
}

fn table() -> Catalog {
    let mut catalog = cluster(1);
    let billing = BillingSpec::Provisioned { throughput: units(10, 10) };
    let id = create_table(&mut catalog, TableSpec { billing, ..spec("t") });
    ready(&mut catalog, id);
    catalog
}

fn target(catalog: &Catalog) -> &ScalableTarget {
    catalog.scalable_target(&resource(None, CapacityKind::Write)).expect("the target is registered")
}

#[test]
fn scalable_target_can_be_registered_changed_and_deregistered() {
    let mut catalog = table();
    let unknown = ScalingResource { table: "u".into(), ..resource(None, CapacityKind::Read) };
    let deregister_unknown = Change::Scaling(ScalingChange::Deregister { resource: unknown.clone() });
    assert_eq!(refused(&mut catalog, deregister_unknown), CatalogRefusal::NoSuchTarget(unknown));
    assert!(matches!(refused(&mut catalog, policy(70.0)), CatalogRefusal::NoSuchTarget(_)));
    assert!(matches!(refused(&mut catalog, register(Some(5), None)), CatalogRefusal::Invalid(_)));
    assert!(matches!(refused(&mut catalog, register(Some(5), Some(4))), CatalogRefusal::Invalid(_)));
    done(&mut catalog, register(Some(5), Some(20)));
    done(&mut catalog, register(None, Some(30)));
    assert_eq!((target(&catalog).min, target(&catalog).max, target(&catalog).number), (5, 30, 1));
    done(&mut catalog, policy(70.0));
    done(&mut catalog, policy(50.0));
    let kept = target(&catalog).policies.get("p").expect("the policy exists");
    assert_eq!((kept.tracking.target_percent, kept.number), (50.0, 2));

    let delete = |name: &str| {
        Change::Scaling(ScalingChange::DeletePolicy {
            resource: resource(None, CapacityKind::Write),
            name: name.into(),
        })
    };
    assert!(matches!(refused(&mut catalog, delete("other")), CatalogRefusal::NoSuchPolicy { .. }));
    done(&mut catalog, delete("p"));
    let tags = |set: usize| {
        let set = (0..set).map(|number| (number.to_string(), String::new())).collect();
        Change::Scaling(ScalingChange::ChangeTags { target: 1, set, remove: vec!["0".into()] })
    };
    done(&mut catalog, tags(50));
    assert_eq!(target(&catalog).tags.len(), 50);
    assert!(matches!(refused(&mut catalog, tags(51)), CatalogRefusal::TooManyTags { .. }));
    done(&mut catalog, Change::Scaling(ScalingChange::Deregister { resource: resource(None, CapacityKind::Write) }));
    assert_eq!(catalog.scalable_targets().count(), 0);
}

#[test]
fn auto_scaling_records_a_failed_activity_if_it_exceeds_the_limit_on_capacity_decreases() {
    let mut catalog = table();
    done(&mut catalog, register(Some(1), Some(40)));
    assert_eq!(scale(&mut catalog, 9, 20, 1_000), Outcome::Unchanged, "the change is based on an outdated capacity");
    for to in [9, 8, 7, 6] {
        assert_eq!(scale(&mut catalog, to + 1, to, 1_000), Outcome::Done);
    }
    assert_eq!(scale(&mut catalog, 6, 5, 2_000), Outcome::Done);
    let table = catalog.table("t").expect("the table exists");
    assert!(matches!(table.billing, Billing::Provisioned { throughput, .. } if throughput == units(10, 6)));
    let target = target(&catalog);
    assert_eq!((target.activities.len(), target.last_in_ms, target.last_failed_ms), (5, Some(1_000), Some(2_000)));
    let failure =
        target.activities.back().and_then(|activity| activity.failure.as_deref()).expect("the last activity failed");
    assert!(failure.contains("decreases are limited"), "{failure}");
    for number in 0..60 {
        scale(&mut catalog, 6 + number, 7 + number, 3_000);
    }
    let target = catalog.scalable_target(&resource(None, CapacityKind::Write)).expect("the target is registered");
    assert_eq!(target.activities.len(), SCALING_ACTIVITIES_MAX);
    assert!(Catalog::decode(&catalog.encode()).is_ok_and(|decoded| decoded == catalog));
}

#[test]
fn scalable_target_is_removed_with_its_table() {
    let mut catalog = table();
    done(&mut catalog, register(Some(1), Some(40)));
    let id = catalog.table("t").expect("the table exists").id;
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    done(&mut catalog, Change::TableDeleted { id });
    assert_eq!(catalog.scalable_targets().count(), 0);
}

#[test]
fn catalog_finds_the_table_or_index_and_the_capacity_for_an_auto_scaling_dimension() {
    let mut catalog = cluster(1);
    let billing = BillingSpec::Provisioned { throughput: units(10, 20) };
    let id = create_table(&mut catalog, TableSpec { billing, ..spec("t") });
    ready(&mut catalog, id);
    for (kind, units) in [(CapacityKind::Read, 10), (CapacityKind::Write, 20)] {
        let dimension = catalog.dimension(&resource(None, kind)).expect("the table exists");
        assert_eq!(catalog.scaling_resource(&dimension), Some(resource(None, kind)));
        assert_eq!(catalog.provisioned(&dimension), Some(units));
    }
    let ((catalog, _), of_index) = (global_indexes::indexed(), resource(Some("a"), CapacityKind::Read));
    let dimension = catalog.dimension(&of_index).expect("the index exists");
    assert_eq!((catalog.scaling_resource(&dimension), catalog.provisioned(&dimension)), (Some(of_index), None));
}
