//! Pins what a release has stored. Never edit these bytes: see `docs/design/formats.md`. Neighbouring fields have
//! different values, so that an exchange of two is noticed.

use crate::{state::*, users::*};
use stator_catalog::{
    Catalog, Secret, Stamp,
    section::Section,
    testing::{check_change, check_encoding},
};
use stator_item::{Item, Value};
use std::sync::Arc;

/// Returns the encodings of strings of one character each, with `before` in front of each.
fn texts(before: &[u8], characters: &str) -> Vec<u8> {
    characters.bytes().flat_map(|character| [before, &[1, character]].concat()).collect()
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn pool_settings() -> (PoolSettings, Vec<u8>) {
    let settings = PoolSettings {
        name: "n".into(),
        password_policy: PasswordPolicy {
            minimum_length: 8,
            requires_uppercase: true,
            requires_lowercase: false,
            requires_numbers: true,
            requires_symbols: false,
            temporary_days: 7,
        },
        has_deletion_protection: true,
        triggers: Triggers {
            pre_sign_up: some("a"),
            post_confirmation: some("b"),
            pre_authentication: some("c"),
            post_authentication: some("d"),
            pre_token_generation: some("e"),
            customizes_access_tokens: true,
            user_migration: None,
        },
        verifies_email: true,
        keeps_email_until_verified: false,
        is_admin_create_only: true,
        recovery: vec![("r".into(), 2)],
        verification: EmailTemplate { subject: some("f"), message: some("g") },
        invitation: EmailTemplate { subject: some("h"), message: some("i") },
        reply_to: some("j"),
        without_effect: [("k".into(), "l".into())].into(),
        has_updated_issuer: false,
    };
    let (start, middle) = ([1, b'n', 8, 1, 0, 1, 0, 7, 1], [1, 0, 1, 0, 1, 1, 1, b'r', 2]);
    let bytes = [&start[..], &texts(&[1], "abcde"), &middle, &texts(&[1], "fghij"), &[1, 1, b'k', 1, b'l', 0]];
    (settings, bytes.concat())
}

fn client() -> (AppClient, Vec<u8>) {
    let validity = |seconds| Validity { seconds, amount: Some(9), unit: None };
    let settings = ClientSettings {
        name: "n".into(),
        access_token: validity(4),
        id_token: validity(5),
        refresh_token: validity(6),
        read_attributes: vec!["a".into()],
        write_attributes: vec!["b".into()],
        auth_flows: vec!["c".into()],
        identity_providers: vec!["d".into()],
        callback_urls: vec!["e".into()],
        logout_urls: vec!["f".into()],
        uses_oauth: true,
        oauth_flows: vec!["g".into()],
        oauth_scopes: vec!["h".into()],
        hides_user_existence: false,
        allows_revocation: true,
        challenge_minutes: 7,
        rotation: Some((false, 8)),
    };
    let client =
        AppClient { id: "c".into(), secret: Some(Secret("s".into())), created_ms: 2, modified_ms: 3, settings };
    let start = [1, b'c', 1, 1, b's', 2, 3, 1, b'n', 4, 1, 9, 0, 5, 1, 9, 0, 6, 1, 9, 0];
    (client, [&start[..], &texts(&[1], "abcdef"), &[1], &texts(&[1], "gh"), &[0, 1, 7, 1, 0, 8]].concat())
}

fn pool() -> (UserPool, Vec<u8>) {
    let ((settings, settings_bytes), (client, client_bytes)) = (pool_settings(), client());
    let key = |id: &str| SigningKey { id: id.into(), modulus: vec![4], private: Secret(vec![5]) };
    let (name, data_type, min, max) = ("s".into(), "t".into(), Some(1), Some(2));
    let group = GroupSettings { description: some("d"), role_arn: None, precedence: Some(7) };
    let server = ResourceServer { name: "n".into(), scopes: [("s".into(), "d".into())].into() };
    let pool = UserPool {
        id: "p".into(),
        created_ms: 2,
        modified_ms: 3,
        keys: Arc::new(PoolKeys { id_token: key("i"), access_token: key("a"), secret: Secret([6; 32]) }),
        names: SignInNames {
            email_is_username: true,
            email_is_alias: false,
            preferred_username_is_alias: true,
            is_case_sensitive: None,
        },
        schema: vec![AttributeSchema { name, data_type, is_mutable: true, is_required: false, min, max }],
        settings,
        tags: [("k".into(), "v".into())].into(),
        clients: [("c".into(), Arc::new(client))].into(),
        groups: [("g".into(), Arc::new(Group { id: 4, created_ms: 5, modified_ms: 6, settings: group }))].into(),
        last_group_id: 8,
        resource_servers: [("r".into(), Arc::new(server))].into(),
        domain: some("d"),
    };
    let bytes = [
        &[1, b'p', 2, 3, 1, b'i', 1, 4, 1, 5, 1, b'a', 1, 4, 1, 5][..],
        &[6; 32],
        &[1, 0, 1, 0, 1, 1, b's', 1, b't', 1, 0, 1, 2, 1, 4],
        &settings_bytes,
        &[1, 1, b'k', 1, b'v', 1, 1, b'c'],
        &client_bytes,
        &[1, 1, b'g', 4, 5, 6, 1, 1, b'd', 0, 1, 7, 8],
        &[1, 1, b'r', 1, b'n', 1, 1, b's', 1, b'd', 1, 1, b'd'],
    ];
    (pool, bytes.concat())
}

#[test]
fn section_is_stable() {
    let (mut catalog, (pool, bytes)) = (Catalog::default(), pool());
    UserPools::apply(PoolChange::Create(Arc::new(pool)), &mut catalog, &Stamp { now_ms: 1 }).unwrap();
    catalog.section_mut::<UserPools>().deleted.insert("x".into());
    let record = [&[1, 1, 1, b'p'], &*bytes, &[1, 1, b'x']].concat();
    assert_eq!(stator_format::encode(catalog.section::<UserPools>(), 0), record);
    assert_eq!(stator_format::decode(&record).as_ref(), Ok(catalog.section::<UserPools>()));
}

#[test]
fn changes_and_refusals_are_stable() {
    register();
    let (a, (pool, bytes)) = (|| "a".to_owned(), pool());
    check_encoding(PoolChange::Create(Arc::new(pool)), &[&[0], &*bytes].concat());
    let update = PoolChange::Update("p".into(), Box::new(PoolUpdate::DeleteDomain(a())));
    check_change(update.into(), &[37, 210, 6, 1, 1, b'p', 13, 1, b'a'], true);
    check_encoding([PoolChange::Delete(a()), PoolChange::FinishDeletion(a())], &[2, 1, b'a', 3, 1, b'a']);
    let ((settings, settings_bytes), (client, client_bytes)) = (pool_settings(), client());
    for (update, bytes) in [
        (PoolUpdate::Settings(Box::new(settings), None), [&[0], &*settings_bytes, &[0]].concat()),
        (PoolUpdate::AddAttributes(Vec::new()), vec![1, 0]),
        (PoolUpdate::Tag(Default::default(), vec![a()]), vec![2, 0, 1, 1, b'a']),
        (PoolUpdate::CreateClient(Arc::new(client.clone())), [&[3], &*client_bytes].concat()),
        (PoolUpdate::UpdateClient(a(), Box::new(client.settings)), [&[4, 1, b'a'], &client_bytes[7..]].concat()),
        (PoolUpdate::DeleteClient(a()), vec![5, 1, b'a']),
        (PoolUpdate::CreateGroup(a(), GroupSettings::default()), vec![6, 1, b'a', 0, 0, 0]),
        (PoolUpdate::UpdateGroup(a(), GroupSettings::default()), vec![7, 1, b'a', 0, 0, 0]),
        (PoolUpdate::DeleteGroup(a()), vec![8, 1, b'a']),
        (PoolUpdate::CreateResourceServer(a(), ResourceServer::default()), vec![9, 1, b'a', 0, 0]),
        (PoolUpdate::UpdateResourceServer(a(), ResourceServer::default()), vec![10, 1, b'a', 0, 0]),
        (PoolUpdate::DeleteResourceServer(a()), vec![11, 1, b'a']),
        (PoolUpdate::CreateDomain(a()), vec![12, 1, b'a']),
        (PoolUpdate::SigningKeys(Box::default()), vec![14, 0, 0, 0, 0, 0, 0]),
    ] {
        check_encoding(update, &bytes);
    }
    use PoolRefusal::*;
    let refusals = [NotFound(a()), GroupExists(a()), TooMany(5, a()), Invalid(a())];
    check_encoding(refusals, &[0, 1, b'a', 1, 1, b'a', 2, 5, 1, b'a', 3, 1, b'a']);
}

#[test]
fn items_of_users_and_aliases_are_stable_and_later_versions_are_refused() {
    let count = |count| serde_json::from_value(serde_json::json!({ "end_ms": 20, "count": count })).unwrap();
    let code = Code { digest: Secret([11; 32]), email: "e".into(), wrong_guesses: 12, expires_ms: 13 };
    let user = User {
        username: "u".into(),
        sub: "s".into(),
        attributes: [("k".into(), "v".into())].into(),
        status: Status::ForceChangePassword,
        is_disabled: true,
        created_ms: 2,
        modified_ms: 3,
        password: Password { salt: [4; 16], sealed_verifier: Secret(vec![5]), expires_ms: Some(6) },
        groups: [7].into(),
        sign_outs: 8,
        failures: 9,
        last_failure_ms: 10,
        codes: [(Purpose::VerifyEmail, code)].into(),
        codes_sent: count(14),
        wrong_codes: count(15),
        sign_ins: count(16),
    };
    let bytes = [
        &[1, b'u', 1, b's', 1, 1, b'k', 1, b'v', 3, 1, 2, 3][..],
        &[4; 16],
        &[1, 5, 1, 6, 1, 7, 8, 9, 10, 1, 2],
        &[11; 32],
        &[1, b'e', 12, 13, 20, 14, 20, 15, 20, 16],
    ];
    let item = |version| Item::from([("d".into(), Value::Binary([vec![version], bytes.concat()].concat().into()))]);
    assert_eq!(record_value(&user), item(1)["d"]);
    assert_eq!(record_of(&item(1)), Ok(Some(user)));
    assert!(record_of::<User>(&item(2)).is_err());
    assert_eq!(stator_format::encode(&Claim("u".into()), 0), [1, 1, b'u']);
    assert_eq!([user_key("u"), alias_key("a")], ["u/u", "a/ypeBEsobvcr6wjGzmiPcTaeG7_gUfE5yuYB3ha_uSLs"]);
    check_encoding([Status::Unconfirmed, Status::Confirmed, Status::ResetRequired], &[0, 1, 2]);
    check_encoding([Purpose::ConfirmSignUp, Purpose::ResetPassword], &[0, 1]);
}
