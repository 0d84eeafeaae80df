//! Tests of replication between the catalogs of three regions.

use super::*;
use crate::{
    Document, Entity, EntityKind, IamChange, Identity, Metadata, Policies, Role, Update, User, UserKey, managed,
};
use proptest::prelude::*;
use stator_catalog::{
    ClusterIdentity, LinkOrigin, RegionChange, Secret,
    testing::{cluster, done, node, refused, step_at},
};
use stator_policy::Action;

const ACCOUNT: &str = "000000000000";
const ALLOW: &str = r#"{"Statement":{"Effect":"Allow","Action":"dynamodb:*","Resource":"*"}}"#;
const DENY: &str = r#"{"Statement":{"Effect":"Deny","Action":"dynamodb:GetItem","Resource":"*"}}"#;

/// The region id is taken from the high bits, and these tests take the writer id from the low bits.
fn cluster_id(number: u128) -> u128 {
    (number << 96) | number
}

fn id_of(catalog: &Catalog) -> u128 {
    catalog.identity().unwrap().cluster_id
}

fn change(catalog: &Catalog, operation: Operation) -> Change {
    ReplicationChange { writer: id_of(catalog) as u64, operation }.into()
}

fn run(catalog: &mut Catalog, operation: Operation) -> Outcome {
    let change = change(catalog, operation);
    step_at(catalog, change, 1_000).unwrap()
}

/// Returns a region of three that has its own root key and the key `OLD`, which all of them had before IAM.
fn region(number: u128) -> Catalog {
    region_with_roles(number, Vec::new())
}

fn region_with_roles(number: u128, function_roles: Vec<String>) -> Catalog {
    let mut catalog = Catalog::default();
    let template = cluster(1).identity().unwrap().clone();
    let identity = ClusterIdentity { cluster_id: cluster_id(number), region: format!("r{number}"), ..template };
    done(&mut catalog, Change::InitCluster { identity, node: node(1, 1) });
    for (id, is_root) in [(format!("ROOT{number}"), true), ("OLD".to_owned(), false)] {
        let secret = Secret("secret".into());
        done(&mut catalog, Change::CreateAccessKey { id, secret, description: "key".into(), is_root });
    }
    let adoption = crate::adoption(&catalog, || function_roles, number).unwrap();
    done(&mut catalog, adoption.into());
    catalog
}

fn link(catalog: &mut Catalog, number: u128) {
    link_by(catalog, number, LinkOrigin::Operator, 0);
}

fn link_by(catalog: &mut Catalog, number: u128, by: LinkOrigin, linked_ms: u64) {
    let cluster_id = cluster_id(number);
    let (id, name) = (stator_item::RegionId::of_cluster(cluster_id), format!("r{number}"));
    let (ca_pem, contacts) = (String::new(), Vec::new());
    let regions = vec![LinkedRegion { id, cluster_id, name, ca_pem, ca_version: 0, contacts, linked_ms }];
    let link = RegionChange::Link { regions, account_id: ACCOUNT.into(), by };
    done(catalog, Change::Region(Box::new(link)));
}

fn connect(mut regions: [Catalog; 3]) -> [Catalog; 3] {
    for catalog in &mut regions {
        let own = id_of(catalog);
        for peer in (1..=3).filter(|peer| cluster_id(*peer) != own) {
            link(catalog, peer);
            run(catalog, Operation::AddPeer(cluster_id(peer)));
        }
    }
    converge(&mut regions);
    regions
}

fn regions() -> [Catalog; 3] {
    connect([1, 2, 3].map(region))
}

/// Transfers the changes with one register per page, and checks that only the last page has an effect.
fn transfer(regions: &mut [Catalog; 3], from: usize, to: usize) {
    run(&mut regions[from], Operation::Record);
    let (sender, before) = (regions[from].clone(), regions[to].section::<Iam>().clone());
    let (since, mut after) = (regions[to].section::<Replication>().version.clone(), None::<Subject>);
    loop {
        assert_eq!(*regions[to].section::<Iam>(), before);
        let page = sender.section::<Replication>().page(&since, after.as_ref(), 0);
        let (base, is_last) = (after.is_none().then(|| since.clone()), page.is_last);
        after = page.registers.last().map(|(subject, _)| subject.clone());
        run(&mut regions[to], Operation::Receive { peer: id_of(&sender), transfer: 1, base, page });
        if is_last {
            return;
        }
    }
}

