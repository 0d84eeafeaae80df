//! Tests how the policies of a request combine. The expected decisions follow "Policy evaluation logic" in the IAM User
//! Guide.

use super::*;
use crate::{
    Denial::{Explicit, Implicit},
    Layer::{Boundary, Identity, Resource, Session, Trust},
};

const ADA: &str = "arn:aws:iam::000000000000:user/team/ada";
const SESSION: &str = "arn:aws:sts::000000000000:assumed-role/reader/orders";
const PROVIDER: &str = "arn:aws:iam::000000000000:oidc-provider/example.com";
const LAMBDA: &str = "lambda.amazonaws.com";

const ALLOW: &str = r#"{"Effect": "Allow", "Action": "*", "Resource": "*"}"#;
const DENY: &str = r#"{"Effect": "Deny", "Action": "*", "Resource": "*"}"#;
const BOTH: &str =
    r#"{"Effect": "Allow", "Action": "*", "Resource": "*"}, {"Effect": "Deny", "Action": "*", "Resource": "*"}"#;
/// Allows an action that no test requests.
const OTHER: &str = r#"{"Effect": "Allow", "Action": "logs:*", "Resource": "*"}"#;
/// Stands for a missing policy.
const NONE: &str = "";

fn caller(name: &str) -> Caller {
    match name {
        "root" => Caller::root(ACCOUNT),
        "user" => Caller::user(ACCOUNT, "ada").with_path("/team/"),
        "session" => Caller::session(ACCOUNT, ROLE, "orders"),
        "web" => Caller::federated(ACCOUNT, PROVIDER),
        _ => Caller::service(ACCOUNT, name),
    }
}

/// Returns the permissions with these statements as identity-based policy, boundary and session policy.
fn layered(statements: [&str; 3]) -> Permissions {
    let [identity, boundary, session] = statements.map(|text| (!text.is_empty()).then(|| named(text)));
    Permissions { identity: identity.into_iter().collect(), boundary, session: session.map(|policy| vec![policy]) }
}

