//! Tests linking and unlinking other clusters as regions.

use super::*;
use crate::global_table::settings::SharedSettings;
use stator_item::RegionId;
use std::sync::Arc;

pub(super) fn region(number: u32, name: &str) -> LinkedRegion {
    let cluster_id = u128::from(number) << 96;
    LinkedRegion {
        id: RegionId::of_cluster(cluster_id),
        cluster_id,
        name: name.into(),
        ca_pem: format!("authority {number}"),
        ca_version: 0,
        contacts: vec![format!("{name}:8100")],
        linked_ms: 500,
    }
}

fn link_by(by: LinkOrigin, regions: &[LinkedRegion]) -> Change {
    let account_id = "000000000000".into();
    Change::Region(Box::new(RegionChange::Link { regions: regions.to_vec(), account_id, by }))
}

pub(super) fn link(regions: &[LinkedRegion]) -> Change {
    link_by(LinkOrigin::Operator, regions)
}

pub(super) fn unlink(region: &LinkedRegion) -> Change {
    Change::Region(Box::new(RegionChange::Unlink { id: region.id }))
}

fn refusal(catalog: &mut Catalog, change: Change) -> RegionRefusal {
    match refused(catalog, change) {
        CatalogRefusal::Region(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

fn names(catalog: &Catalog) -> Vec<&str> {
    catalog.regions().linked().map(|region| region.name.as_str()).collect()
}

#[test]
fn link_adds_all_listed_regions_except_the_local_one() {
    let mut catalog = cluster(1);
    let (eu, ap) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    let own = LinkedRegion { cluster_id: 7, ..region(0, "us-east-1") };
    assert_eq!(done(&mut catalog, link(&[eu.clone(), ap.clone(), own])), Outcome::Done);
    assert_eq!(names(&catalog), ["eu-west-1", "ap-south-1"]);
    assert_eq!(done(&mut catalog, link(&[eu.clone(), ap])), Outcome::Unchanged);
    assert_eq!(catalog.regions().named("eu-west-1").map(|region| region.linked_ms), Some(1_000));
    assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog.clone()));

    let moved = LinkedRegion { contacts: vec!["new:1".into()], ..eu };
    assert_eq!(done(&mut catalog, link(&[moved])), Outcome::Done);
    assert_eq!(catalog.regions().named("eu-west-1").expect("linked").contacts, ["new:1", "eu-west-1:8100"]);
}

#[test]
fn link_rejects_conflicting_or_malformed_region_identities() {
    let mut catalog = cluster(1);
    let own = LinkedRegion { cluster_id: 7, ..region(0, "eu-west-1") };
    assert_eq!(refusal(&mut catalog, link(&[own])), RegionRefusal::SameCluster);
    let same_name = RegionRefusal::SameName("us-east-1".into());
    assert_eq!(refusal(&mut catalog, link(&[region(1, "us-east-1")])), same_name);
    let (eu, ap) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    // If one region is invalid, none is linked. Otherwise the regions would be only partly connected.
    let third = region(3, "ap-south-1");
    let refused_name = refusal(&mut catalog, link(&[eu.clone(), ap, third]));
    assert_eq!(refused_name, RegionRefusal::SameName("ap-south-1".into()));

    done(&mut catalog, link(std::slice::from_ref(&eu)));
    let same_id = LinkedRegion { cluster_id: eu.cluster_id + 1, ..region(1, "eu-west-2") };
    assert_eq!(refusal(&mut catalog, link(&[same_id])), RegionRefusal::SameId("eu-west-2".into(), eu.id));
    let other = LinkedRegion { ca_pem: "other".into(), ..eu.clone() };
    assert_eq!(refusal(&mut catalog, link(&[other])), RegionRefusal::CaMismatch("eu-west-1".into()));
    let unnamed = region(4, "EU");
    assert_eq!(refusal(&mut catalog, link(&[unnamed])), RegionRefusal::Malformed("EU".into()));
    let change = RegionChange::Link { regions: vec![eu], account_id: "1".into(), by: LinkOrigin::Operator };
    let other_account = RegionRefusal::AccountMismatch { own: "000000000000".into(), other: "1".into() };
    assert_eq!(refusal(&mut catalog, Change::Region(Box::new(change))), other_account);
}

#[test]
fn region_ca_is_replaced_only_by_an_update_from_that_region() {
    let mut catalog = cluster(1);
    let (first, second) = ("1\n-----END CERTIFICATE-----\n", "2\n-----END CERTIFICATE-----\n");
    let eu = LinkedRegion { ca_pem: first.into(), ..region(1, "eu-west-1") };
    done(&mut catalog, link(std::slice::from_ref(&eu)));
    let replace_ca = |authority_pem: &str, version| {
        let change = RegionChange::ReplaceCa { id: eu.id, ca_pem: authority_pem.into(), version };
        Change::Region(Box::new(change))
    };
    let both = format!("{first}{second}");
    assert_eq!(done(&mut catalog, replace_ca(&both, 1)), Outcome::Done);
    assert_eq!(done(&mut catalog, replace_ca(&both, 1)), Outcome::Unchanged);
    // Other regions may know an older or a newer CA of this region than the local cluster does.
    for reported_pem in [first, second] {
        let reported = LinkedRegion { ca_pem: reported_pem.into(), ca_version: 9, ..eu.clone() };
        assert_eq!(done(&mut catalog, link_by(LinkOrigin::Region, &[reported])), Outcome::Unchanged);
    }
    assert_eq!(done(&mut catalog, replace_ca(second, 3)), Outcome::Done);
    assert_eq!(done(&mut catalog, replace_ca(&both, 2)), Outcome::Unchanged, "a stale update is ignored");
    assert_eq!(catalog.regions().with_id(eu.id).map(|known| &*known.ca_pem), Some(second));
    assert_eq!(refusal(&mut catalog, link(std::slice::from_ref(&eu))), RegionRefusal::CaMismatch(eu.name.clone()));
    assert_eq!(refusal(&mut catalog, replace_ca(&both.repeat(99), 4)), RegionRefusal::Malformed(eu.name.clone()));
    done(&mut catalog, unlink(&eu));
    assert_eq!(done(&mut catalog, replace_ca(first, 5)), Outcome::Unchanged, "the region is no longer linked");
}

/// Returns the region `eu` with one CA for each character of `names`.
fn eu_with_cas(names: &str) -> LinkedRegion {
    let ca_pem = names.chars().map(|name| format!("{name}\n-----END CERTIFICATE-----\n")).collect();
    LinkedRegion { ca_pem, ..region(1, "eu") }
}

/// Adds a token, and returns the two origins of a direct link.
fn direct_origins(catalog: &mut Catalog) -> [LinkOrigin; 2] {
    let token = RegionTokenHash([1; 32]);
    done(catalog, Change::Region(Box::new(RegionChange::AddToken { token, expires_ms: 2_000, with_keys: true })));
    [LinkOrigin::Operator, LinkOrigin::Token(token)]
}

#[test]
fn direct_link_is_refused_if_the_region_was_announced_with_an_extra_ca() {
    let (announced, real) = ([eu_with_cas("ax")], [eu_with_cas("a")]);
    let mut catalog = cluster(1);
    done(&mut catalog, link_by(LinkOrigin::Region, &announced));
    for by in direct_origins(&mut catalog) {
        assert_eq!(refusal(&mut catalog, link_by(by, &real)), RegionRefusal::CaMismatch("eu".into()));
    }
    assert!(!real[0].may_copy_keys(&catalog, 1_000));
    // Another region's view may be stale, so it need not have all CAs.
    done(&mut catalog, link(&[region(2, "ap"), eu_with_cas("a")]));
    done(&mut catalog, unlink(&real[0]));
    done(&mut catalog, link(&real));
    assert_eq!(catalog.regions().named("eu").map(|known| &known.ca_pem), Some(&real[0].ca_pem));
}

#[test]
fn link_of_any_origin_adds_no_ca_to_a_linked_region() {
    let (mut catalog, real) = (cluster(1), eu_with_cas("a"));
    done(&mut catalog, link(std::slice::from_ref(&real)));
    let forged = LinkedRegion { contacts: vec!["new:1".into()], ca_version: 7, ..eu_with_cas("ax") };
    for by in [LinkOrigin::Region].into_iter().chain(direct_origins(&mut catalog)) {
        done(&mut catalog, link_by(by, std::slice::from_ref(&forged)));
        let known = catalog.regions().named("eu").expect("linked");
        assert_eq!((&known.ca_pem, known.ca_version), (&real.ca_pem, 0));
    }
}

#[test]
fn number_of_linked_regions_is_limited() {
    let mut catalog = cluster(1);
    let all: Vec<LinkedRegion> = (1..=33).map(|number| region(number, &format!("region-{number}"))).collect();
    assert_eq!(refusal(&mut catalog, link(&all)), RegionRefusal::RegionsMax { max: REGIONS_MAX });
    done(&mut catalog, link(&all[..REGIONS_MAX]));
}

#[test]
fn token_for_linking_regions_works_for_only_one_cluster_and_is_not_a_node_join_token() {
    let mut catalog = cluster(1);
    let token = RegionTokenHash([1; 32]);
    let add = Change::Region(Box::new(RegionChange::AddToken { token, expires_ms: 2_000, with_keys: false }));
    let (eu, ap) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    let link_with_token = |region: &LinkedRegion| link_by(LinkOrigin::Token(token), std::slice::from_ref(region));
    assert_eq!(refusal(&mut catalog, link_with_token(&eu)), RegionRefusal::BadToken);
    done(&mut catalog, add.clone());
    let join = Change::AddNode { node: node(2, 1), token: Some(JoinTokenHash(token.0)) };
    assert_eq!(refused(&mut catalog, join), CatalogRefusal::BadJoinToken);
    assert_eq!(
        catalog.step(link_with_token(&eu), &Stamp { now_ms: 2_000 }),
        Err(RegionRefusal::BadToken.into()),
        "expired"
    );

    assert_eq!(done(&mut catalog, link_with_token(&eu)), Outcome::Done);
    assert_eq!(done(&mut catalog, link_with_token(&eu)), Outcome::Unchanged, "a retry after a lost reply is a no-op");
    assert_eq!(done(&mut catalog, add), Outcome::Unchanged, "adding the token again does not make it reusable");
    assert_eq!(refusal(&mut catalog, link_with_token(&ap)), RegionRefusal::BadToken);
    assert!(token.admits(&catalog, eu.cluster_id, 1_999) && !token.admits(&catalog, ap.cluster_id, 1_999));

    done(&mut catalog, Change::AddJoinToken { token: JoinTokenHash([2; 32]), expires_ms: 2_000, nodes_max: None });
    let with_join_token = link_by(LinkOrigin::Token(RegionTokenHash([2; 32])), &[ap]);
    assert_eq!(refusal(&mut catalog, with_join_token), RegionRefusal::BadToken);
}

#[test]
fn region_may_copy_access_keys_only_if_its_token_allows_it() {
    let (eu, ap) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    let token = RegionTokenHash([1; 32]);
    let linked = |with_keys| {
        let mut catalog = cluster(1);
        done(&mut catalog, Change::Region(Box::new(RegionChange::AddToken { token, expires_ms: 2_000, with_keys })));
        done(&mut catalog, link_by(LinkOrigin::Token(token), std::slice::from_ref(&eu)));
        done(&mut catalog, link(std::slice::from_ref(&ap)));
        catalog
    };
    let may_copy = |region: &LinkedRegion, catalog: &Catalog| region.may_copy_keys(catalog, 1_999);
    let (mut with, without) = (linked(true), linked(false));
    assert!(token.copies_keys(&with) && !token.copies_keys(&without));
    assert!(may_copy(&eu, &with) && !may_copy(&ap, &with) && !may_copy(&eu, &without));
    assert!(!eu.may_copy_keys(&with, 2_000), "expired");
    done(&mut with, unlink(&eu));
    done(&mut with, link(std::slice::from_ref(&eu)));
    assert!(!may_copy(&eu, &with), "the region was linked again without permission to copy keys");
    assert!(!token.admits(&with, eu.cluster_id, 1_999), "unlinking revoked the token");
}

#[test]
fn copying_access_keys_does_not_overwrite_existing_keys() {
    let mut catalog = cluster(1);
    let key = |id: &str, secret: &str, disabled| AccessKey {
        id: id.into(),
        secret: Secret(secret.into()),
        created_ms: 7,
        disabled,
        description: "of eu-west-1".into(),
        is_root: false,
    };
    let create = |id: &str| Change::CreateAccessKey {
        id: id.into(),
        secret: Secret("here".into()),
        description: String::new(),
        is_root: true,
    };
    done(&mut catalog, create("same"));
    done(&mut catalog, create("other"));
    let keys = vec![key("same", "here", true), key("other", "there", false), key("new", "there", true)];
    let copy = |keys: &[AccessKey]| Change::Region(Box::new(RegionChange::CopyAccessKeys(keys.to_vec())));
    assert_eq!(done(&mut catalog, copy(&keys)), Outcome::Done);
    assert_eq!(done(&mut catalog, copy(&keys)), Outcome::Unchanged);
    assert_eq!(catalog.access_keys().get("new"), Some(&keys[2]));
    for id in ["same", "other"] {
        let is_unchanged = |key: &AccessKey| key.secret.0.as_ref() == "here" && !key.disabled && key.is_root;
        assert!(catalog.access_keys().get(id).is_some_and(is_unchanged), "{id}");
    }
    let many: Vec<AccessKey> = (3..=ACCESS_KEYS_MAX).map(|number| key(&number.to_string(), "there", false)).collect();
    assert!(matches!(refusal(&mut catalog, copy(&many)), RegionRefusal::AccessKeysMax { .. }));
    assert_eq!(done(&mut catalog, copy(&many[1..])), Outcome::Done);
}

#[test]
fn outdated_report_from_another_region_does_not_link_an_unlinked_region_again() {
    let mut catalog = cluster(1);
    let eu = region(1, "eu-west-1");
    let reported_link =
        |linked_ms| link_by(LinkOrigin::Region, &[LinkedRegion { linked_ms, ..region(1, "eu-west-1") }]);
    assert_eq!(done(&mut catalog, unlink(&eu)), Outcome::Unchanged);
    assert_eq!(done(&mut catalog, reported_link(500)), Outcome::Done);
    assert_eq!(done(&mut catalog, unlink(&eu)), Outcome::Done);
    // The first report describes a link from before the region was unlinked, and is ignored. The second describes a
    // later link, so the region is linked again.
    assert_eq!(done(&mut catalog, reported_link(500)), Outcome::Unchanged);
    assert_eq!(done(&mut catalog, reported_link(1_001)), Outcome::Done);
    assert_eq!(done(&mut catalog, unlink(&eu)), Outcome::Done);
    assert_eq!(done(&mut catalog, link(&[eu])), Outcome::Done);
    assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog));
}

