//! Tests that a prepared decision agrees with [`decide`].

use super::*;
use prop::{collection::vec, option, sample::select};

const ACTIONS: &[&str] = &[
    r#""Action": "*""#,
    r#""Action": "dynamodb:Get*""#,
    r#""Action": "dynamodb:PutItem""#,
    r#""NotAction": "dynamodb:PutItem""#,
];
const RESOURCES: &[&str] = &[
    r#""Resource": "*""#,
    r#""Resource": "arn:aws:dynamodb:*:*:table/music""#,
    r#""Resource": ["arn:aws:s3:::b/a/*", "arn:aws:dynamodb:*:*:table/${aws:ResourceTag/name}"]"#,
    r#""NotResource": "arn:aws:dynamodb:*:*:table/${aws:ResourceTag/name, 'music'}""#,
    r#""NotResource": "arn:aws:s3:::b/a/x""#,
];
const CONDITIONS: &[&str] = &[
    "",
    r#", "Condition": {"ForAllValues:StringLike": {"dynamodb:LeadingKeys": "${aws:username}*"}}"#,
    r#", "Condition": {"StringEquals": {"aws:ResourceTag/name": "music"}}"#,
    r#", "Condition": {"Bool": {"aws:SecureTransport": "true"}}"#,
    r#", "Condition": {"DateLessThan": {"aws:CurrentTime": "2026-10-09T12:00:00Z"}}"#,
];
const PRINCIPALS: &[&str] = &[
    r#""Principal": "*","#,
    r#""Principal": {"AWS": "000000000000"},"#,
    r#""Principal": {"AWS": "arn:aws:iam::000000000000:role/service/reader"},"#,
    r#""NotPrincipal": {"AWS": ["000000000000", "arn:aws:iam::000000000000:user/ada"]},"#,
];

fn statements(principals: &'static [&'static str]) -> impl Strategy<Value = String> {
    let parts = (prop::bool::weighted(0.8), select(principals), select(ACTIONS), select(RESOURCES), select(CONDITIONS));
    let statement = parts.prop_map(|(is_allow, principal, action, resource, condition)| {
        let effect = if is_allow { "Allow" } else { "Deny" };
        format!(r#"{{"Effect": "{effect}", {principal} {action}, {resource} {condition}}}"#)
    });
    vec(statement, 1..5).prop_map(|statements| statements.join(","))
}

fn own_policy() -> impl Strategy<Value = NamedPolicy> {
    statements(&[""]).prop_map(|statements| named(&statements))
}

/// Generates the condition keys of a request, whether it is secure, and its time.
fn circumstances() -> impl Strategy<Value = (Keys, bool, u64)> {
    let (tag, keys) = (option::of(select(vec!["music", "other"])), vec(select(vec!["ada1", "bob", EVERY_VALUE]), 0..3));
    let keys = (tag, keys)
        .prop_map(|(tag, keys)| Keys::default().with("aws:ResourceTag/name", tag).with("dynamodb:LeadingKeys", keys));
    (keys, any::<bool>(), select(vec![NOW_MS, NOW_MS + 86_400_000]))
}

proptest! {
    #[test]
    fn decision_prepared_for_one_request_agrees_with_decide_for_later_ones(
        (identity, boundary, session) in
            (vec(own_policy(), 0..3), option::of(own_policy()), option::of(vec(own_policy(), 0..3))),
        caller in
            select(vec![Caller::root(ACCOUNT), Caller::user(ACCOUNT, "ada"), Caller::session(ACCOUNT, ROLE, "s")]),
        action in select(vec!["dynamodb:GetItem", "dynamodb:PutItem"]),
        resource in select(vec![TABLE, INDEX, "arn:aws:s3:::b/a/*", "arn:aws:s3:::b//a/x"]),
        requests in vec((circumstances(), option::of(statements(PRINCIPALS))), 2..6),
    ) {
        let (permissions, mut prepared) = (Permissions { identity, boundary, session }, None);
        for ((keys, is_secure, now_ms), attached) in requests {
            let request = Request { context: &keys, is_secure, now_ms, ..request(&caller, action, resource) };
            let attached = attached.map(|statements| policy_of(Kind::Resource, &statements));
            let prepared = prepared.get_or_insert_with(|| PreparedDecision::new(&request, &permissions));
            let expected = decide(&request, &permissions, attached.as_ref());
            prop_assert_eq!(prepared.allows(&request, attached.as_ref()), expected.is_ok());
        }
    }
}

#[test]
fn prepared_decision_counts_the_selection_against_the_budget() {
    // Matching this pattern against `text` takes about 600,000 steps, so the budget suffices only once.
    let (pattern, text) = (format!("*{}b", "a".repeat(600)), "a".repeat(1_600));
    let permissions = permissions(&format!(
        r#"{{"Effect": "Deny", "Action": "*", "Resource": "arn:aws:s3:::{pattern}"}},
           {{"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {{"StringLike": {{"a:b": "{pattern}"}}}}}},
           {{"Effect": "Allow", "Action": "*", "Resource": "*"}}"#
    ));
    let (ada, resource) = (Caller::user(ACCOUNT, "ada"), format!("arn:aws:s3:::{text}"));
    let cheap = request(&ada, "s3:GetObject", &resource);
    let prepared = PreparedDecision::new(&cheap, &permissions);
    assert!(prepared.allows(&cheap, None));
    let keys = Keys::default().with("a:b", [text]);
    let costly = Request { context: &keys, ..cheap };
    assert!(decide(&costly, &permissions, None).is_err() && !prepared.allows(&costly, None));
}
