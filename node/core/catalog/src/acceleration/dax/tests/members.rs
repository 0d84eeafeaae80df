//! Each member of each kind is changed alone, and what was done is remembered.

use super::*;
use crate::step::tests::samples::numbered_tags;

const KINDS: [DaxKind; 3] = [DaxKind::Cluster, DaxKind::ParameterGroup, DaxKind::SubnetGroup];

fn plain(kind: DaxKind) -> DaxResource {
    match kind {
        DaxKind::Cluster => dax_cluster("default.dax1.0"),
        DaxKind::ParameterGroup => parameters(1, 2),
        DaxKind::SubnetGroup => DaxResource::SubnetGroup(DaxSubnetGroup::default()),
    }
}

/// One of each kind, all with the name `x`.
fn one_of_each() -> Catalog {
    let mut catalog = cluster(1);
    KINDS.into_iter().for_each(|kind| step(&mut catalog, create("x", plain(kind))).expect("made"));
    catalog
}

fn update(catalog: &mut Catalog, update: DaxUpdate) -> Result<(), DaxRefusal> {
    step(catalog, DaxChange::Update { name: "x".into(), update })
}

#[test]
fn a_cluster_keeps_what_an_update_does_not_name() {
    let mut catalog = one_of_each();
    let mut expected = catalog.dax.clusters["x"].clone();
    let edits: [fn(&mut DaxClusterUpdate, &mut DaxCluster); 8] = [
        |asked, then| (asked.replication_factor, then.replication_factor) = (Some(3), 3),
        |asked, then| (asked.parameter_group, then.parameter_group) = (Some("x".into()), "x".into()),
        |asked, then| (asked.description, then.description) = (Some("d".into()), "d".into()),
        |asked, then| (asked.security_groups, then.security_groups) = (Some(vec!["s".into()]), vec!["s".into()]),
        |asked, then| (asked.maintenance_window, then.maintenance_window) = (Some("w".into()), Some("w".into())),
        |asked, then| (asked.topic_arn, then.topic_arn) = (Some(Some("t".into())), Some("t".into())),
        |_, _| {},
        |asked, then| (asked.topic_arn, then.topic_arn) = (Some(None), None),
    ];
    for edit in edits {
        let mut asked = DaxClusterUpdate::default();
        edit(&mut asked, &mut expected);
        update(&mut catalog, DaxUpdate::Cluster(asked)).expect("changed");
        assert_eq!(catalog.dax.clusters["x"], expected);
    }
}

#[test]
fn a_group_keeps_what_an_update_does_not_name_and_events_tell_what_was_done() {
    let mut catalog = one_of_each();
    for asked in [
        DaxUpdate::Cluster(DaxClusterUpdate::default()),
        DaxUpdate::Tags { set: BTreeMap::new(), remove: Vec::new() },
        DaxUpdate::ParameterGroup { record_ttl_ms: None, query_ttl_ms: Some(9) },
        DaxUpdate::SubnetGroup { description: Some("d".into()), subnets: None },
        DaxUpdate::SubnetGroup { description: None, subnets: Some(vec!["s".into()]) },
    ] {
        update(&mut catalog, asked).expect("changed");
    }
    assert_eq!(DaxResource::ParameterGroup(catalog.dax.parameter_groups["x"].clone()), parameters(1, 9));
    assert_eq!(catalog.dax.subnet_groups["x"], DaxSubnetGroup { description: "d".into(), subnets: vec!["s".into()] });
    assert!(catalog.dax.parameter_groups().map(|(name, _)| name).eq(["default.dax1.0", "x"]));
    assert!(catalog.dax.subnet_groups().map(|(name, _)| name).eq(["default", "x"]));
    for (kind, left) in KINDS.into_iter().zip([[0, 1, 1], [0, 0, 1], [0, 0, 0]]) {
        step(&mut catalog, delete("x", kind)).expect("deleted");
        assert_eq!(
            [catalog.dax.clusters.len(), catalog.dax.parameter_groups.len(), catalog.dax.subnet_groups.len()],
            left
        );
        assert_eq!(step(&mut catalog, delete("x", kind)), Err(DaxRefusal::NotFound { kind, name: "x".into() }));
    }
    let event = |deed| move |kind| DaxEvent { kind, name: "x".into(), deed, at_ms: 5 };
    let changed = [0, 0, 1, 2, 2].map(|place| KINDS[place]).map(event(DaxDeed::Changed));
    let expected = [&KINDS.map(event(DaxDeed::Created))[..], &changed, &KINDS.map(event(DaxDeed::Deleted))];
    assert_eq!(catalog.dax.events, expected.concat());
}

#[test]
fn each_kind_has_its_names_once_and_its_quota_and_the_latest_events_stay() {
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
    assert_eq!([0, 99].map(|place| &*catalog.dax.events[place].name), ["18", "49"]);
}

#[test]
fn a_cluster_names_groups_that_exist_and_has_at_most_fifty_tags() {
    let mut catalog = one_of_each();
    let missing = |kind| Err(DaxRefusal::NotFound { kind, name: "y".into() });
    let asked = DaxClusterUpdate { parameter_group: Some("y".into()), ..DaxClusterUpdate::default() };
    assert_eq!(update(&mut catalog, DaxUpdate::Cluster(asked)), missing(DaxKind::ParameterGroup));
    let known = catalog.dax.clusters["x"].clone();
    let mut made = |cluster| step(&mut catalog, create("c", DaxResource::Cluster(Box::new(cluster))));
    assert_eq!(made(DaxCluster { subnet_group: "y".into(), ..known.clone() }), missing(DaxKind::SubnetGroup));
    assert_eq!(made(DaxCluster { tags: numbered_tags(0..51, ""), ..known }), Err(DaxRefusal::TooManyTags { max: 50 }));

    let tags = |set, remove: &[&str]| DaxUpdate::Tags { set, remove: remove.iter().map(|key| (*key).into()).collect() };
    update(&mut catalog, tags(numbered_tags(0..50, "old"), &[])).expect("tagged");
    assert_eq!(update(&mut catalog, tags(BTreeMap::new(), &["0", "y"])), Err(DaxRefusal::NoSuchTag("y".into())));
    update(&mut catalog, tags(numbered_tags(2..52, "new"), &["0", "1"])).expect("there is room");
    assert_eq!(catalog.dax.clusters["x"].tags, numbered_tags(2..52, "new"));
}

#[test]
fn the_default_lifetimes_hold_only_where_no_other_group_is_named() {
    let mut catalog = cluster(1);
    for (name, made) in [("long", parameters(400_000, 600_000)), ("other", parameters(500_000, 450_000))] {
        step(&mut catalog, create(name, made)).expect("made");
        step(&mut catalog, create(name, dax_cluster(name))).expect("made");
    }
    assert_eq!(catalog.dax.lifetimes(), (Duration::from_secs(400), Duration::from_secs(450)));
    step(&mut catalog, create("no-pages", parameters(700_000, 0))).expect("made");
    step(&mut catalog, create("no-pages", dax_cluster("no-pages"))).expect("made");
    assert_eq!(catalog.dax.lifetimes().1, Duration::ZERO);
}