#[test]
fn region_with_table_replicas_cannot_be_unlinked() {
    let mut catalog = cluster(1);
    let eu = region(1, "eu-west-1");
    done(&mut catalog, link(std::slice::from_ref(&eu)));
    let table = create_table(&mut catalog, spec("t"));
    let mut share = |status: ReplicaStatus| {
        let replica = TableReplica::new(eu.name.clone(), status);
        let (replicas, settings) = (BTreeMap::from([(eu.id, replica)]), SharedSettings::default());
        let global = GlobalTable { group: 1, replicas, settings, lost: BTreeSet::new() };
        catalog.replication.global_tables.insert(table, Arc::new(global));
        catalog.clone()
    };
    let has_replicas = RegionRefusal::HasReplicas { region: "eu-west-1".into(), tables: vec!["t".into()] };
    assert_eq!(refusal(&mut share(ReplicaStatus::Active), unlink(&eu)), has_replicas);
    // A table replica that is being deleted does not block unlinking, because a permanently lost region never confirms
    // the deletion.
    assert_eq!(done(&mut share(ReplicaStatus::Deleting { is_local_request: false }), unlink(&eu)), Outcome::Done);
}

#[test]
fn limit_on_tokens_for_linking_regions_counts_only_unexpired_ones() {
    let mut catalog = cluster(1);
    let add = |number| {
        let token = RegionTokenHash([number; 32]);
        Change::Region(Box::new(RegionChange::AddToken { token, expires_ms: 2_000, with_keys: false }))
    };
    (0..100).for_each(|number| drop(done(&mut catalog, add(number))));
    assert_eq!(refusal(&mut catalog, add(100)), RegionRefusal::TokensMax { max: 100 });
    assert_eq!(catalog.step(add(100), &Stamp { now_ms: 2_000 }), Ok(Outcome::Done));
    assert_eq!(catalog.replication.region_tokens.len(), 1);
}

