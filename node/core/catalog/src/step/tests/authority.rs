//! The cluster's certificate authority is replaced step by step.

use super::{
    regions::{link, linkable, region, unlink},
    *,
};

fn authority(name: &str) -> Secret<bytes::Bytes> {
    Secret(format!("{name} certificate\n-----BEGIN PRIVATE KEY-----\n{name} key").into())
}

fn renew(name: &str) -> Change {
    Change::Authority(AuthorityChange::Renew { next: authority(name) })
}

fn taken(catalog: &Catalog, node: u64) -> Change {
    let version = Authorities::of(catalog).version();
    Change::Authority(AuthorityChange::TakenByNode { node: NodeId(node), version })
}

fn heard(catalog: &Catalog, region: &LinkedRegion) -> Change {
    let version = Authorities::of(catalog).version();
    Change::Authority(AuthorityChange::TakenByRegion { region: region.id, version })
}

fn step(catalog: &Catalog) -> Option<RenewalStep> {
    Authorities::of(catalog).renewal().map(|renewal| renewal.step)
}

fn awaited(catalog: &Catalog) -> Vec<u64> {
    Authorities::of(catalog).awaited_nodes().map(|node| node.0).collect()
}

/// Whose certificates are believed, and who signs them.
fn shown(catalog: &Catalog) -> (String, &str) {
    let authorities = Authorities::of(catalog);
    let (certificate, key) = authorities.signing().expect("there is one");
    assert_eq!(certificate.replace(" certificate\n", ""), key.0.lines().last().unwrap_or("").replace(" key", ""));
    (authorities.certificates().replace(" certificate\n", " "), certificate.trim_end_matches(" certificate\n"))
}

/// Three nodes that know how, whose authority was replaced by "old".
fn renewable() -> Catalog {
    let mut catalog = linkable();
    for number in 2..=3 {
        done(&mut catalog, Change::AddNode { node: NodeInfo { format: 2, ..node(number, 1) }, token: None });
    }
    done(&mut catalog, renew("old"));
    for _ in 0..3 {
        all_take(&mut catalog);
    }
    catalog
}

fn all_take(catalog: &mut Catalog) {
    for node in awaited(catalog) {
        let change = taken(catalog, node);
        assert_eq!(done(catalog, change), Outcome::Done);
    }
}

#[test]
fn each_step_begins_when_all_nodes_have_taken_the_one_before() {
    let mut catalog = renewable();
    assert_eq!((step(&catalog), shown(&catalog)), (None, ("old ".to_owned(), "old")));
    let late = taken(&catalog, 1);
    assert_eq!(done(&mut catalog, renew("new")), Outcome::Done);
    assert_eq!(done(&mut catalog, renew("new")), Outcome::Unchanged, "the same attempt again");
    assert_eq!(refused(&mut catalog, renew("other")), AuthorityRefusal::UnderWay.into());
    assert_eq!(done(&mut catalog, late), Outcome::Unchanged, "of the renewal before");
    for (now, believed, signing) in [
        (RenewalStep::Trust, "old new ", "old"),
        (RenewalStep::Show, "old new ", "new"),
        (RenewalStep::Forget, "new ", "new"),
    ] {
        assert_eq!((step(&catalog), shown(&catalog)), (Some(now), (believed.to_owned(), signing)));
        for waits_for in [&[1, 2, 3][..], &[2, 3], &[3]] {
            assert_eq!(awaited(&catalog), waits_for);
            let change = taken(&catalog, waits_for[0]);
            assert_eq!(done(&mut catalog, change.clone()), Outcome::Done);
            assert_eq!(done(&mut catalog, change), Outcome::Unchanged);
            assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog.clone()));
        }
    }
    assert_eq!((step(&catalog), shown(&catalog)), (None, ("new ".to_owned(), "new")));
    assert_eq!(Authorities::of(&catalog).renewed_ms(), Some(1_000));
    assert_eq!(done(&mut catalog, renew("new")), Outcome::Unchanged, "it is the cluster's already");
    assert!(!format!("{catalog:?}").contains("new key"), "keys are not shown");
}

#[test]
fn codes_hold_through_a_renewal_and_for_a_while_after_it() {
    let mut catalog = renewable();
    let keys = |catalog: &Catalog, now_ms| {
        let keys = Authorities::of(catalog).keys("test", now_ms).expect("the cluster is made");
        (keys.own, keys.all().copied().collect::<Vec<_>>())
    };
    let (old, _) = keys(&catalog, u64::MAX);
    done(&mut catalog, renew("new"));
    let (_, during) = keys(&catalog, u64::MAX);
    assert!(during.len() == 2 && during[0] == old);
    all_take(&mut catalog);
    assert_eq!(keys(&catalog, u64::MAX), (old, during.clone()));
    all_take(&mut catalog);
    let new = during[1];
    assert_eq!(keys(&catalog, 1_000), (new, vec![new, old]));
    all_take(&mut catalog);
    assert_eq!(keys(&catalog, 1_000 + 20 * 60_000 - 1), (new, vec![new, old]));
    assert_eq!(keys(&catalog, 1_000 + 20 * 60_000), (new, vec![new]));
}

