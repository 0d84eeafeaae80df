//! Tests changes to DAX resources by applying them to the catalog's state machine.

mod members;

use super::*;
use stator_catalog::testing::{check_change, check_encoding, check_snapshot, cluster, step_at};

fn step(catalog: &mut Catalog, change: DaxChange) -> Result<(), DaxRefusal> {
    match step_at(catalog, change, 5) {
        Ok(_) => Ok(()),
        Err(refusal) => Err(refusal.get::<DaxResources>().cloned().unwrap_or_else(|| panic!("{refusal}"))),
    }
}

fn create(name: &str, resource: DaxResource) -> DaxChange {
    DaxChange::Create { name: name.to_owned(), resource }
}

fn delete(name: &str, kind: DaxKind) -> DaxChange {
    DaxChange::Delete { name: name.to_owned(), kind }
}

fn parameters(record_ttl_ms: u32, query_ttl_ms: u32) -> DaxResource {
    DaxResource::ParameterGroup(DaxParameterGroup { description: String::new(), record_ttl_ms, query_ttl_ms })
}

fn dax_cluster(parameter_group: &str) -> DaxResource {
    let (parameter_group, subnet_group) = (parameter_group.to_owned(), "default".to_owned());
    DaxResource::Cluster(Box::new(DaxCluster { parameter_group, subnet_group, ..DaxCluster::default() }))
}

#[test]
fn cache_ttls_are_the_minimum_over_parameter_groups_in_use() {
    let mut catalog = cluster(1);
    let lifetimes = |catalog: &Catalog| {
        let (items, pages) = catalog.section::<DaxResources>().lifetimes();
        (items.as_millis(), pages.as_millis())
    };
    assert_eq!(lifetimes(&catalog), (300_000, 300_000));
    step(&mut catalog, create("quick", parameters(0, 7))).expect("made");
    assert_eq!(
        lifetimes(&catalog),
        (300_000, 300_000),
        "a parameter group that no cluster uses must not affect the TTLs"
    );
    step(&mut catalog, create("a", dax_cluster("quick"))).expect("made");
    assert_eq!(lifetimes(&catalog), (INFINITE_TTL.as_millis(), 7));
    step(&mut catalog, create("b", dax_cluster("default.dax1.0"))).expect("made");
    assert_eq!(lifetimes(&catalog), (300_000, 7));
    let update = DaxUpdate::ParameterGroup { record_ttl_ms: Some(9), query_ttl_ms: None };
    step(&mut catalog, DaxChange::Update { name: "quick".to_owned(), update }).expect("changed");
    assert_eq!(lifetimes(&catalog), (9, 7));
    assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
}

#[test]
fn parameter_group_cannot_be_deleted_while_a_cluster_uses_it() {
    let mut catalog = cluster(1);
    let kind = DaxKind::ParameterGroup;
    let missing = DaxRefusal::NotFound { kind, name: "g".to_owned() };
    assert_eq!(step(&mut catalog, create("c", dax_cluster("g"))), Err(missing.clone()));
    step(&mut catalog, create("g", parameters(1, 1))).expect("made");
    step(&mut catalog, create("c", dax_cluster("g"))).expect("made");
    let in_use = DaxRefusal::InUse { kind, name: "g".to_owned(), cluster: "c".to_owned() };
    assert_eq!(step(&mut catalog, delete("g", kind)), Err(in_use));
    step(&mut catalog, delete("c", DaxKind::Cluster)).expect("deleted");
    step(&mut catalog, delete("g", kind)).expect("deleted");
    assert_eq!(step(&mut catalog, delete("g", kind)), Err(missing));
    let events = &catalog.section::<DaxResources>().events;
    assert_eq!(events.iter().filter(|event| event.action == DaxAction::Deleted).count(), 2);
}

#[test]
fn only_unused_subnet_group_can_be_deleted() {
    let mut catalog = cluster(1);
    for name in ["used", "other"] {
        step(&mut catalog, create(name, DaxResource::SubnetGroup(DaxSubnetGroup::default()))).expect("made");
    }
    let DaxResource::Cluster(mut user) = dax_cluster("default.dax1.0") else { unreachable!() };
    user.subnet_group = "used".to_owned();
    step(&mut catalog, create("c", DaxResource::Cluster(user))).expect("made");
    let is_deleted = |name| step(&mut catalog, delete(name, DaxKind::SubnetGroup)).is_ok();
    assert_eq!(["used", "other"].map(is_deleted), [false, true]);
}

#[test]
fn built_in_resources_cannot_be_deleted_or_recreated() {
    let mut catalog = cluster(1);
    for kind in [DaxKind::Cluster, DaxKind::ParameterGroup, DaxKind::SubnetGroup] {
        let name = kind.built_in().to_owned();
        let refusal = DaxRefusal::BuiltIn { kind, name: name.clone() };
        assert_eq!(step(&mut catalog, delete(&name, kind)), Err(refusal));
    }
    let exists = step(&mut catalog, create("default.dax1.0", parameters(1, 1)));
    assert!(matches!(exists, Err(DaxRefusal::Exists { .. })), "{exists:?}");
}

#[test]
fn numbers_of_groups_events_and_tags_are_limited() {
    let mut catalog = cluster(1);
    for number in 0..20 {
        step(&mut catalog, create(&format!("g{number}"), parameters(1, 1))).expect("made");
    }
    let refusal = step(&mut catalog, create("one-more", parameters(1, 1)));
    assert_eq!(refusal, Err(DaxRefusal::TooMany { kind: DaxKind::ParameterGroup, max: 20 }));
    step(&mut catalog, create("c", dax_cluster("g1"))).expect("made");
    let tags = |from: u32, to: u32| {
        let set = (from..to).map(|number| (number.to_string(), String::new())).collect();
        DaxChange::Update { name: "c".to_owned(), update: DaxUpdate::Tags { set, remove: Vec::new() } }
    };
    step(&mut catalog, tags(0, 50)).expect("tagged");
    assert_eq!(step(&mut catalog, tags(50, 51)), Err(DaxRefusal::TooManyTags { max: 50 }));
    for _ in 0..2 * EVENTS_MAX {
        step(&mut catalog, tags(0, 1)).expect("tagged");
    }
    assert_eq!(catalog.section::<DaxResources>().events.len(), EVENTS_MAX);
}

#[test]
fn dax_catalog_changes_and_errors_have_stable_encodings() {
    check_change(delete("d", DaxKind::SubnetGroup).into(), &[37, 105, 4, 2, 1, b'd', 2], true);
    check_encoding(CatalogRefusal::from(DaxRefusal::NoSuchTag("k".into())), &[40, 105, 3, 6, 1, b'k']);
}

#[test]
fn dax_resources_have_a_stable_encoding_in_catalog_snapshots() {
    let mut catalog = Catalog::default();
    catalog.section_mut::<DaxResources>().subnet_groups.insert("s".into(), DaxSubnetGroup::default());
    check_snapshot(&catalog, 105, &[1, 0, 0, 1, 1, b's', 0, 0, 0]);
}