fn converge(regions: &mut [Catalog; 3]) {
    for (from, to) in [(0, 1), (1, 2), (2, 1), (1, 0)] {
        transfer(regions, from, to);
    }
    for catalog in regions.iter_mut() {
        assert_eq!(run(catalog, Operation::Record), Outcome::Unchanged, "a merge must not cause a write");
    }
    let entities = |catalog: &Catalog| -> Vec<(Metadata, Option<Policies>)> {
        catalog.section::<Iam>().entities().map(|one| (one.meta().clone(), one.policies().cloned())).collect()
    };
    for other in &regions[1..] {
        assert_eq!(other.section::<Replication>().registers, regions[0].section::<Replication>().registers);
        assert_eq!(entities(other), entities(&regions[0]));
    }
}

fn update(catalog: &mut Catalog, name: &str, update: Update) -> bool {
    let id = catalog.section::<Iam>().user(name).unwrap().meta.id.clone();
    step_at(catalog, IamChange::Update { id, update }, 1_000).is_ok_and(|outcome| outcome != Outcome::Unchanged)
}

fn put(name: &str, document: &str) -> Update {
    Update::PutInlinePolicy(name.into(), Document::new(document))
}

fn create_user(catalog: &mut Catalog, name: &str, key: &str) {
    let meta = Metadata::new(EntityKind::User, ACCOUNT, "/", name, key.as_bytes(), 1);
    let secret = Secret("secret".into());
    let keys = vec![UserKey { id: key.into(), secret, created_ms: 1, disabled: false, description: String::new() }];
    let user = User { meta, policies: Policies::default(), groups: BTreeSet::new(), keys };
    done(catalog, IamChange::Create(Entity::User(Arc::new(user))).into());
    update(catalog, name, put("allow", ALLOW));
}

fn may_read(catalog: &Catalog, key: &str) -> bool {
    let action = Action { service: "dynamodb", name: "GetItem" };
    Identity::of_access_key(catalog, key).is_some_and(|one| one.authorize(catalog, action, "*", None, &(), 1).is_ok())
}

#[test]
fn conflicting_policies_deny_everything_until_the_conflict_policy_is_deleted() {
    let mut regions = regions();
    create_user(&mut regions[0], "ada", "KEY");
    converge(&mut regions);
    assert!(regions.iter().all(|catalog| may_read(catalog, "KEY") && warnings(catalog).is_empty()));
    update(&mut regions[0], "ada", put("one", ALLOW));
    update(&mut regions[2], "ada", put("other", ALLOW));
    converge(&mut regions);
    assert!(regions.iter().all(|catalog| !may_read(catalog, "KEY") && warnings(catalog)[0].contains("user ada")));
    update(&mut regions[1], "ada", Update::DeleteInlinePolicy(CONFLICT_POLICY.into()));
    converge(&mut regions);
    assert!(regions.iter().all(|catalog| may_read(catalog, "KEY") && warnings(catalog).is_empty()));
}

#[test]
fn users_with_the_same_name_stay_separate_and_are_denied() {
    let mut regions = regions();
    create_user(&mut regions[0], "ada", "ONE");
    create_user(&mut regions[1], "ada", "OTHER");
    converge(&mut regions);
    let owner = |key: &str| regions[2].section::<Iam>().user_with_key(key).unwrap().meta.name.clone();
    assert_ne!(owner("ONE"), owner("OTHER"));
    assert!(!may_read(&regions[2], "ONE") && !may_read(&regions[2], "OTHER"));
}

#[test]
fn narrowed_user_replaces_the_adopted_user_without_a_conflict() {
    let mut regions = [1, 2, 3].map(region);
    update(&mut regions[1], "OLD", Update::Detach(managed::UNRESTRICTED_ARN.into()));
    assert!(connect(regions).iter().all(|catalog| !may_read(catalog, "OLD") && warnings(catalog).is_empty()));
}

#[test]
fn deleted_root_key_stays_valid_only_where_it_is_the_last_own_one() {
    let mut regions = regions();
    done(&mut regions[0], Change::DeleteAccessKey { id: "ROOT2".into() });
    converge(&mut regions);
    assert_eq!(regions.each_ref().map(|catalog| may_read(catalog, "ROOT2")), [false, true, false]);
    assert!(warnings(&regions[1])[0].contains("ROOT2"));
}