#[test]
fn a_removed_node_ends_the_waiting_and_a_new_one_prolongs_it() {
    let mut catalog = renewable();
    done(&mut catalog, renew("new"));
    for node in [1, 2] {
        let change = taken(&catalog, node);
        done(&mut catalog, change);
    }
    done(&mut catalog, Change::AddNode { node: NodeInfo { format: 2, ..node(4, 1) }, token: None });
    assert_eq!(awaited(&catalog), [3, 4]);
    let change = taken(&catalog, 4);
    done(&mut catalog, change);
    let late = taken(&catalog, 3);
    done(&mut catalog, Change::RemoveNode { id: NodeId(3) });
    assert_eq!((step(&catalog), awaited(&catalog)), (Some(RenewalStep::Show), vec![1, 2, 4]));
    assert_eq!(done(&mut catalog, late), Outcome::Unchanged);
}

#[test]
fn linked_regions_are_waited_for_until_they_are_unlinked() {
    let mut catalog = renewable();
    let (eu, ap) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    done(&mut catalog, link(std::slice::from_ref(&eu)));
    done(&mut catalog, renew("new"));
    all_take(&mut catalog);
    done(&mut catalog, link(std::slice::from_ref(&ap)));
    let change = heard(&catalog, &eu);
    done(&mut catalog, change);
    assert_eq!(step(&catalog), Some(RenewalStep::Trust));
    assert_eq!(Authorities::of(&catalog).awaited_regions().collect::<Vec<_>>(), [ap.id]);
    let late = heard(&catalog, &ap);
    done(&mut catalog, unlink(&ap));
    assert_eq!(step(&catalog), Some(RenewalStep::Show));
    assert_eq!(done(&mut catalog, late), Outcome::Unchanged);
}

#[test]
fn unused_secrets_end_when_nodes_show_the_new_authority() {
    let mut catalog = renewable();
    let (used, unused) = (RegionTokenHash([1; 32]), RegionTokenHash([2; 32]));
    for token in [used, unused] {
        done(
            &mut catalog,
            Change::Region(Box::new(RegionChange::AddToken { token, expires_ms: 2_000, with_keys: true })),
        );
    }
    let eu = region(1, "eu-west-1");
    let account_id = "000000000000".into();
    let come = RegionChange::Link { regions: vec![eu.clone()], account_id, by: Introduction::Token(used) };
    done(&mut catalog, Change::Region(Box::new(come)));
    done(&mut catalog, Change::AddJoinToken { token: JoinTokenHash([3; 32]), expires_ms: 2_000, nodes_max: None });
    done(&mut catalog, renew("new"));
    all_take(&mut catalog);
    assert_eq!(catalog.join_tokens().len(), 1, "nodes show the old one still");
    let change = heard(&catalog, &eu);
    done(&mut catalog, change);
    assert_eq!(catalog.join_tokens().len(), 0);
    assert!(eu.may_copy_keys(&catalog, 1_999) && !unused.admits(&catalog, eu.cluster_id, 1_999));
}

#[test]
fn nothing_is_renewed_while_some_nodes_are_old() {
    let mut catalog = cluster(1);
    assert_eq!(refused(&mut catalog, renew("new")), AuthorityRefusal::OldNodes.into());
    assert!(AuthorityChange::check_format(&catalog).is_err() && AuthorityChange::check_format(&linkable()).is_ok());
}

#[test]
fn each_step_waits_anew_for_each_region_and_hears_no_strangers() {
    let mut catalog = renewable();
    let (eu, stranger) = (region(1, "eu-west-1"), region(2, "ap-south-1"));
    done(&mut catalog, link(std::slice::from_ref(&eu)));
    let mut late = [heard(&catalog, &eu), taken(&catalog, 1)];
    done(&mut catalog, renew("new"));
    for (now_ms, now) in (2_000..).zip([RenewalStep::Trust, RenewalStep::Show, RenewalStep::Forget]) {
        for change in late.into_iter().chain([heard(&catalog, &stranger), taken(&catalog, 9)]) {
            assert_eq!(done(&mut catalog, change), Outcome::Unchanged);
        }
        late = [heard(&catalog, &eu), taken(&catalog, 1)];
        all_take(&mut catalog);
        assert_eq!(step(&catalog), Some(now));
        assert_eq!(samples::step_at(&mut catalog, late[0].clone(), now_ms), Ok(Outcome::Done));
    }
    assert_eq!((step(&catalog), Authorities::of(&catalog).renewed_ms()), (None, Some(2_001)));
}

#[test]
fn a_key_is_for_one_purpose_in_one_cluster() {
    let mut catalog = renewable();
    let key = |catalog: &Catalog, purpose| Authorities::of(catalog).keys(purpose, 0).expect("the cluster is made").own;
    let first = key(&catalog, "a");
    assert_ne!(key(&catalog, "b"), first);
    catalog.identity.as_mut().expect("the cluster is made").cluster_id += 1;
    assert_ne!(key(&catalog, "a"), first);
}

#[test]
fn codes_of_the_former_authority_hold_into_the_next_renewal() {
    let mut catalog = renewable();
    let others = |catalog: &Catalog| Authorities::of(catalog).keys("test", 1_000).expect("the cluster is made").others;
    let former = others(&catalog);
    done(&mut catalog, renew("new"));
    assert!(others(&catalog).len() == 2 && others(&catalog).contains(&former[0]));
    assert_eq!(done(&mut catalog, renew("old")), Outcome::Unchanged, "a late attempt of the renewal before");
}