#[test]
fn was_linked_is_true_only_for_a_region_that_was_unlinked_and_not_linked_again() {
    let (mut catalog, eu) = (cluster(1), region(1, "eu-west-1"));
    let linked = || link(std::slice::from_ref(&eu));
    for (change, was_linked) in [(linked(), false), (unlink(&eu), true), (linked(), false)] {
        done(&mut catalog, change);
        assert_eq!(["eu-west-1", "ap-south-1"].map(|name| catalog.regions().was_linked(name)), [was_linked, false]);
    }
}

#[test]
fn linking_a_region_rejects_a_name_id_certificate_or_address_just_beyond_its_limit() {
    let edits: [fn(&mut LinkedRegion, usize); 6] = [
        |region, over| region.name = "a".repeat(40 + over),
        |region, over| region.name = "a".repeat(1 - over),
        |region, over| region.name = ["a-1", "a_1"][over].into(),
        |region, over| region.id.0 += over as u32,
        |region, over| region.ca_pem = "a".repeat(4_096 + over),
        |region, over| region.contacts.push("a".repeat(260 + over)),
    ];
    for edit in edits {
        let [valid, invalid] = [0, 1].map(|over| link(&[edited(region(1, "eu"), |region| edit(region, over))]));
        done(&mut cluster(1), valid);
        assert!(matches!(refusal(&mut cluster(1), invalid), RegionRefusal::Malformed(_)));
    }
    assert!(
        matches!(refusal(&mut cluster(1), link(&[region(0, "eu")])), RegionRefusal::SameId(..)),
        "the id equals the local region's id"
    );
}

