//! Tests that each field of each DAX resource type can be updated on its own, and that changes are recorded as events.

use super::*;
use stator_catalog::testing::numbered_tags;

const KINDS: [DaxKind; 3] = [DaxKind::Cluster, DaxKind::ParameterGroup, DaxKind::SubnetGroup];

fn plain(kind: DaxKind) -> DaxResource {
    match kind {
        DaxKind::Cluster => dax_cluster("default.dax1.0"),
        DaxKind::ParameterGroup => parameters(1, 2),
        DaxKind::SubnetGroup => DaxResource::SubnetGroup(DaxSubnetGroup::default()),
    }
}

/// Returns a catalog with one DAX resource of each type, all named `x`.
fn one_of_each() -> Catalog {
    let mut catalog = cluster(1);
    KINDS.into_iter().for_each(|kind| step(&mut catalog, create("x", plain(kind))).expect("made"));
    catalog
}

fn update(catalog: &mut Catalog, update: DaxUpdate) -> Result<(), DaxRefusal> {
    step(catalog, DaxChange::Update { name: "x".into(), update })
}

#[test]
fn cluster_update_leaves_unspecified_fields_unchanged() {
    let mut catalog = one_of_each();
    let mut expected = catalog.section::<DaxResources>().clusters["x"].clone();
    let edits: [fn(&mut DaxClusterUpdate, &mut DaxCluster); 8] = [
        |request, updated| (request.replication_factor, updated.replication_factor) = (Some(3), 3),
        |request, updated| (request.parameter_group, updated.parameter_group) = (Some("x".into()), "x".into()),
        |request, updated| (request.description, updated.description) = (Some("d".into()), "d".into()),
        |request, updated| {
            (request.security_groups, updated.security_groups) = (Some(vec!["s".into()]), vec!["s".into()])
        },
        |request, updated| {
            (request.maintenance_window, updated.maintenance_window) = (Some("w".into()), Some("w".into()))
        },
        |request, updated| (request.topic_arn, updated.topic_arn) = (Some(Some("t".into())), Some("t".into())),
        |_, _| {},
        |request, updated| (request.topic_arn, updated.topic_arn) = (Some(None), None),
    ];
    for edit in edits {
        let mut request = DaxClusterUpdate::default();
        edit(&mut request, &mut expected);
        update(&mut catalog, DaxUpdate::Cluster(request)).expect("changed");
        assert_eq!(catalog.section::<DaxResources>().clusters["x"], expected);
    }
}

#[test]
fn updating_a_dax_parameter_or_subnet_group_changes_only_the_given_fields() {
    let mut catalog = one_of_each();
    for request in [
        DaxUpdate::Cluster(DaxClusterUpdate::default()),
        DaxUpdate::Tags { set: BTreeMap::new(), remove: Vec::new() },
        DaxUpdate::ParameterGroup { record_ttl_ms: None, query_ttl_ms: Some(9) },
        DaxUpdate::SubnetGroup { description: Some("d".into()), subnets: None },
        DaxUpdate::SubnetGroup { description: None, subnets: Some(vec!["s".into()]) },
    ] {
        update(&mut catalog, request).expect("changed");
    }
    assert_eq!(
        DaxResource::ParameterGroup(catalog.section::<DaxResources>().parameter_groups["x"].clone()),
        parameters(1, 9)
    );
    assert_eq!(
        catalog.section::<DaxResources>().subnet_groups["x"],
        DaxSubnetGroup { description: "d".into(), subnets: vec!["s".into()] }
    );
    assert!(catalog.section::<DaxResources>().parameter_groups().map(|(name, _)| name).eq(["default.dax1.0", "x"]));
    assert!(catalog.section::<DaxResources>().subnet_groups().map(|(name, _)| name).eq(["default", "x"]));
    for (kind, left) in KINDS.into_iter().zip([[0, 1, 1], [0, 0, 1], [0, 0, 0]]) {
        step(&mut catalog, delete("x", kind)).expect("deleted");
        assert_eq!(
            [
                catalog.section::<DaxResources>().clusters.len(),
                catalog.section::<DaxResources>().parameter_groups.len(),
                catalog.section::<DaxResources>().subnet_groups.len()
            ],
            left
        );
        assert_eq!(step(&mut catalog, delete("x", kind)), Err(DaxRefusal::NotFound { kind, name: "x".into() }));
    }
    let event = |action| move |kind| DaxEvent { kind, name: "x".into(), action, at_ms: 5 };
    let changed = [0, 0, 1, 2, 2].map(|index| KINDS[index]).map(event(DaxAction::Changed));
    let expected = [&KINDS.map(event(DaxAction::Created))[..], &changed, &KINDS.map(event(DaxAction::Deleted))];
    assert_eq!(catalog.section::<DaxResources>().events, expected.concat());
}