#[test]
fn layers_and_resource_policy_combine_as_in_iam() {
    let (allow, deny) = (|principal| Some(("Allow", principal)), |principal| Some(("Deny", principal)));
    for (name, layers, resource, expected) in [
        ("user", [NONE, NONE, NONE], None, Err(Implicit(Identity))),
        ("user", [OTHER, NONE, NONE], None, Err(Implicit(Identity))),
        ("user", [ALLOW, NONE, NONE], None, Ok(())),
        ("user", [BOTH, NONE, NONE], None, Err(Explicit(Identity))),
        ("user", [ALLOW, ALLOW, NONE], None, Ok(())),
        ("user", [ALLOW, OTHER, NONE], None, Err(Implicit(Boundary))),
        ("user", [ALLOW, BOTH, NONE], None, Err(Explicit(Boundary))),
        ("user", [NONE, ALLOW, NONE], None, Err(Implicit(Identity))),
        ("session", [ALLOW, ALLOW, ALLOW], None, Ok(())),
        ("session", [ALLOW, ALLOW, OTHER], None, Err(Implicit(Session))),
        ("session", [ALLOW, NONE, BOTH], None, Err(Explicit(Session))),
        ("session", [NONE, NONE, ALLOW], None, Err(Implicit(Identity))),
        ("session", [NONE, NONE, DENY], None, Err(Explicit(Session))),
        ("root", [NONE, NONE, NONE], None, Ok(())),
        ("root", [NONE, NONE, NONE], allow(ADA), Ok(())),
        ("root", [NONE, NONE, NONE], deny("*"), Err(Explicit(Resource))),
        ("user", [ALLOW, NONE, NONE], deny(ACCOUNT), Err(Explicit(Resource))),
        ("user", [ALLOW, NONE, NONE], deny(ROLE), Ok(())),
        ("user", [NONE, NONE, NONE], allow(ADA), Ok(())),
        ("user", [NONE, OTHER, NONE], allow(ADA), Ok(())),
        ("user", [NONE, OTHER, NONE], allow("*"), Ok(())),
        ("user", [DENY, NONE, NONE], allow(ADA), Err(Explicit(Identity))),
        ("user", [NONE, DENY, NONE], allow("*"), Err(Explicit(Boundary))),
        ("user", [NONE, NONE, NONE], allow(ACCOUNT), Err(Implicit(Identity))),
        ("user", [ALLOW, NONE, NONE], allow(ACCOUNT), Ok(())),
        ("user", [NONE, NONE, NONE], allow("arn:aws:iam::111111111111:user/team/ada"), Err(Implicit(Identity))),
        ("user", [NONE, NONE, NONE], allow("arn:aws:iam::000000000000:user/ada"), Err(Implicit(Identity))),
        ("session", [NONE, OTHER, OTHER], allow(SESSION), Ok(())),
        ("session", [NONE, NONE, NONE], allow(ROLE), Ok(())),
        ("session", [NONE, OTHER, NONE], allow(ROLE), Err(Implicit(Boundary))),
        ("session", [NONE, ALLOW, OTHER], allow(ROLE), Err(Implicit(Session))),
        ("session", [ALLOW, NONE, NONE], deny(ROLE), Err(Explicit(Resource))),
        (LAMBDA, [NONE, NONE, NONE], allow(ACCOUNT), Err(Implicit(Resource))),
    ] {
        let policy = resource.map(|(effect, principal): (&str, &str)| {
            let members = format!(r#""Effect": "{effect}", "Principal": {{"AWS": "{principal}"}}"#);
            policy_of(Kind::Resource, &format!(r#"{{{members}, "Action": "*", "Resource": "*"}}"#))
        });
        let decision = decide(&request(&caller(name), "dynamodb:GetItem", TABLE), &layered(layers), policy.as_ref());
        assert_eq!(decision, expected, "{name}, {layers:?}, {resource:?}");
    }
}

#[test]
fn denial_of_a_service_names_the_resource_policy_if_the_resource_has_none() {
    let service = caller("events.amazonaws.com");
    let request = request(&service, "sqs:SendMessage", "arn:aws:sqs:eu-central-1:000000000000:jobs");
    assert_eq!(decide(&request, &Permissions::default(), None), Err(Implicit(Resource)));
}

#[test]
fn assuming_a_role_always_needs_an_allow_in_the_trust_policy() {
    for (name, identity, (effect, kind, principal), expected) in [
        ("user", NONE, ("Allow", "AWS", ADA), Ok(())),
        ("user", DENY, ("Allow", "AWS", ADA), Err(Explicit(Identity))),
        ("user", NONE, ("Allow", "AWS", ACCOUNT), Err(Implicit(Identity))),
        ("user", ALLOW, ("Allow", "AWS", ACCOUNT), Ok(())),
        ("user", ALLOW, ("Allow", "AWS", ROLE), Err(Implicit(Trust))),
        ("user", ALLOW, ("Deny", "AWS", ADA), Err(Explicit(Trust))),
        ("user", ALLOW, ("Allow", "Service", ADA), Err(Implicit(Trust))),
        ("root", NONE, ("Allow", "AWS", ADA), Err(Implicit(Trust))),
        ("session", NONE, ("Allow", "AWS", ROLE), Ok(())),
        (LAMBDA, NONE, ("Allow", "Service", LAMBDA), Ok(())),
        (LAMBDA, NONE, ("Allow", "Service", "dax.amazonaws.com"), Err(Implicit(Trust))),
        (LAMBDA, NONE, ("Allow", "AWS", ACCOUNT), Err(Implicit(Trust))),
        ("web", NONE, ("Allow", "Federated", PROVIDER), Ok(())),
        ("web", NONE, ("Allow", "AWS", "*"), Err(Implicit(Trust))),
        ("web", NONE, ("Deny", "AWS", "*"), Err(Explicit(Trust))),
    ] {
        let statement =
            format!(r#"{{"Effect": "{effect}", "Principal": {{"{kind}": "{principal}"}}, "Action": "sts:Assume*"}}"#);
        let (own, trust) = (layered([identity, NONE, NONE]), policy_of(Kind::Trust, &statement));
        let decision = decide(&request(&caller(name), "sts:AssumeRole", ROLE), &own, Some(&trust));
        assert_eq!(decision, expected, "{name}, {identity}, {statement}");
    }
}

#[test]
fn allowed_resource_covers_only_the_arns_that_it_matches() {
    for (resource, expected) in [
        (TABLE, [true, false]),
        ("arn:aws:dynamodb:*:*:table/music/index/*", [false, true]),
        ("arn:aws:dynamodb:*:*:table/Music", [false, false]),
        ("arn:aws:dynamodb:eu-central-1:*", [true, true]),
        ("arn:aws:dynamodb:*:000000000000", [true, true]),
        ("arn:aws:dynamodb", [true, true]),
        ("arn:aws:dynamo", [false, false]),
        ("arn:*", [true, true]),
    ] {
        let own =
            permissions(&format!(r#"{{"Effect": "Allow", "Action": "DYNAMODB:query", "Resource": "{resource}"}}"#));
        let is_allowed = |arn| decide(&request(&caller("user"), "dynamodb:Query", arn), &own, None).is_ok();
        assert_eq!([TABLE, INDEX].map(is_allowed), expected, "{resource}");
    }
}

#[test]
fn deny_with_not_principal_exempts_no_caller_that_has_a_boundary() {
    let members = format!(r#""NotPrincipal": {{"AWS": ["{ACCOUNT}", "{ADA}"]}}, "Action": "*", "Resource": "*""#);
    let (policy, user) = (parsed(&denying(&members)), caller("user"));
    let request = request(&user, "dynamodb:GetItem", TABLE);
    assert_eq!(decide(&request, &layered([ALLOW, NONE, NONE]), Some(&policy)), Ok(()));
    assert_eq!(decide(&request, &layered([ALLOW, ALLOW, NONE]), Some(&policy)), Err(Explicit(Resource)));
    assert_eq!([false, true].map(|has_boundary| policy.denies(&request, has_boundary)), [false, true]);
}

#[test]
fn empty_session_policy_list_and_deny_all_allow_nothing() {
    let (session, root) = (caller("session"), caller("root"));
    let own = Permissions { session: Some(Vec::new()), ..permissions(ALLOW) };
    assert_eq!(decide(&request(&session, "dynamodb:GetItem", TABLE), &own, None), Err(Implicit(Session)));
    assert!(Policy::deny_all().denies(&request(&root, "iam:ListUsers", "*"), false));
}

#[test]
fn denial_messages_are_those_of_aws() {
    let session = caller("session");
    let start = format!("User: {SESSION} is not authorized to perform: dynamodb:Query on resource: {TABLE}");
    for (denial, reason) in [
        (Implicit(Identity), "because no identity-based policy allows the dynamodb:Query action"),
        (Implicit(Boundary), "because no permissions boundary allows the dynamodb:Query action"),
        (Implicit(Session), "because no session policy allows the dynamodb:Query action"),
        (Implicit(Resource), "because no resource-based policy allows the dynamodb:Query action"),
        (Implicit(Trust), "because no role trust policy allows the dynamodb:Query action"),
        (Explicit(Identity), "with an explicit deny in an identity-based policy"),
        (Explicit(Boundary), "with an explicit deny in a permissions boundary"),
        (Explicit(Session), "with an explicit deny in a sessions policy"),
        (Explicit(Resource), "with an explicit deny in a resource-based policy"),
        (Explicit(Trust), "with an explicit deny in the role trust policy"),
    ] {
        assert_eq!(denial.message(&request(&session, "dynamodb:Query", TABLE)), format!("{start} {reason}"));
    }
}

#[test]
fn explanation_lists_matched_statements_and_missing_keys() {
    let statements = [
        OTHER,
        r#"{"Sid": "Own", "Effect": "Allow", "Action": "dynamodb:*", "Resource": "*",
"Condition": {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": "}\"{"}}}"#,
        DENY,
    ];
    let own = permissions(&format!("\n{}", statements.join(",\n")));
    let explanation = explain(&request(&caller("user"), "dynamodb:Scan", TABLE), &own, None);
    assert_eq!(explanation.decision, Err(Explicit(Identity)));
    let (start, end) = (Position { line: 3, column: 1 }, Position { line: 4, column: 77 });
    let statement = StatementId { index: 1, sid: Some("Own".into()), start, end };
    let [allow, deny] = &explanation.matched[..] else { panic!("two statements should match: {explanation:?}") };
    assert_eq!(*allow, Match { layer: Identity, policy: "test".into(), statement, is_allow: true });
    assert_eq!((deny.statement.index, deny.statement.start.line, deny.is_allow), (2, 5, false));
    assert_eq!(explanation.missing_keys, ["dynamodb:LeadingKeys"]);
}

#[test]
fn explanation_limits_missing_keys_and_counts_their_lookups() {
    let tests: Vec<String> = (0..500).map(|number| format!(r#""test:{number}": "a""#)).collect();
    let condition = format!(r#""Condition": {{"StringEquals": {{{}}}}}"#, tests.join(","));
    let own = permissions(&format!(r#"{{"Effect": "Allow", "Action": "*", "Resource": "*", {condition}}}"#));
    let explanation = explain(&request(&caller("user"), "dynamodb:Scan", TABLE), &own, None);
    assert_eq!(explanation.missing_keys.len(), 50);
    assert!(explanation.steps > 500, "{}", explanation.steps);
}

/// A generated statement. `layer` is 0 to 2 for the layers of [`layered`], and 3 for the resource-based policy.
#[derive(Clone, Debug)]
struct Generated {
    layer: usize,
    is_allow: bool,
    principal: &'static str,
    members: String,
}

fn generated() -> impl Strategy<Value = Generated> {
    let one_of = |texts: &[&'static str]| prop::sample::select(texts.to_vec());
    let actions = one_of(&[r#""Action": "*""#, r#""Action": "dynamodb:Get*""#, r#""NotAction": "dynamodb:Query""#]);
    let resources = one_of(&[r#""Resource": "*""#, r#""Resource": "arn:*/index/*""#, r#""NotResource": "arn:*c""#]);
    let conditions = one_of(&[
        "{}",
        r#"{"StringEquals": {"aws:username": "ada"}}"#,
        r#"{"StringNotLike": {"aws:userid": "${aws:username}*"}}"#,
    ]);
    let principals = one_of(&["*", ACCOUNT, ADA, ROLE, SESSION]);
    (0..4_usize, prop::bool::weighted(0.85), principals, actions, resources, conditions).prop_map(
        |(layer, is_allow, principal, actions, resources, condition)| {
            let members = format!(r#"{actions}, {resources}, "Condition": {condition}"#);
            Generated { layer, is_allow, principal, members }
        },
    )
}

/// Returns whether each of some requests is allowed. The flags select whether boundary and session policy exist.
fn allowed_requests(statements: &[Generated], has_boundary: bool, has_session: bool) -> Vec<bool> {
    let [identity, boundary, session, resource] = [0, 1, 2, 3].map(|layer| {
        let texts = statements.iter().filter(|statement| statement.layer == layer).map(|statement| {
            let effect = if statement.is_allow { "Allow" } else { "Deny" };
            let principal = format!(r#""Principal": {{"AWS": "{}"}},"#, statement.principal);
            let principal = if layer == 3 { principal.as_str() } else { "" };
            format!(r#"{{"Effect": "{effect}", {principal} {}}}"#, statement.members)
        });
        texts.chain((layer < 3).then(|| OTHER.to_owned())).collect::<Vec<_>>().join(",")
    });
    let boundary = if has_boundary { boundary.as_str() } else { NONE };
    let own = layered([identity.as_str(), boundary, if has_session { session.as_str() } else { NONE }]);
    let (policy, mut allowed) = (policy_of(Kind::Resource, &resource), Vec::new());
    for caller in ["root", "user", "session"].map(caller) {
        for (action, arn) in [("dynamodb:GetItem", TABLE), ("dynamodb:Query", TABLE), ("dynamodb:Query", INDEX)] {
            allowed.push(decide(&request(&caller, action, arn), &own, Some(&policy)).is_ok());
        }
    }
    allowed
}

fn is_subset(narrower: &[bool], wider: &[bool]) -> bool {
    narrower.iter().zip(wider).all(|(narrower, wider)| *wider || !*narrower)
}

proptest! {
    #[test]
    fn adding_a_deny_or_removing_an_allow_never_allows_more(
        statements in prop::collection::vec(generated(), 0..8),
        extra in generated(),
        (has_boundary, has_session) in any::<(bool, bool)>(),
    ) {
        let [with_deny, with_allow] = [false, true].map(|is_allow| {
            let all = [statements.clone(), vec![Generated { is_allow, ..extra.clone() }]].concat();
            allowed_requests(&all, has_boundary, has_session)
        });
        let without = allowed_requests(&statements, has_boundary, has_session);
        prop_assert!(is_subset(&with_deny, &without));
        prop_assert!(is_subset(&without, &with_allow));
    }

    #[test]
    fn boundary_or_session_policy_never_allows_more(statements in prop::collection::vec(generated(), 0..8)) {
        let without = allowed_requests(&statements, false, false);
        prop_assert!(is_subset(&allowed_requests(&statements, true, false), &without));
        prop_assert!(is_subset(&allowed_requests(&statements, false, true), &without));
    }
}
