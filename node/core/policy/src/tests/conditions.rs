//! Tests condition operators, condition keys and policy variables.

use super::*;
use std::{borrow::Cow, cell::RefCell};

fn ada() -> Caller {
    let tags = [("Team", "music"), ("star", "*"), ("mark", "musi?")].map(|(key, value)| (key.into(), value.into()));
    Caller::user(ACCOUNT, "ada").with_id("AIDAADA").with_tags(tags.into())
}

fn statement(effect: &str, condition: &str) -> String {
    format!(r#"{{"Effect": "{effect}", "Action": "*", "Resource": "*", "Condition": {condition}}}"#)
}

fn is_allowed(caller: &Caller, statements: &str, context: &dyn Context) -> bool {
    let request = Request { context, ..request(caller, "dynamodb:GetItem", TABLE) };
    decide(&request, &permissions(statements), None).is_ok()
}

/// Returns whether an Allow with this test applies to a request whose key has the values `actual`.
fn holds(operator: &str, expected: &str, actual: &[&str]) -> bool {
    let condition = format!(r#"{{"{operator}": {{"Test:Key": {expected}}}}}"#);
    is_allowed(&ada(), &statement("Allow", &condition), &Keys::default().with("test:key", actual.iter().copied()))
}

#[test]
fn every_operator_works_alone_with_ifexists_and_with_set_operators() {
    let (day, earlier, later) = (r#""2026-10-09""#, "2026-10-08T23:59:59Z", "1791504001");
    // Each row has a request value that satisfies the operator, and one that does not.
    for (operator, expected, good, bad) in [
        ("StringEquals", r#"["a*", "b"]"#, "a*", "ab"),
        ("StringNotEquals", r#"["a", "b"]"#, "A", "b"),
        ("StringEqualsIgnoreCase", r#""Ärger""#, "äRGER", "arger"),
        ("StringNotEqualsIgnoreCase", r#""a""#, "b", "A"),
        ("StringLike", r#""gr??e-*""#, "größe-1", "größ-1"),
        ("StringNotLike", r#""?""#, "ab", "€"),
        ("ArnEquals", r#""arn:aws:iam::*:role/*""#, ROLE, TABLE),
        ("ArnLike", r#""arn:aws:*:*:*:table/music""#, TABLE, INDEX),
        ("ArnNotEquals", r#""arn:aws:iam::*:role/*""#, TABLE, ROLE),
        ("ArnNotLike", r#""arn:aws:*:*:*:table/music""#, "music", TABLE),
        ("NumericEquals", "9007199254740993", "9007199254740993.0", "9007199254740992"),
        ("NumericNotEquals", r#""1.5""#, "2", "1.50"),
        ("NumericLessThan", "10", "9", "10"),
        ("NumericLessThanEquals", "10", "10", "ten"),
        ("NumericGreaterThan", "-1", "0", "-1"),
        ("NumericGreaterThanEquals", "10", "1e1", "9"),
        ("DateEquals", day, "1791504000", later),
        ("DateNotEquals", day, later, "2026-10-09T02:00:00+02:00"),
        ("DateLessThan", day, earlier, "2026-10-09"),
        ("DateLessThanEquals", day, "2026-10-09", later),
        ("DateGreaterThan", day, later, "2026-10-09"),
        ("DateGreaterThanEquals", day, "2026-10-09", earlier),
        ("Bool", "true", "true", "false"),
        ("BinaryEquals", r#""AQ==""#, "AQ==", "Ag=="),
        ("IpAddress", r#""2001:db8::/32""#, "2001:db8::1", "10.0.0.1"),
        ("NotIpAddress", r#""10.0.0.0/8""#, "11.0.0.1", "10.0.0.1"),
    ] {
        let requests: [&[&str]; 4] = [&[], &[good], &[bad], &[good, bad]];
        for (spelling, results) in [
            (operator.to_owned(), [operator.contains("Not"), true, false, false]),
            (format!("{operator}IfExists"), [true, true, false, false]),
            (format!("ForAllValues:{operator}"), [true, true, false, false]),
            (format!("ForAnyValue:{operator}"), [false, true, false, true]),
            (format!("ForAnyValue:{operator}IfExists"), [true, true, false, true]),
        ] {
            assert_eq!(requests.map(|actual| holds(&spelling, expected, actual)), results, "{spelling}");
        }
    }
    assert_eq!([holds("Null", "true", &[]), holds("Null", "true", &["a"])], [true, false]);
    assert_eq!([holds("Null", "false", &[]), holds("Null", "false", &["a", "b"])], [false, true]);
}

#[test]
fn deny_without_set_operator_applies_if_any_request_value_matches() {
    let deny = statement("Deny", r#"{"StringEquals": {"dynamodb:LeadingKeys": "bob"}}"#);
    let statements = format!("{}, {deny}", statement("Allow", "{}"));
    assert!(is_allowed(&ada(), &statements, &Keys::default().with("dynamodb:LeadingKeys", ["ada", "eve"])));
    assert!(!is_allowed(&ada(), &statements, &Keys::default().with("dynamodb:LeadingKeys", ["ada", "bob"])));
}

#[test]
fn key_with_every_value_fails_an_allow_and_satisfies_a_deny() {
    assert!(!holds("ForAllValues:StringNotEquals", r#""bob""#, &[EVERY_VALUE]));
    let deny = statement("Deny", r#"{"ForAnyValue:StringEquals": {"test:key": "bob"}}"#);
    let statements = format!("{}, {deny}", statement("Allow", "{}"));
    assert!(!is_allowed(&ada(), &statements, &Keys::default().with("test:key", [EVERY_VALUE])));
}

#[test]
fn global_keys_describe_the_caller_and_the_request() {
    let provider = "arn:aws:iam::000000000000:oidc-provider/example.com/id/A";
    let (root, user, service) = (Caller::root(ACCOUNT), ada(), Caller::service(ACCOUNT, "lambda.amazonaws.com"));
    let session = Caller::session(ACCOUNT, ROLE, "orders").with_id("AROAREADER");
    let web = Caller::federated(ACCOUNT, provider).with_key("Example.com/id/A:sub", vec!["pod".to_owned()]);
    for (caller, key, expected) in [
        (&root, "aws:userid", Some(ACCOUNT)),
        (&root, "aws:username", None),
        (&root, "aws:PrincipalType", Some("Account")),
        (&user, "aws:userid", Some("AIDAADA")),
        (&user, "AWS:UserName", Some("ada")),
        (&user, "aws:PrincipalTag/team", Some("music")),
        (&user, "aws:PrincipalTag/other", None),
        (&user, "aws:ViaAWSService", Some("false")),
        (&user, "aws:PrincipalIsAWSService", Some("false")),
        (&user, "aws:PrincipalServiceName", None),
        (&user, "aws:CurrentTime", Some("2026-10-09T00:00:00Z")),
        (&user, "aws:EpochTime", Some("1791504000")),
        (&user, "aws:RequestedRegion", Some("eu-central-1")),
        (&user, "aws:ResourceAccount", Some(ACCOUNT)),
        (&user, "aws:SourceVpc", None),
        (&session, "aws:userid", Some("AROAREADER:orders")),
        (&session, "aws:username", None),
        (&session, "aws:PrincipalArn", Some(ROLE)),
        (&session, "aws:PrincipalType", Some("AssumedRole")),
        (&service, "aws:PrincipalIsAWSService", Some("true")),
        (&service, "aws:PrincipalServiceName", Some("lambda.amazonaws.com")),
        (&service, "aws:PrincipalAccount", None),
        (&web, "aws:FederatedProvider", Some(provider)),
        (&web, "example.com/id/A:sub", Some("pod")),
    ] {
        let values = crate::key::Key::new(key).values(&request(caller, "dynamodb:GetItem", TABLE));
        assert_eq!(values, Vec::from_iter(expected), "{key} of {}", caller.arn());
    }
}

#[test]
fn request_tags_supply_a_key_for_each_tag_and_the_tag_keys() {
    let keys = ((), Keys::default().with_request_tags([("Team", "music"), ("stage", "test")]));
    assert_eq!(keys.values("aws:requesttag/team"), ["music"]);
    assert_eq!(keys.values("aws:tagkeys"), ["Team", "stage"]);
    assert!(Keys::tagging([("", ""); 0]).values("aws:tagkeys").is_empty());
}

#[test]
fn context_is_asked_only_for_keys_of_statements_that_otherwise_match() {
    struct Recorder(RefCell<Vec<String>>);
    impl Context for Recorder {
        fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
            self.0.borrow_mut().push(key.to_owned());
            Vec::new()
        }
    }
    let statements = r#"
        {"Effect": "Deny", "Action": "logs:*", "Resource": "*", "Condition": {"Null": {"a:action": true}}},
        {"Effect": "Deny", "Action": "*", "Resource": "arn:aws:logs:*", "Condition": {"Null": {"a:resource": true}}},
        {"Effect": "Allow", "Action": "*", "Resource": "*", "Condition": {"Null": {"aws:RequestTag/Team": true}}}"#;
    let recorder = Recorder(RefCell::default());
    assert!(is_allowed(&ada(), statements, &recorder));
    assert_eq!(recorder.0.into_inner(), ["aws:requesttag/Team"]);
}

#[test]
fn variable_in_a_resource_is_replaced_with_literal_text() {
    for (name, expected) in [
        ("${aws:PrincipalTag/team}", true),
        ("${aws:PrincipalTag/team, 'other'}", true),
        ("${aws:PrincipalTag/none, 'music'}", true),
        ("m*${aws:PrincipalTag/none , 'i' }?", true),
        ("${aws:PrincipalTag/none}*", false),
        ("${aws:PrincipalTag/none, '*'}", false),
        ("${aws:PrincipalTag/star}", false),
        ("${aws:PrincipalTag/mark}", false),
        ("${aws:username}", false),
        ("${*}", false),
    ] {
        let allow = format!(r#"{{"Effect": "Allow", "Action": "*", "Resource": "arn:aws:dynamodb:*:*:table/{name}"}}"#);
        assert_eq!(is_allowed(&ada(), &allow, &()), expected, "{name}");
    }
}

#[test]
fn variable_in_a_condition_is_replaced_with_literal_text() {
    for (operator, expected, actual, result) in [
        ("StringEquals", "${aws:username}#${aws:userid}", "ada#AIDAADA", true),
        ("StringLike", "${aws:username}#*", "ada#1", true),
        ("StringLike", "${aws:username}#*", "adam#1", false),
        ("StringLike", "${aws:PrincipalTag/star}", "bob", false),
        ("StringLike", "${aws:PrincipalTag/star}", "*", true),
        ("StringLike", "${*}${?}${$}{a}", "*?${a}", true),
        ("StringLike", "${?}", "a", false),
        ("StringEquals", "${a:none, 'a}b'}", "a}b", true),
        ("StringEquals", "${a:none}", "", false),
        ("StringNotEquals", "${a:none}", "", true),
        ("ArnEquals", "${aws:PrincipalArn}", "arn:aws:iam::000000000000:user/ada", true),
    ] {
        assert_eq!(holds(operator, &format!("\"{expected}\""), &[actual]), result, "{operator} {expected}, {actual}");
    }
    assert!(!holds("ForAnyValue:StringEquals", r#""${test:key}""#, &["a", "b"]));
}

#[test]
fn variable_is_literal_text_without_version_2012() {
    let allow = statement("Allow", r#"{"StringEquals": {"test:key": "${aws:username}"}}"#);
    let policy = Policy::parse(&format!(r#"{{"Statement": {allow}}}"#), Kind::Identity).expect("it should parse");
    assert!(policy.warnings().iter().any(|warning| warning.text.contains(r#"add "Version": "2012-10-17""#)));
    let identity = vec![NamedPolicy { name: "test".into(), policy: policy.into() }];
    let (own, caller) = (Permissions { identity, ..Permissions::default() }, ada());
    for (value, expected) in [("ada", false), ("${aws:username}", true)] {
        let context = &Keys::default().with("test:key", [value]);
        let request = Request { context, ..request(&caller, "dynamodb:GetItem", TABLE) };
        assert_eq!(decide(&request, &own, None).is_ok(), expected, "{value}");
    }
}

#[test]
fn decision_that_exceeds_its_budget_denies() {
    let condition = format!(r#"{{"StringLike": {{"test:key": "*{}b"}}}}"#, "a".repeat(2_000));
    let statements = format!("{}, {}", statement("Allow", "{}"), statement("Deny", &condition));
    assert!(is_allowed(&ada(), &statements, &Keys::default().with("test:key", ["a".repeat(2_048)])));
    assert!(!is_allowed(&ada(), &statements, &Keys::default().with("test:key", ["a".repeat(400_000)])));
}

#[test]
fn resource_tags_whose_keys_differ_only_in_case_satisfy_an_allow_only_if_their_values_agree() {
    let allow = statement("Allow", r#"{"ForAnyValue:StringEquals": {"aws:ResourceTag/stage": "test"}}"#);
    for (other, expected) in [("test", true), ("live", false)] {
        let tags = [("Stage".to_owned(), "test".to_owned()), ("stage".to_owned(), other.to_owned())];
        let keys = Keys::default().with_resource_tags(&tags.into());
        assert_eq!(is_allowed(&ada(), &allow, &keys), expected, "{other}");
    }
}