#[test]
fn dax_resources_must_have_unique_names_and_stay_within_their_quotas() {
    let mut catalog = one_of_each();
    for (kind, max) in KINDS.into_iter().zip([50, 20, 50]) {
        (1..max).for_each(|number| step(&mut catalog, create(&number.to_string(), plain(kind))).expect("made"));
        for name in ["x", kind.built_in()] {
            assert_eq!(
                step(&mut catalog, create(name, plain(kind))),
                Err(DaxRefusal::Exists { kind, name: name.into() })
            );
        }
        assert_eq!(step(&mut catalog, create("more", plain(kind))), Err(DaxRefusal::TooMany { kind, max }));
    }
    assert_eq!([0, 99].map(|index| &*catalog.section::<DaxResources>().events[index].name), ["18", "49"]);
}

#[test]
fn dax_cluster_requires_existing_parameter_and_subnet_groups_and_at_most_fifty_tags() {
    let mut catalog = one_of_each();
    let missing = |kind| Err(DaxRefusal::NotFound { kind, name: "y".into() });
    let request = DaxClusterUpdate { parameter_group: Some("y".into()), ..DaxClusterUpdate::default() };
    assert_eq!(update(&mut catalog, DaxUpdate::Cluster(request)), missing(DaxKind::ParameterGroup));
    let known = catalog.section::<DaxResources>().clusters["x"].clone();
    let mut create_cluster = |cluster| step(&mut catalog, create("c", DaxResource::Cluster(Box::new(cluster))));
    assert_eq!(create_cluster(DaxCluster { subnet_group: "y".into(), ..known.clone() }), missing(DaxKind::SubnetGroup));
    assert_eq!(
        create_cluster(DaxCluster { tags: numbered_tags(0..51, ""), ..known }),
        Err(DaxRefusal::TooManyTags { max: 50 })
    );

    let tags = |set, remove: &[&str]| DaxUpdate::Tags { set, remove: remove.iter().map(|key| (*key).into()).collect() };
    update(&mut catalog, tags(numbered_tags(0..50, "old"), &[])).expect("tagged");
    assert_eq!(update(&mut catalog, tags(BTreeMap::new(), &["0", "y"])), Err(DaxRefusal::NoSuchTag("y".into())));
    update(&mut catalog, tags(numbered_tags(2..52, "new"), &["0", "1"]))
        .expect("removed tags should not count towards the limit");
    assert_eq!(catalog.section::<DaxResources>().clusters["x"].tags, numbered_tags(2..52, "new"));
}

#[test]
fn default_cache_ttls_do_not_apply_when_all_dax_clusters_use_custom_parameter_groups() {
    let mut catalog = cluster(1);
    for (name, resource) in [("long", parameters(400_000, 600_000)), ("other", parameters(500_000, 450_000))] {
        step(&mut catalog, create(name, resource)).expect("made");
        step(&mut catalog, create(name, dax_cluster(name))).expect("made");
    }
    assert_eq!(catalog.section::<DaxResources>().lifetimes(), (Duration::from_secs(400), Duration::from_secs(450)));
    step(&mut catalog, create("no-pages", parameters(700_000, 0))).expect("made");
    step(&mut catalog, create("no-pages", dax_cluster("no-pages"))).expect("made");
    assert_eq!(catalog.section::<DaxResources>().lifetimes().1, Duration::ZERO);
}
