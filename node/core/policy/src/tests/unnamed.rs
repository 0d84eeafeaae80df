//! Tests requests that stand for every value of a condition key, or for all objects under a prefix.

use crate::{Action, Caller, EVERY_VALUE, Keys, Kind, NamedPolicy, Permissions, Policy, Request, decide};
use std::sync::Arc;

/// Decides a request under one statement with `members`. A `Deny` is accompanied by an `Allow` of everything.
fn is_allowed(effect: &str, members: &str, resource: &str, keys: &Keys) -> bool {
    let allow_all = if effect == "Deny" { r#", {"Effect": "Allow", "Action": "*", "Resource": "*"}"# } else { "" };
    let statements = format!(r#"[{{"Effect": "{effect}", "Action": "*", {members}}}{allow_all}]"#);
    let text = format!(r#"{{"Version": "2012-10-17", "Statement": {statements}}}"#);
    let policy = Arc::new(Policy::parse(&text, Kind::Identity).expect("the policy should be valid"));
    let permissions = Permissions { identity: vec![NamedPolicy { name: "test".into(), policy }], ..Default::default() };
    let request = Request {
        caller: &Caller::user("000000000000", "ada"),
        action: Action { service: "s3", name: "GetObject" },
        resource,
        now_ms: 0,
        is_secure: true,
        source: None,
        region: "us-east-1",
        context: keys,
    };
    decide(&request, &permissions, None).is_ok()
}

#[test]
fn condition_on_every_value_fails_in_an_allow_and_holds_in_a_deny() {
    let keys = Keys::default().with("dynamodb:LeadingKeys", [EVERY_VALUE]);
    for operator in ["ForAllValues:StringEquals", "ForAllValues:StringNotEquals", "ForAnyValue:StringLike"] {
        let members = format!(r#""Resource": "*", "Condition": {{"{operator}": {{"dynamodb:LeadingKeys": "a"}}}}"#);
        for effect in ["Allow", "Deny"] {
            assert!(!is_allowed(effect, &members, "*", &keys), "{effect} {operator}");
        }
    }
}

#[test]
fn variable_with_every_value_allows_nothing_wherever_it_stands() {
    let keys = Keys::default().with("aws:ResourceTag/owner", [EVERY_VALUE]);
    let condition = |operator| {
        format!(r#""Resource": "*", "Condition": {{"{operator}": {{"aws:username": "${{aws:ResourceTag/owner}}"}}}}"#)
    };
    let resource = |element| format!(r#""{element}": "arn:aws:s3:::lake/${{aws:ResourceTag/owner}}""#);
    for members in
        [condition("StringEquals"), condition("StringNotLike"), resource("Resource"), resource("NotResource")]
    {
        for effect in ["Allow", "Deny"] {
            assert!(!is_allowed(effect, &members, "arn:aws:s3:::lake/ada", &keys), "{effect} {members}");
        }
    }
}

#[test]
fn deny_of_a_tag_key_covers_every_spelling_but_an_allow_only_its_own() {
    let members = r#""Resource": "*", "Condition": {"ForAnyValue:StringLike": {"aws:TagKeys": ["tenant", "team-*"]}}"#;
    for (key, is_denied) in [("Tenant", true), ("TEAM-a", true), ("other", false)] {
        let keys = Keys::default().with("aws:TagKeys", [key]);
        assert_eq!(
            [is_allowed("Deny", members, "*", &keys), is_allowed("Allow", members, "*", &keys)],
            [!is_denied, false]
        );
    }
}

#[test]
fn s3_prefix_is_allowed_only_if_every_object_under_it_is() {
    for (effect, element, pattern, expected) in [
        ("Allow", "Resource", "lake/*", true),
        ("Allow", "Resource", "lake/in/*", true),
        ("Allow", "Resource", "lake/in/a*", false),
        ("Allow", "Resource", "lake/in/?", false),
        ("Allow", "NotResource", "lake/in/private/*", false),
        ("Allow", "NotResource", "lake/out/*", true),
        ("Deny", "Resource", "lake/in/private", false),
        ("Deny", "Resource", "l?ke/*.key", false),
        ("Deny", "Resource", "lake/in", true),
        ("Deny", "Resource", "lake/out/*", true),
        ("Deny", "NotResource", "lake/in/*", true),
        ("Deny", "NotResource", "lake/in/?", false),
    ] {
        let members = format!(r#""{element}": "arn:aws:s3:::{pattern}""#);
        let allowed = is_allowed(effect, &members, "arn:aws:s3:::lake/in/*", &Keys::default());
        assert_eq!(allowed, expected, "{effect} {members}");
    }
}

#[test]
fn extra_slashes_in_an_s3_key_do_not_avoid_a_forbidden_resource() {
    for (effect, element) in [("Deny", "Resource"), ("Allow", "NotResource")] {
        let members = format!(r#""{element}": "arn:aws:s3:::lake/in/private/*""#);
        for (key, expected) in [("/in/private/a", false), ("in//private/a", false), ("in//*", false), ("in//a", true)] {
            let allowed = is_allowed(effect, &members, &format!("arn:aws:s3:::lake/{key}"), &Keys::default());
            assert_eq!(allowed, expected, "{effect} {key}");
        }
    }
}

#[test]
fn object_whose_key_ends_in_a_star_is_not_a_prefix() {
    let (keys, arn) = (Keys::default(), crate::s3_object_arn("lake", "in*"));
    assert!(is_allowed("Allow", r#""Resource": "arn:aws:s3:::lake/in${*}""#, &arn, &keys));
    assert!(!is_allowed("Deny", r#""Resource": "arn:aws:s3:::lake/in${*}""#, &arn, &keys));
    assert!(is_allowed("Deny", r#""Resource": "arn:aws:s3:::lake/inside""#, &arn, &keys));
}