#[test]
fn page_is_refused_from_a_region_that_shares_no_keys_or_without_its_first_page() {
    let mut catalog = region(1);
    link(&mut catalog, 2);
    let receive = |catalog: &Catalog, base: Option<VersionVector>| {
        let page = Page { version: VersionVector::default(), registers: Vec::new(), is_last: true };
        change(catalog, Operation::Receive { peer: cluster_id(2), transfer: 1, base, page })
    };
    let (first, later) = (receive(&catalog, Some(VersionVector::default())), receive(&catalog, None));
    refused(&mut catalog, first.clone());
    run(&mut catalog, Operation::AddPeer(cluster_id(2)));
    refused(&mut catalog, later);
    done(&mut catalog, first);
}

fn unlink(catalog: &mut Catalog, number: u128) {
    let id = stator_item::RegionId::of_cluster(cluster_id(number));
    done(catalog, Change::Region(Box::new(RegionChange::Unlink { id })));
}

fn create_role(catalog: &mut Catalog, seed: &str, trust: &str) -> String {
    let role = Role {
        meta: Metadata::new(EntityKind::Role, ACCOUNT, "/", "app", seed.as_bytes(), 1),
        policies: Policies::default(),
        trust: Document::new(trust),
        description: String::new(),
        session_seconds_max: 3_600,
        aliases: BTreeSet::new(),
    };
    let id = role.meta.id.clone();
    done(catalog, IamChange::Create(Entity::Role(Arc::new(role))).into());
    id
}

/// Returns whether the role `app` has a conflict, or `None` if there is no such role.
fn is_role_denied(catalog: &Catalog) -> Option<bool> {
    catalog.section::<Iam>().role("app").map(|role| role.policies.inline.contains_key(CONFLICT_POLICY))
}