#[test]
fn linking_an_already_linked_region_changes_only_its_contact_addresses() {
    let mut catalog = cluster(1);
    let eu = |contacts: std::ops::Range<u8>, linked_ms| LinkedRegion {
        contacts: contacts.map(|number| number.to_string()).collect(),
        linked_ms,
        ..region(1, "eu")
    };
    done(&mut catalog, link_by(LinkOrigin::Region, &[eu(3..12, 500)]));
    assert_eq!(catalog.regions().named("eu"), Some(&eu(3..11, 500)));
    assert!(!eu(4..6, 900).has_new_info(&catalog) && eu(2..6, 0).has_new_info(&catalog));
    done(&mut catalog, link_by(LinkOrigin::Region, &[eu(1..5, 900)]));
    assert_eq!(catalog.regions().named("eu"), Some(&eu(1..9, 500)));
    done(&mut catalog, unlink(&eu(0..0, 0)));
    // A stale report about one region does not prevent linking the other.
    done(&mut catalog, link_by(LinkOrigin::Region, &[eu(1..5, 1_000), region(2, "ap")]));
    assert!(names(&catalog) == ["ap"] && catalog.regions().was_linked("eu"));
    done(&mut catalog, link(&[region(3, "eu")]));
    assert!(!catalog.regions().was_linked("eu"), "another cluster has taken the name");
}

