//! Tests policy parsing and the evaluation of requests.

mod conditions;
mod decisions;
mod grammar;
mod prepared;
mod unnamed;
mod warnings;

use super::*;
use crate::pattern::{Budget, Pattern};
use proptest::prelude::*;

const ACCOUNT: &str = "000000000000";
const TABLE: &str = "arn:aws:dynamodb:eu-central-1:000000000000:table/music";
const INDEX: &str = "arn:aws:dynamodb:eu-central-1:000000000000:table/music/index/by_title";
const ROLE: &str = "arn:aws:iam::000000000000:role/service/reader";
/// 2026-10-09T00:00:00Z
const NOW_MS: u64 = 1_791_504_000_000;

fn request<'a>(caller: &'a Caller, action: &'a str, resource: &'a str) -> Request<'a> {
    let source = Some("203.0.113.9".parse().expect("the IP address should be valid"));
    let (service, name) = action.split_once(':').expect("the action should have a service");
    let action = Action { service, name };
    Request { caller, action, resource, now_ms: NOW_MS, is_secure: false, source, region: "eu-central-1", context: &() }
}

fn denying(members: &str) -> String {
    format!(r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Deny", {members}}}}}"#)
}

fn parsed(text: &str) -> Policy {
    Policy::parse(text, Kind::Resource).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns the text of a policy with these comma-separated statements.
fn document(statements: &str) -> String {
    format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#)
}

fn policy_of(kind: Kind, statements: &str) -> Policy {
    Policy::parse(&document(statements), kind).unwrap_or_else(|error| panic!("{error}: {statements}"))
}

fn named(statements: &str) -> NamedPolicy {
    NamedPolicy { name: "test".into(), policy: policy_of(Kind::Identity, statements).into() }
}

fn permissions(statements: &str) -> Permissions {
    Permissions { identity: vec![named(statements)], ..Permissions::default() }
}

/// Returns whether a Deny statement with these members denies an IAM user's GetItem on the test table.
fn denies(members: &str) -> bool {
    parsed(&denying(members)).denies(&request(&Caller::user(ACCOUNT, "ada"), "dynamodb:GetItem", TABLE), false)
}

#[test]
fn principal_element_matches_wildcard_account_user_and_role() {
    let callers = [Caller::root(ACCOUNT), Caller::user(ACCOUNT, "ada"), Caller::session(ACCOUNT, ROLE, "orders")];
    assert_eq!(callers.each_ref().map(Caller::is_root), [true, false, false]);
    assert_eq!(callers[2].arn(), "arn:aws:sts::000000000000:assumed-role/reader/orders");
    assert_eq!([callers[0].principal_id(), callers[2].principal_id()], ["000000000000", "reader:orders"]);
    for (principal, denied) in [
        (r#""Principal": "*""#, [true, true, true]),
        (r#""Principal": {"AWS": "*"}"#, [true, true, true]),
        (r#""Principal": {"AWS": "000000000000"}"#, [true, true, true]),
        (r#""Principal": {"AWS": "arn:aws:iam::000000000000:root"}"#, [true, true, true]),
        (r#""Principal": {"AWS": "111111111111"}"#, [false, false, false]),
        (r#""Principal": {"AWS": ["arn:aws:iam::000000000000:user/ada"]}"#, [false, true, false]),
        (r#""Principal": {"AWS": "arn:aws:iam::000000000000:role/service/reader"}"#, [false, false, true]),
        (r#""Principal": {"AWS": "arn:aws:sts::000000000000:assumed-role/reader/orders"}"#, [false, false, true]),
        (r#""Principal": {"Service": "lambda.amazonaws.com"}"#, [false, false, false]),
        (r#""NotPrincipal": {"AWS": ["000000000000", "arn:aws:iam::000000000000:user/ada"]}"#, [false, false, true]),
        // As IAM's documentation warns, `NotPrincipal` does not exempt a user unless the account is listed too.
        (r#""NotPrincipal": {"AWS": "arn:aws:iam::000000000000:user/ada"}"#, [true, true, true]),
    ] {
        let policy = parsed(&denying(&format!(r#"{principal}, "Action": "*", "Resource": "*""#)));
        let answers =
            callers.each_ref().map(|caller| policy.denies(&request(caller, "dynamodb:GetItem", TABLE), false));
        assert_eq!(answers, denied, "{principal}");
    }
}

#[test]
fn actions_and_resources_are_matched_as_wildcard_patterns() {
    let ada = Caller::user(ACCOUNT, "ada");
    for (members, on_table, on_index) in [
        (r#""Action": "dynamodb:Query", "Resource": "*""#, true, true),
        (r#""Action": ["dynamodb:PutItem", "DynamoDB:q?er*"], "Resource": "*""#, true, true),
        (r#""Action": "dynamodb:Get*", "Resource": "*""#, false, false),
        (r#""NotAction": "dynamodb:Get*", "Resource": "*""#, true, true),
        (r#""NotAction": "dynamodb:*", "Resource": "*""#, false, false),
        (r#""Action": "*", "Resource": "arn:aws:dynamodb:*:*:table/music""#, true, false),
        (r#""Action": "*", "Resource": "arn:aws:dynamodb:eu-central-1:000000000000:table/music/index/*""#, false, true),
        (r#""Action": "*", "Resource": "arn:aws:dynamodb:*:table/music""#, true, false),
        (r#""Action": "*", "NotResource": "arn:aws:dynamodb:*:*:table/music""#, false, true),
        (r#""Action": "*", "Resource": "arn:aws:dynamodb:*:*:table/Music""#, false, false),
    ] {
        let policy = parsed(&denying(&format!(r#""Principal": "*", {members}"#)));
        assert_eq!(policy.denies(&request(&ada, "dynamodb:Query", TABLE), false), on_table, "{members}");
        assert_eq!(policy.denies(&request(&ada, "dynamodb:Query", INDEX), false), on_index, "{members}");
    }
}

/// Regression test: the first four `Resource` patterns used to match no ARN. The expected results agree with IAM's
/// policy simulator.
#[test]
fn resource_wildcards_match_across_colons() {
    const STREAM: &str = "arn:aws:dynamodb:eu-central-1:000000000000:table/music/stream/2026-10-09T00:00:00.000";
    let ada = Caller::user(ACCOUNT, "ada");
    for (resource, on_table, on_index, on_stream) in [
        ("arn:aws:dynamodb:eu-central-1:*", true, true, true),
        ("arn:aws:dynamodb:*", true, true, true),
        ("arn:aws:*", true, true, true),
        ("arn:*", true, true, true),
        ("arn:aws:dynamodb:eu-*", true, true, true),
        ("arn:aws:dynamodb:eu-central-1:000000000000:*", true, true, true),
        ("arn:*:music", false, false, false),
        ("arn:*/music", true, false, false),
        ("arn:aws:dynamodb:*:*:*", true, true, true),
        ("arn:aws:dynamodb:*/stream/*", false, false, true),
        ("arn:aws:dynamodb:*:table/music/*", false, true, true),
        ("arn:aws:dynamodb:eu-central-?:000000000000:table/mus?c", true, false, false),
        ("arn:aws:dynamodb:eu-central-1?000000000000:table/music", true, false, false),
        ("arn:aws:dynamodb:eu-central-?:000000000000:table/music?", false, false, false),
        ("arn:aws:dynamodb:*:*:table/music/stream/2026-*.000", false, false, true),
        ("arn:aws:dynamodb:us-east-1:*", false, false, false),
        ("arn:aws:s3:*", false, false, false),
        ("arn:aws-cn:*", false, false, false),
    ] {
        for (member, is_opposite) in [("Resource", false), ("NotResource", true)] {
            let policy = parsed(&denying(&format!(r#""Principal": "*", "Action": "*", "{member}": "{resource}""#)));
            let answers = [TABLE, INDEX, STREAM].map(|of| policy.denies(&request(&ada, "dynamodb:GetItem", of), false));
            assert_eq!(answers, [on_table, on_index, on_stream].map(|is| is != is_opposite), "{member}: {resource}");
        }
    }
}

#[test]
fn arn_condition_wildcards_do_not_match_across_colons() {
    for (operator, pattern, holds) in [
        ("ArnLike", "arn:aws:iam::*:user/ada", true),
        ("ArnLike", "arn:aws:iam::*:user/a?a", true),
        ("ArnEquals", "arn:*:iam:*:*:*", true),
        ("ArnEquals", "*", true),
        ("ArnLike", "arn:aws:iam:*:*user/ada:", false),
        ("ArnLike", "arn:aws:*:000000000000:user/ada:*", false),
        ("ArnNotLike", "arn:aws:iam::*:role/*", true),
        ("StringLike", "arn:aws:*", true),
        ("StringLike", "arn:*:user/ad?", true),
        ("StringEquals", "arn:aws:*", false),
    ] {
        let condition = format!(r#"{{"{operator}": {{"aws:PrincipalArn": "{pattern}"}}}}"#);
        let members = format!(r#""Principal": "*", "Action": "*", "Resource": "*", "Condition": {condition}"#);
        assert_eq!(denies(&members), holds, "{condition}");
    }
}

#[test]
fn deny_applies_only_if_all_its_conditions_hold() {
    for (condition, holds) in [
        (r#"{"Bool": {"aws:SecureTransport": "false"}}"#, true),
        (r#"{"Bool": {"AWS:securetransport": true}}"#, false),
        (r#"{"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "203.0.113.0/24"]}}"#, true),
        (r#"{"NotIpAddress": {"aws:SourceIp": ["10.0.0.0/8", "203.0.113.0/24"]}}"#, false),
        (r#"{"NotIpAddress": {"aws:SourceIp": "203.0.113.8"}}"#, true),
        (r#"{"IpAddress": {"aws:SourceIp": "2001:db8::/32"}}"#, false),
        (r#"{"StringEquals": {"aws:username": ["bob", "ada"]}}"#, true),
        (r#"{"StringEquals": {"aws:username": "Ada"}}"#, false),
        (r#"{"StringEqualsIgnoreCase": {"aws:username": "Ada"}}"#, true),
        (r#"{"StringNotEquals": {"aws:username": ["bob", "ada"]}}"#, false),
        (r#"{"StringNotLike": {"aws:username": "b*"}}"#, true),
        (r#"{"StringEquals": {"aws:PrincipalType": "User", "aws:PrincipalAccount": "000000000000"}}"#, true),
        (r#"{"StringEquals": {"aws:PrincipalType": "User", "aws:PrincipalAccount": "111111111111"}}"#, false),
        (r#"{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/*"}}"#, true),
        (r#"{"ArnNotEquals": {"aws:PrincipalArn": "arn:aws:iam::000000000000:user/ada"}}"#, false),
        (r#"{"DateLessThan": {"aws:CurrentTime": "2026-10-09T00:00:01Z"}}"#, true),
        (r#"{"DateLessThan": {"aws:CurrentTime": "2026-10-09T01:00:00+02:00"}}"#, false),
        (r#"{"DateGreaterThanEquals": {"aws:CurrentTime": "2026-10-09"}}"#, true),
        (r#"{"DateGreaterThan": {"aws:EpochTime": 1791504000}}"#, false),
        (r#"{"NumericEquals": {"aws:EpochTime": "1791504000"}}"#, true),
        (r#"{"NumericLessThanEquals": {"aws:EpochTime": 1791503999}}"#, false),
        (r#"{"Null": {"aws:username": "false"}}"#, true),
        (r#"{"Null": {"aws:username": true}}"#, false),
        (r#"{"StringEquals": {"aws:username": "ada"}, "Bool": {"aws:SecureTransport": "true"}}"#, false),
    ] {
        let members = format!(r#""Principal": "*", "Action": "*", "Resource": "*", "Condition": {condition}"#);
        assert_eq!(denies(&members), holds, "{condition}");
    }
}

#[test]
fn absent_condition_key_satisfies_only_negated_operators_ifexists_and_null_checks() {
    let root = Caller::root(ACCOUNT);
    for (condition, holds) in [
        (r#"{"StringEquals": {"aws:username": "ada"}}"#, false),
        (r#"{"StringEqualsIfExists": {"aws:username": "ada"}}"#, true),
        (r#"{"StringNotEquals": {"aws:username": "ada"}}"#, true),
        (r#"{"Null": {"aws:username": "true"}}"#, true),
    ] {
        let members = format!(r#""Principal": "*", "Action": "*", "Resource": "*", "Condition": {condition}"#);
        let policy = parsed(&denying(&members));
        assert_eq!(policy.denies(&request(&root, "dynamodb:GetItem", TABLE), false), holds, "{condition}");
    }
}

#[test]
fn allow_statement_neither_denies_nor_overrides_a_deny() {
    let allow = r#"{"Sid": "a", "Effect": "Allow", "Principal": "*", "Action": "dynamodb:*",
        "Resource": ["*", "arn:aws:dynamodb:*:*:table/${aws:username}"],
        "Condition": {"StringLike": {"aws:SourceVpc": "*"}}}"#;
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": "*"}"#;
    let ada = Caller::user(ACCOUNT, "ada");
    for (statements, denied) in [(allow.to_owned(), false), (format!("[{allow}, {deny}]"), true)] {
        let policy = parsed(&format!(r#"{{"Id": "x", "Statement": {statements}}}"#));
        assert_eq!(policy.denies(&request(&ada, "dynamodb:GetItem", TABLE), false), denied);
    }
}

#[test]
fn invalid_policy_is_rejected_with_a_specific_message() {
    let whole = r#""Principal": "*", "Action": "*", "Resource": "*""#;
    let with = |condition: &str| denying(&format!(r#"{whole}, "Condition": {condition}"#));
    for (text, error) in [
        (String::new(), "The policy is not valid JSON"),
        ("[]".to_owned(), "The policy must be an object"),
        ("{}".to_owned(), "The policy must have Statement"),
        (r#"{"Version": "2020-01-01", "Statement": []}"#.to_owned(), "Version must be 2012-10-17"),
        (r#"{"Statement": [], "Statement": []}"#.to_owned(), "has a duplicate member"),
        (denying(&format!(r#"{whole}, "Conditions": {{}}"#)), "A statement cannot have Conditions"),
        (denying(r#""Action": "*", "Resource": "*""#), "must have either Principal or NotPrincipal"),
        (denying(&format!(r#"{whole}, "NotAction": "*""#)), "must have either Action or NotAction"),
        (denying(r#""Principal": "*", "Action": [], "Resource": "*""#), "Action must not be empty"),
        (denying(r#""Principal": "*", "Action": "GetItem", "Resource": "*""#), "invalid action: GetItem"),
        (denying(r#""Principal": "*", "Action": "*", "Resource": "music""#), "invalid resource: music"),
        (
            with(r#"{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*"}}"#),
            "Invalid value for ArnLike of aws:PrincipalArn",
        ),
        (denying(r#""Principal": "ada", "Action": "*", "Resource": "*""#), "Invalid principal in policy: ada"),
        (
            denying(r#""Principal": {"AWS": "arn:aws:iam::000000000000:user/*"}, "Action": "*", "Resource": "*""#),
            "Invalid principal in policy",
        ),
        (format!(r#"{{"Statement": {{"Effect": "deny", {whole}}}}}"#), "Effect must be Allow or Deny"),
        (with(r#"{"Bool": "x"}"#), "must map each operator to condition keys"),
        (with(r#"{"Bool": {"aws:SecureTransport": "maybe"}}"#), "Invalid value for Bool of aws:SecureTransport: maybe"),
        (with(r#"{"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}"#), "Invalid value"),
        (with(r#"{"DateEquals": {"aws:username": "x"}}"#), "Invalid value for DateEquals of aws:username: x"),
        (with(r#"{"BinaryEquals": {"a:b": "!"}}"#), "Invalid value for BinaryEquals"),
        (with(r#"{"StringIs": {"aws:username": "x"}}"#), "Invalid condition operator: StringIs"),
        (with(r#"{"NullIfExists": {"aws:username": true}}"#), "Invalid condition operator: NullIfExists"),
        (with(r#"{"ForEach:StringEquals": {"a:b": "x"}}"#), "Invalid condition operator: ForEach:StringEquals"),
        (with(r#"{"StringEquals": {"aws:username": "${aws:userid"}}"#), "Invalid value for StringEquals"),
        (
            denying(r#""Principal": "*", "Action": "*", "Resource": "arn:aws:dynamodb:*:*:table/${a:b, x}""#),
            "Invalid policy variable in arn:aws:dynamodb:*:*:table/${a:b, x}",
        ),
    ] {
        let message = Policy::parse(&text, Kind::Resource).expect_err(&text).to_string();
        assert!(message.contains(error), "{message}: {text}");
    }
}

#[test]
fn policy_over_20_kb_including_white_space_is_rejected() {
    let text = denying(r#""Principal": "*", "Action": "*", "Resource": "*""#);
    let padded = |bytes: usize| text.clone() + &" ".repeat(bytes - text.len());
    assert!(Policy::parse(&padded(20_480), Kind::Resource).is_ok());
    assert_eq!(Policy::parse(&padded(20_481), Kind::Resource), Err(PolicyError::TooLong(20_481)));
}

/// Generates random JSON from the vocabulary of policies. Most results are not valid policies.
fn policy_like_json() -> impl Strategy<Value = String> {
    let word = prop::sample::select(vec![
        "Version",
        "2012-10-17",
        "Statement",
        "Effect",
        "Deny",
        "Allow",
        "Principal",
        "NotPrincipal",
        "AWS",
        "*",
        "Action",
        "dynamodb:Get*",
        "Resource",
        "arn:aws:dynamodb:::table/*",
        "Condition",
        "Null",
        "Bool",
        "DateLessThan",
        "IpAddress",
        "aws:SourceIp",
        "aws:CurrentTime",
        "true",
        "1e999",
        "::/0",
        "0.0.0.0/0",
        "\\\"",
        "ä",
    ]);
    let leaf = prop_oneof![
        word.clone().prop_map(|word| format!("\"{word}\"")),
        Just("-1e9".to_owned()),
        Just("null".to_owned())
    ];
    leaf.prop_recursive(5, 48, 5, move |inner| {
        let member = (word.clone(), inner.clone()).prop_map(|(name, value)| format!("\"{name}\": {value}"));
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(|all| format!("[{}]", all.join(","))),
            prop::collection::vec(member, 0..6).prop_map(|all| format!("{{{}}}", all.join(","))),
        ]
    })
}

proptest! {
    #[test]
    fn parsing_and_evaluating_arbitrary_text_never_panics(text in prop_oneof![any::<String>(), policy_like_json()]) {
        let statement = format!(r#""Principal": "*", "Action": "*", "Resource": "*", "Condition": {text}"#);
        for text in [text.clone(), denying(&statement)] {
            for kind in [Kind::Identity, Kind::Resource, Kind::Trust] {
                if let Ok(policy) = Policy::parse(&text, kind) {
                    let root = Caller::root(ACCOUNT);
                    explain(&request(&root, "dynamodb:GetItem", TABLE), &Permissions::default(), Some(&policy));
                }
            }
        }
    }

    #[test]
    fn arbitrary_condition_values_never_cause_a_panic(
        (operator, key) in prop::sample::select(vec![
            ("DateLessThan", "aws:CurrentTime"), ("NumericEquals", "aws:EpochTime"), ("IpAddress", "aws:SourceIp"),
            ("Bool", "aws:SecureTransport"), ("Null", "aws:username"), ("ArnLike", "aws:PrincipalArn"),
        ]),
        value in prop_oneof![
            "[0-9eE+.:/TZWn-]{0,24}",
            "[0-9]{4}-[0-9]{2}-[0-9]{2}(T[0-9:.]{2,9}Z?)?",
            "-?[0-9]e[0-9]{1,3}",
        ],
    ) {
        let condition = format!(r#""Condition": {{"{operator}": {{"{key}": "{value}"}}}}"#);
        let text = denying(&format!(r#""Principal": "*", "Action": "*", "Resource": "*", {condition}"#));
        if let Ok(policy) = Policy::parse(&text, Kind::Resource) {
            policy.denies(&request(&Caller::root(ACCOUNT), "dynamodb:GetItem", TABLE), false);
        }
    }

    /// Compares the wildcard matcher with a naive recursive implementation.
    #[test]
    fn wildcard_matcher_agrees_with_naive_implementation(pattern in "[aäö€?*]{0,8}", text in "[aäö€*]{0,8}") {
        fn naive_matches(pattern: &[char], text: &[char]) -> bool {
            match (pattern, text) {
                ([], text) => text.is_empty(),
                (['*', rest @ ..], text) => (0..=text.len()).any(|taken| naive_matches(rest, &text[taken..])),
                (['?', rest @ ..], [_, text @ ..]) => naive_matches(rest, text),
                ([expected, rest @ ..], [first, text @ ..]) => expected == first && naive_matches(rest, text),
                _ => false,
            }
        }
        let expected = naive_matches(&pattern.chars().collect::<Vec<_>>(), &text.chars().collect::<Vec<_>>());
        prop_assert_eq!(Pattern::new(&pattern).matches(&text, &Budget::default()), expected);
        prop_assert_eq!(Pattern::new(&pattern).matches_ignoring_case(&text, &Budget::default()), expected);
    }
}