#[test]
fn roles_that_differ_in_white_space_are_merged_under_a_new_id() {
    for (trust, has_conflict) in [(r#"{ "Id" : "a\" b" }"#, false), (r#"{"Id":"a\"b"}"#, true)] {
        let mut regions = regions();
        let one = create_role(&mut regions[0], "one", r#"{"Id":"a\" b"}"#);
        let other = create_role(&mut regions[1], "other", trust);
        converge(&mut regions);
        assert_eq!(is_role_denied(&regions[2]), Some(has_conflict));
        assert!(![one, other].contains(&regions[2].section::<Iam>().role("app").unwrap().meta.id));
    }
}

#[test]
fn tombstone_deletes_an_edit_of_the_role_and_conflicts_with_an_unrelated_role() {
    let mut regions = regions();
    let id = create_role(&mut regions[0], "one", "{}");
    transfer(&mut regions, 0, 1);
    done(&mut regions[0], IamChange::Delete { id: id.clone() }.into());
    done(&mut regions[1], IamChange::Update { id, update: put("allow", ALLOW) }.into());
    transfer(&mut regions, 0, 1);
    assert_eq!(is_role_denied(&regions[1]), None);
    create_role(&mut regions[2], "other", "{}");
    converge(&mut regions);
    assert_eq!(is_role_denied(&regions[0]), Some(true));
    assert!(warnings(&regions[0])[0].contains("role app"));
}

#[test]
fn adopted_role_is_replaced_by_an_edited_one_and_conflicts_with_an_unrelated_one() {
    let adopted = |number| region_with_roles(number, vec![EntityKind::Role.arn(ACCOUNT, "/", "app")]);
    let mut regions = [adopted(1), adopted(2), region(3)];
    let id = regions[1].section::<Iam>().role("app").unwrap().meta.id.clone();
    done(&mut regions[1], IamChange::Update { id, update: Update::Detach(managed::UNRESTRICTED_ARN.into()) }.into());
    assert_eq!(connect(regions)[0].section::<Iam>().role("app").unwrap().policies, Policies::default());
    let mut regions = [adopted(1), region(2), region(3)];
    create_role(&mut regions[1], "other", "{}");
    assert_eq!(is_role_denied(&connect(regions)[0]), Some(true));
}

#[test]
fn differences_name_the_settings_of_the_version_that_is_not_stored() {
    let mut regions = regions();
    create_user(&mut regions[0], "ada", "KEY");
    converge(&mut regions);
    update(&mut regions[0], "ada", put("more", ALLOW));
    update(&mut regions[1], "ada", put("no", DENY));
    converge(&mut regions);
    let expected = format!("has [inline policy no {DENY}] and lacks [inline policy more {ALLOW}]");
    assert_eq!(differences(&regions[2]), [format!("a conflicting version of user ada {expected}")]);
}

#[test]
fn region_that_is_announced_again_is_no_peer_and_its_keys_cause_a_warning() {
    let [mut catalog, ..] = regions();
    unlink(&mut catalog, 2);
    assert!(Replication::has_unlinked_peer(&catalog));
    run(&mut catalog, Operation::Record);
    assert!(!Replication::has_unlinked_peer(&catalog));
    link_by(&mut catalog, 2, LinkOrigin::Region, 1_000_000);
    assert_eq!(Replication::peers(&catalog).count(), 1);
    assert!(warnings(&catalog)[0].contains("access keys from region r2"));
    let add = change(&catalog, Operation::AddPeer(cluster_id(2)));
    assert!(refused(&mut catalog, add).to_string().contains("in the future"));
}

#[test]
fn clone_forgets_the_registers() {
    let [mut catalog, ..] = regions();
    assert!(catalog.section::<Replication>().is_started());
    Replication::on_event(&mut catalog, Event::Cloned(&Stamp { now_ms: 1 }));
    assert!(!catalog.section::<Replication>().is_started());
}

#[test]
fn cluster_that_never_had_a_peer_records_nothing() {
    let mut catalog = region(1);
    link(&mut catalog, 2);
    assert_eq!(run(&mut catalog, Operation::Record), Outcome::Unchanged);
    assert!(!catalog.section::<Replication>().is_started());
}

#[test]
fn tombstones_at_their_limit_stop_creations_but_not_revocations() {
    let [mut catalog, ..] = regions();
    create_user(&mut catalog, "ada", "KEY");
    let id = create_role(&mut catalog, "one", "{}");
    let role = catalog.section::<Iam>().entity_with_id(&id).unwrap().clone();
    run(&mut catalog, Operation::Record);
    assert_eq!(tombstones::tombstone_bytes(&catalog), 0);
    done(&mut catalog, IamChange::Delete { id }.into());
    run(&mut catalog, Operation::Record);
    assert!(tombstones::tombstone_bytes(&catalog) > 0 && tombstone_warning(&catalog).is_none());

    let registers = &mut catalog.section_mut::<Replication>().registers;
    let tombstone = registers[&Subject::of_entity(&role)].clone();
    registers.insert(Subject::Id("x".repeat(TOMBSTONE_BYTES_MAX)), tombstone);
    assert!(tombstone_warning(&catalog).unwrap().contains("100 %"));
    assert!(refused(&mut catalog, IamChange::Create(role).into()).to_string().contains("DeletedEntityBytes"));
    let key = catalog.section::<Iam>().access_key("KEY").unwrap().clone();
    assert!(update(&mut catalog, "ada", Update::DeleteKey("KEY".into())));
    assert!(!update(&mut catalog, "ada", Update::AddKey(key)));
    assert_eq!(check_tombstones(&catalog, OPERATOR_TOMBSTONE_BYTES_MAX), Ok(()));
}

#[test]
fn white_space_counts_against_the_size_of_an_entity() {
    let mut catalog = region(1);
    let padded = format!("{ALLOW}{}", " ".repeat(crate::quotas::ENTITY_BYTES_MAX / 2));
    assert!(update(&mut catalog, "OLD", put("one", &padded)));
    assert!(!update(&mut catalog, "OLD", put("other", &padded)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn regions_converge_and_a_revocation_wins_over_concurrent_changes(
        steps in proptest::collection::vec((0..3_usize, 0..5_u8), 0..12),
        position in 0..12_usize,
        revoking in 0..3_usize,
        kind in 0..4_usize,
    ) {
        let mut regions = regions();
        create_user(&mut regions[0], "ada", "KEY");
        converge(&mut regions);
        let revocations = [
            Update::DeleteKey("KEY".into()),
            Update::SetKeyDisabled { id: "KEY".into(), disabled: true },
            Update::DeleteInlinePolicy("allow".into()),
            put("deny", DENY),
        ];
        let mut steps: Vec<Option<(usize, u8)>> = steps.into_iter().map(Some).collect();
        steps.insert(position.min(steps.len()), None);
        for (index, step) in steps.into_iter().enumerate() {
            match step {
                None => prop_assert!(update(&mut regions[revoking], "ada", revocations[kind].clone())),
                Some((at, 0)) => transfer(&mut regions, (at + 1) % 3, at),
                Some((at, 1)) => transfer(&mut regions, (at + 2) % 3, at),
                Some((at, 2)) => create_user(&mut regions[at], &format!("user{index}"), &format!("KEY{index}")),
                Some((at, _)) => {
                    update(&mut regions[at], "ada", Update::Tag([("step".to_owned(), index.to_string())].into()));
                }
            }
        }
        converge(&mut regions);
        prop_assert!(regions.iter().all(|catalog| !may_read(catalog, "KEY")));
    }
}
