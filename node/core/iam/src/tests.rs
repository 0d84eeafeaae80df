//! Tests of the section, of adoption and of identities.

use crate::{managed::UNRESTRICTED_ARN, *};
use stator_catalog::{
    AccessKey, Catalog, CatalogRefusal, Change, Outcome, RegionChange, Secret, Stamp,
    testing::{check_change, cluster, done, refused, step},
};
use stator_policy::{Action, Keys, Kind, Policy};
use std::{collections::BTreeSet, sync::Arc};

const ACCOUNT: &str = "000000000000";
const ALLOW_READS: &str = r#"{"Statement":{"Effect":"Allow","Action":"dynamodb:GetItem","Resource":"*"}}"#;

fn catalog() -> Catalog {
    cluster(1)
}

fn meta(kind: EntityKind, name: &str) -> Metadata {
    Metadata::new(kind, ACCOUNT, "/", name, name.as_bytes(), 1)
}

fn user(name: &str) -> Entity {
    let meta = meta(EntityKind::User, name);
    Entity::User(Arc::new(User { meta, policies: Policies::default(), groups: BTreeSet::new(), keys: Vec::new() }))
}

fn group(name: &str) -> Entity {
    Entity::Group(Arc::new(Group { meta: meta(EntityKind::Group, name), policies: Policies::default() }))
}

fn policy(name: &str) -> Entity {
    let policy = ManagedPolicy::new(meta(EntityKind::Policy, name), String::new(), Document::new(ALLOW_READS));
    Entity::Policy(Arc::new(policy))
}

fn add_key(id: &str) -> Update {
    let secret = Secret("marker-secret".into());
    Update::AddKey(UserKey { id: id.into(), secret, created_ms: 1, disabled: false, description: String::new() })
}

fn catalog_key(id: &str, is_root: bool) -> Change {
    Change::CreateAccessKey { id: id.into(), secret: Secret("secret".into()), description: "old".into(), is_root }
}

fn create(catalog: &mut Catalog, entity: Entity) -> Metadata {
    let meta = entity.meta().clone();
    assert_eq!(done(catalog, IamChange::Create(entity).into()), Outcome::Done);
    meta
}

fn update(meta: &Metadata, update: Update) -> Change {
    IamChange::Update { id: meta.id.clone(), update }.into()
}

fn delete(meta: &Metadata) -> Change {
    IamChange::Delete { id: meta.id.clone() }.into()
}

fn refusal(catalog: &mut Catalog, change: Change) -> IamRefusal {
    refused(catalog, change).get::<Iam>().expect("the refusal is IAM's").clone()
}

fn adopt(catalog: &mut Catalog, roles: &[&str]) {
    let change = adoption(catalog, || roles.iter().map(|arn| (*arn).to_owned()).collect(), 7);
    assert_eq!(done(catalog, change.expect("there is something to adopt").into()), Outcome::Done);
}

fn may(catalog: &Catalog, identity: &Identity, action: &str) -> bool {
    let (service, name) = action.split_once(':').unwrap();
    identity.authorize(catalog, Action { service, name }, "*", None, &(), 1).is_ok()
}

fn key_may(catalog: &Catalog, id: &str, action: &str) -> bool {
    Identity::of_access_key(catalog, id).is_some_and(|identity| may(catalog, &identity, action))
}

fn function_identity(catalog: &Catalog, role_arn: &str) -> Identity {
    let session = ServiceRole { service: LAMBDA_SERVICE, source_arn: "f", role_arn }.assume(catalog, "f", 1);
    session.unwrap_or_else(|_| Identity::of_unusable_role(catalog, role_arn, "f"))
}

fn function_may(catalog: &Catalog, role: &str, action: &str) -> bool {
    may(catalog, &function_identity(catalog, role), action)
}

#[test]
fn names_are_unique_within_a_type_without_regard_to_case() {
    let mut catalog = catalog();
    create(&mut catalog, user("Ada"));
    create(&mut catalog, group("ada"));
    let bob = create(&mut catalog, user("bob"));
    let rename = |name: &str| Update::Rename { name: name.into(), path: "/".into(), arn: String::new() };
    for change in [IamChange::Create(user("aDA")).into(), update(&bob, rename("ADA"))] {
        assert!(matches!(refusal(&mut catalog, change), IamRefusal::EntityAlreadyExists(_)));
    }
    done(&mut catalog, update(&bob, rename("Bob")));
    done(&mut catalog, update(&bob, rename("eve")));
    let iam = catalog.section::<Iam>();
    assert_eq!(iam.list(EntityKind::User).map(|user| &*user.meta().name).collect::<Vec<_>>(), ["Ada", "eve"]);
    assert_eq!((iam.count(EntityKind::User), iam.user("bob")), (2, None));
}