#[test]
fn token_for_linking_regions_is_bound_to_the_cluster_that_presented_it() {
    let (mut catalog, eu, ap) = (cluster(1), region(1, "eu"), region(2, "ap"));
    let tokens = [1, 2, 3].map(|byte| RegionTokenHash([byte; 32]));
    for token in tokens {
        let add = RegionChange::AddToken { token, expires_ms: 2_000, with_keys: true };
        done(&mut catalog, Change::Region(Box::new(add)));
    }
    done(&mut catalog, link_by(LinkOrigin::Token(tokens[0]), &[eu.clone(), ap.clone()]));
    assert_eq!([&eu, &ap].map(|region| region.may_copy_keys(&catalog, 1_000)), [true, false]);
    assert!(catalog.regions().linked().all(|region| region.linked_ms == 1_000));
    let again = link_by(LinkOrigin::Token(tokens[1]), std::slice::from_ref(&ap));
    assert_eq!(done(&mut catalog, again), Outcome::Done, "the region is already linked, but the token is now used");
    done(&mut catalog, unlink(&eu));
    assert_eq!(tokens.map(|token| token.copies_keys(&catalog)), [false, true, true]);
}

#[test]
fn relinking_a_region_with_a_different_ca_fails_even_if_both_pem_files_end_in_a_newline() {
    let eu = |text| LinkedRegion { ca_pem: format!("{text}\n-----END CERTIFICATE-----\n"), ..region(1, "eu") };
    let mut catalog = cluster(1);
    done(&mut catalog, link(&[eu("one")]));
    assert_eq!(refusal(&mut catalog, link(&[eu("other")])), RegionRefusal::CaMismatch("eu".into()));
}

#[test]
fn full_list_of_unlinked_regions_evicts_its_oldest_entry() {
    let mut catalog = cluster(1);
    for number in 1..=1_001 {
        let region = region(number, &format!("r{number}"));
        fill_up(&mut catalog, [link(std::slice::from_ref(&region))]);
        catalog.step(unlink(&region), &Stamp { now_ms: u64::from(number != 7) }).expect("the region has no replicas");
    }
    assert_eq!(
        ["r1", "r7", "r1000", "r1001"].map(|name| catalog.regions().was_linked(name)),
        [true, false, true, true]
    );
}
