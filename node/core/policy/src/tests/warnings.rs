//! Tests the warnings about valid policies.

use super::*;

fn assert_warnings(kind: Kind, statement: &str, expected: &[&str]) {
    let warnings = policy_of(kind, statement).warnings();
    assert_eq!(warnings.len(), expected.len(), "{statement}: {warnings:?}");
    for (warning, expected) in warnings.iter().zip(expected) {
        assert!(warning.text.contains(expected), "{statement}: {}", warning.text);
    }
}

#[test]
fn conditions_that_allow_more_than_they_appear_to_get_a_warning() {
    let keys = r#""ForAllValues:StringEquals": {"dynamodb:LeadingKeys": "${aws:username}"}"#;
    let attributes =
        r#""ForAllValues:StringEquals": {"dynamodb:Attributes": "id"}, "Null": {"dynamodb:Attributes": false}"#;
    let scan = r#"such as a Scan of the whole table. Add the condition "Null": {"dynamodb:LeadingKeys": "false"}."#;
    let cases: [(&str, &str, String, &[&str]); 10] = [
        ("Allow", "*", keys.to_owned(), &[scan]),
        ("Allow", "GetItem", keys.to_owned(), &["if that action were added"]),
        ("Allow", "*", format!(r#"{keys}, "Null": {{"dynamodb:leadingkeys": "false"}}"#), &[]),
        ("Allow", "*", format!(r#"{keys}, "Null": {{"dynamodb:LeadingKeys": "true"}}"#), &[scan]),
        ("Deny", "*", keys.to_owned(), &[]),
        ("Allow", "*", attributes.to_owned(), &["dynamodb:Select", "dynamodb:ReturnValues"]),
        ("Allow", "Query", format!(r#"{attributes}, "StringEquals": {{"dynamodb:Select": "COUNT"}}"#), &[]),
        ("Allow", "*", r#""StringEquals": {"dynamodb:LeadingKeys": "a"}"#.to_owned(), &["can have several values"]),
        ("Deny", "*", r#""StringEquals": {"aws:SourceVpc": "${aws:name}"}"#.to_owned(), &["aws:SourceVpc", "aws:name"]),
        ("Deny", "*", r#""StringEquals": {"aws:ResourceTag/a": "${aws:PrincipalTag/a}"}"#.to_owned(), &[]),
    ];
    for (effect, action, condition, expected) in cases {
        let members = format!(r#""Effect": "{effect}", "Action": "dynamodb:{action}", "Resource": "*""#);
        assert_warnings(Kind::Identity, &format!(r#"{{{members}, "Condition": {{{condition}}}}}"#), expected);
    }
}

#[test]
fn allow_with_an_open_set_of_actions_or_principals_gets_a_warning() {
    let web = r#""Principal": {"Federated": "example.com"}, "Action": "sts:AssumeRoleWithWebIdentity""#;
    let one_subject = format!(r#"{web}, "Condition": {{"StringEquals": {{"example.com:sub": "a"}}}}"#);
    let cases: [(Kind, &str, &[&str]); 5] = [
        (Kind::Identity, r#""NotAction": "dynamodb:Delete*", "Resource": "*""#, &["Allow with NotAction"]),
        (Kind::Identity, r#""NotAction": "dynamodb:Delete*", "Resource": "arn:aws:dynamodb:*""#, &[]),
        (
            Kind::Resource,
            r#""NotPrincipal": {"AWS": "111111111111"}, "Action": "*", "Resource": "*""#,
            &["NotPrincipal"],
        ),
        (Kind::Trust, web, &["every identity of the federated provider"]),
        (Kind::Trust, &one_subject, &[]),
    ];
    for (kind, members, expected) in cases {
        assert_warnings(kind, &format!(r#"{{"Effect": "Allow", {members}}}"#), expected);
    }
}