#[test]
fn entity_cannot_be_deleted_while_it_has_parts_or_is_in_use() {
    let mut catalog = catalog();
    let [ada, team, reads] = [user("ada"), group("team"), policy("reads")].map(|entity| create(&mut catalog, entity));
    let version = PolicyVersion { document: Document::new(ALLOW_READS), created_ms: 2 };
    let inline = Update::PutInlinePolicy("P".into(), Document::new(ALLOW_READS));
    for (owner, add, blocked, remove) in [
        (&ada, add_key("K"), &ada, Update::DeleteKey("K".into())),
        (&ada, Update::JoinGroup(team.id.clone()), &ada, Update::LeaveGroup(team.id.clone())),
        (&ada, Update::JoinGroup(team.id.clone()), &team, Update::LeaveGroup(team.id.clone())),
        (&ada, inline, &ada, Update::DeleteInlinePolicy("p".into())),
        (&team, Update::Attach(reads.arn.clone()), &team, Update::Detach(reads.arn.clone())),
        (&team, Update::Attach(reads.arn.clone()), &reads, Update::Detach(reads.arn.clone())),
        (&ada, Update::SetBoundary(Some(reads.arn.clone())), &reads, Update::SetBoundary(None)),
        (&reads, Update::AddVersion { version, is_default: false }, &reads, Update::DeleteVersion(2)),
    ] {
        done(&mut catalog, update(owner, add));
        assert!(matches!(refusal(&mut catalog, delete(blocked)), IamRefusal::DeleteConflict(_)), "{remove:?}");
        done(&mut catalog, update(owner, remove));
    }
    for meta in [&ada, &team, &reads] {
        done(&mut catalog, delete(meta));
    }
    assert_eq!(catalog.section::<Iam>().entities().count(), 0);
}

#[test]
fn reference_to_a_missing_group_or_policy_is_refused() {
    let mut catalog = catalog();
    let ada = create(&mut catalog, user("ada"));
    let arn = meta(EntityKind::Policy, "missing").arn;
    for missing in [Update::JoinGroup(ada.id.clone()), Update::Attach(arn.clone()), Update::SetBoundary(Some(arn))] {
        assert!(matches!(refusal(&mut catalog, update(&ada, missing)), IamRefusal::NoSuchEntity(_)));
    }
}

#[test]
fn change_that_exceeds_a_quota_is_refused() {
    let mut catalog = catalog();
    let ada = create(&mut catalog, user("ada"));
    let inline = |name: &str, text: String| update(&ada, Update::PutInlinePolicy(name.into(), Document::new(&text)));
    for change in [update(&ada, add_key("A")), update(&ada, add_key("B")), inline("a", "x \n".repeat(2_048))] {
        done(&mut catalog, change);
    }
    for number in 0..quotas::entities_max(EntityKind::Group) {
        catalog.step(IamChange::Create(group(&number.to_string())).into(), &Stamp { now_ms: 1 }).unwrap();
    }
    let tags =
        Update::Tag((0..=stator_aws::tags::TAGS_MAX).map(|number| (number.to_string(), String::new())).collect());
    let another_group = IamChange::Create(group("more")).into();
    for change in [update(&ada, add_key("C")), inline("b", "x".into()), update(&ada, tags), another_group] {
        assert!(matches!(refusal(&mut catalog, change), IamRefusal::LimitExceeded(_)));
    }
}

#[test]
fn version_numbers_are_not_reused_and_the_default_version_cannot_be_deleted() {
    let mut catalog = catalog();
    let reads = create(&mut catalog, policy("reads"));
    let version = PolicyVersion { document: Document::new(ALLOW_READS), created_ms: 2 };
    let add = |is_default| update(&reads, Update::AddVersion { version: version.clone(), is_default });
    assert_eq!(done(&mut catalog, add(false)).get::<Iam>(), Some(&2));
    done(&mut catalog, update(&reads, Update::DeleteVersion(2)));
    assert_eq!(done(&mut catalog, add(true)).get::<Iam>(), Some(&3));
    assert!(matches!(refusal(&mut catalog, update(&reads, Update::DeleteVersion(3))), IamRefusal::DeleteConflict(_)));
    assert!(matches!(refusal(&mut catalog, update(&reads, Update::SetDefaultVersion(2))), IamRefusal::NoSuchEntity(_)));
}

#[test]
fn revision_changes_only_if_a_change_has_an_effect() {
    let mut catalog = catalog();
    let ada = create(&mut catalog, user("ada"));
    let before = catalog.section::<Iam>().revision();
    let tag = || update(&ada, Update::Tag([("k".to_owned(), "v".to_owned())].into()));
    assert_eq!(step(&mut catalog, 5, tag()), Ok(Outcome::Done));
    assert_eq!(step(&mut catalog, 5, tag()), Ok(Outcome::Unchanged));
    assert_eq!(catalog.section::<Iam>().revision(), before + 1);
}

#[test]
fn access_key_id_is_unique_across_both_stores() {
    let mut catalog = catalog();
    let [ada, bob] = [user("ada"), user("bob")].map(|entity| create(&mut catalog, entity));
    done(&mut catalog, catalog_key("ROOT", true));
    done(&mut catalog, update(&ada, add_key("K")));
    for change in [update(&ada, add_key("K")), update(&bob, add_key("K")), update(&bob, add_key("ROOT"))] {
        assert!(matches!(refusal(&mut catalog, change), IamRefusal::EntityAlreadyExists(_)));
    }
    assert_eq!(refused(&mut catalog, catalog_key("K", false)), CatalogRefusal::AccessKeyExists("K".into()));
    let copied = AccessKey { id: "K".into(), ..catalog.access_keys().get("ROOT").unwrap().clone() };
    assert_eq!(
        done(&mut catalog, Change::Region(Box::new(RegionChange::CopyAccessKeys(vec![copied])))),
        Outcome::Unchanged
    );
    assert_eq!(catalog.access_keys().get("K"), None);
    assert!(!format!("{catalog:?}").contains("marker-secret"));
}

#[test]
fn user_has_its_groups_policies_within_its_boundary_while_its_key_is_active() {
    let mut catalog = catalog();
    let [ada, team, reads] = [user("ada"), group("team"), policy("reads")].map(|entity| create(&mut catalog, entity));
    done(&mut catalog, update(&ada, add_key("K")));
    done(&mut catalog, update(&team, Update::Attach("arn:aws:iam::aws:policy/AdministratorAccess".into())));
    assert!(!key_may(&catalog, "K", "dynamodb:GetItem"));
    done(&mut catalog, update(&ada, Update::JoinGroup(team.id)));
    assert!(key_may(&catalog, "K", "dynamodb:PutItem"));
    done(&mut catalog, update(&ada, Update::SetBoundary(Some(reads.arn))));
    assert!(key_may(&catalog, "K", "dynamodb:GetItem") && !key_may(&catalog, "K", "dynamodb:PutItem"));
    done(&mut catalog, update(&ada, Update::SetKeyDisabled { id: "K".into(), disabled: true }));
    assert!(Identity::of_access_key(&catalog, "K").is_none() && credential(&catalog, "K").unwrap().disabled);
}

#[test]
fn policy_from_a_newer_release_denies_everything() {
    let unknown = Update::Attach("arn:aws:iam::aws:policy/FromTheFuture".into());
    for addition in [unknown, Update::PutInlinePolicy("p".into(), Document::new(r#"{"Future":1}"#))] {
        let mut catalog = catalog();
        let ada = create(&mut catalog, user("ada"));
        for change in [add_key("K"), Update::Attach(UNRESTRICTED_ARN.into()), addition] {
            done(&mut catalog, update(&ada, change));
        }
        assert!(!key_may(&catalog, "K", "dynamodb:GetItem"));
    }
}

#[test]
fn adoption_keeps_the_permissions_and_status_of_keys() {
    let mut catalog = catalog();
    for (id, is_root) in [("ROOT", true), ("OLD", false), ("OFF", false), ("TAKEN", false)] {
        done(&mut catalog, catalog_key(id, is_root));
    }
    done(&mut catalog, Change::SetAccessKeyDisabled { id: "OFF".into(), disabled: true });
    create(&mut catalog, user("taken"));
    let actions = ["dynamodb:DeleteTable", "stator:Status", "stator:RemoveNode", "iam:CreateUser", "sts:AssumeRole"];
    let decisions = |catalog: &Catalog| actions.map(|action| key_may(catalog, "OLD", action));
    assert_eq!(decisions(&catalog), [true, true, false, false, false]);
    adopt(&mut catalog, &[]);
    assert_eq!(decisions(&catalog), [true, true, false, false, false]);
    assert_eq!(catalog.access_keys().iter().map(|key| &*key.id).collect::<Vec<_>>(), ["ROOT"]);
    let iam = catalog.section::<Iam>();
    assert_eq!(iam.user("OLD").unwrap().keys[0].description, "old");
    assert_eq!(iam.user_with_key("TAKEN").unwrap().meta.name, "TAKEN_");
    assert!(credential(&catalog, "OFF").unwrap().disabled);
    assert_eq!(adoption(&catalog, Vec::new, 8), None);
}

#[test]
fn only_the_first_adoption_creates_roles_and_a_missing_role_then_has_no_permissions() {
    let named = [
        "arn:aws:iam::000000000000:role/service-role/app",
        "arn:aws:iam::123456789012:role/App",
        "arn:aws:iam::000000000000:roleodd/",
    ];
    let (mut catalog, later) = (catalog(), "arn:aws:iam::000000000000:role/later");
    assert!(function_may(&catalog, later, "dynamodb:PutItem"));
    adopt(&mut catalog, &named);
    for role in named {
        assert!(function_may(&catalog, role, "dynamodb:PutItem") && !function_may(&catalog, role, "stator:Status"));
    }
    let repeated = IamChange::Adopt { function_roles: vec![later.into()], random: 8 };
    assert_eq!(done(&mut catalog, repeated.into()), Outcome::Unchanged);
    for role in [later, "arn:aws:iam::000000000000:role/app"] {
        assert!(!function_may(&catalog, role, "dynamodb:PutItem"), "{role}");
    }
    let role = catalog.section::<Iam>().role("app").unwrap().meta.clone();
    assert_eq!((&*role.arn, role.tag(ADOPTED_TAG)), (named[0], Some("true")));
    let trust = r#"{"Statement":{"Effect":"Allow","Principal":{"AWS":"000000000000"},"Action":"sts:AssumeRole"}}"#;
    done(&mut catalog, update(&role, Update::SetTrustPolicy(Document::new(trust))));
    assert!(!function_may(&catalog, named[0], "dynamodb:PutItem"));
}

#[test]
fn deny_on_any_arn_of_an_adopted_role_applies_whichever_arn_a_function_names() {
    let (real, alias) = ("arn:aws:iam::000000000000:role/app", "arn:aws:iam::123456789012:role/App");
    let mut catalog = catalog();
    adopt(&mut catalog, &[real, alias]);
    let principal = |arn: &str| format!(r#""Principal":{{"AWS":"{arn}"}}"#);
    let condition = |operator: &str, arn: &str| {
        format!(r#""Principal":"*","Condition":{{"{operator}":{{"aws:PrincipalArn":"{arn}"}}}}"#)
    };
    for (members, is_denied) in [
        (principal(real), true),
        (principal(alias), true),
        (principal("arn:aws:sts::000000000000:assumed-role/App/f"), true),
        (principal("arn:aws:iam::000000000000:role/other"), false),
        (condition("ArnEquals", real), true),
        (condition("ArnEquals", alias), true),
        (condition("ArnNotEquals", real), false),
        (condition("ArnNotEquals", alias), true),
    ] {
        let text = format!(r#"{{"Statement":{{"Effect":"Deny","Action":"*","Resource":"*",{members}}}}}"#);
        let policy = Policy::parse(&text, Kind::Resource).unwrap();
        for role in [real, alias] {
            let identity = function_identity(&catalog, role);
            let action = Action { service: "dynamodb", name: "GetItem" };
            let decision = identity.authorize(&catalog, action, "*", Some(&policy), &(), 1);
            assert_eq!(decision.is_err(), is_denied, "{role}: {members}");
        }
    }
}

#[test]
fn key_that_predates_iam_may_pass_only_adopted_roles() {
    let mut catalog = catalog();
    done(&mut catalog, catalog_key("OLD", false));
    let (identity, action) =
        (Identity::of_access_key(&catalog, "OLD").unwrap(), Action { service: "iam", name: "PassRole" });
    let may_pass = |keys: Keys| identity.authorize(&catalog, action, "*", None, &keys, 1).is_ok();
    assert!(may_pass(Keys::default().with(&format!("aws:ResourceTag/{ADOPTED_TAG}"), ["true"])));
    assert!(!may_pass(Keys::default()));
}

#[test]
fn every_aws_managed_policy_parses() {
    assert_eq!(managed::all().count(), 51);
    for policy in managed::all().filter_map(Entity::as_policy) {
        let parsed = Policy::parse(policy.versions[&1].document.text(), Kind::Identity);
        assert_eq!(parsed.and_then(|parsed| parsed.validate()), Ok(()), "{}", policy.meta.name);
    }
}

#[test]
fn encoding_is_stable() {
    let change: Change = IamChange::Update { id: "i".into(), update: Update::DeleteVersion(3) }.into();
    let bytes = postcard::to_stdvec(&change).unwrap();
    // The section's number and the length are followed by the two variants with their fields.
    assert_eq!(bytes[1..], [104, 5, 1, 1, b'i', 17, 3]);
    check_change(change, &bytes, true);

    let meta = Metadata { id: "i".into(), arn: "a".into(), ..meta(EntityKind::Group, "n") };
    let policies = Policies { inline: [("p".into(), Document::new("d"))].into(), ..Policies::default() };
    let mut iam = Iam::default();
    iam.insert(Entity::Group(Arc::new(Group { meta, policies })));
    let stored = [0, 0, 1, 1, 1, b'i', 1, b'n', 1, b'/', 1, b'a', 1, 0, 1, 1, b'p', 1, b'd', 0, 0];
    stator_catalog::testing::check_encoding(iam, &stored);
}
