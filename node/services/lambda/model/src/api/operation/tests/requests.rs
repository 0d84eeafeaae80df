//! Tests the limits and patterns of names, ARNs, principals and variables in requests.

use super::*;
use crate::api::generated::{
    GetFunctionConcurrencyRequest, GetFunctionRecursionConfigRequest, ListTagsRequest, UntagResourceRequest,
};
use stator_catalog::MappingId;

const ARN_PREFIX: &str = "arn:aws:lambda:us-east-1:000000000000";
const INVALID: &str = "InvalidParameterValueException";

#[test]
fn function_name_is_checked_against_the_pattern_of_each_operation() {
    let get = |name: &str| parse_request(&format!("GET /2015-03-31/functions/{name}"), "", read_function);
    let concurrency = |name: &str| {
        read_input::<GetFunctionConcurrencyRequest>(&format!("GET /2019-09-30/functions/{name}/concurrency"), "")
    };
    let recursion = |name: &str| {
        let head = format!("GET /2024-08-31/functions/{name}/recursion-config");
        read_input::<GetFunctionRecursionConfigRequest>(&head, "")
    };
    for (name, expected) in [
        ("f", [true, true, true]),
        ("arn:aws:lambda:home:000000000000:function:f", [true, true, true]),
        ("f:live", [true, true, false]),
        ("a.b", [true, false, false]),
        ("f:$LATEST.PUBLISHED", [true, false, false]),
        ("*", [false, false, false]),
    ] {
        assert_eq!([get(name).is_ok(), concurrency(name).is_ok(), recursion(name).is_ok()], expected, "{name}");
    }
    let (_, _, message) = error_parts(get(&"*".repeat(200)));
    assert!(message.starts_with("1 validation error detected"), "{message}");
    assert!(message.contains(r"([a-zA-Z0-9-_\.]+)(:(\$LATEST(\.PUBLISHED)?|"), "{message}");
}

#[test]
fn concurrency_operations_reject_every_qualifier() {
    for name in ["f:$LATEST", "f:1", "f:live"] {
        let path = format!("/2017-10-31/functions/{name}/concurrency");
        let put = read_input(&format!("PUT {path}"), r#"{"ReservedConcurrentExecutions":1}"#).and_then(put_concurrency);
        assert_eq!(error_parts(put).1, INVALID, "{name}");
        assert_eq!(error_parts(read_input(&format!("DELETE {path}"), "").and_then(delete_concurrency)).1, INVALID);
    }
}

#[test]
fn size_of_environment_variables_includes_json_punctuation_and_escapes() {
    let with = |value: String| create(&body(&format!(r#","Environment":{}"#, json!({ "Variables": { "AB": value } }))));
    let length_max = 4_096 - r#"{"AB":""}"#.len();
    assert!(with("x".repeat(length_max)).is_ok());
    assert!(error_parts(with("x".repeat(length_max + 1))).2.contains("4KB"));
    assert!(error_parts(with("\"".repeat(length_max))).2.contains("4KB"));
}

#[test]
fn empty_environment_is_described_until_an_update_sets_the_environment() {
    let mut catalog = cluster();
    let mut environment_after = |change| {
        let function = step(&mut catalog, change, 1);
        to_value(VersionView::latest(&function).describe(&owner())).get("Environment").cloned()
    };
    let update = |body: &str| {
        let input = read_input("PUT /2015-03-31/functions/f/configuration", body).expect("the request should be valid");
        update_configuration(input, &owner()).expect("the request should be valid")
    };
    let input = create(&body(r#","Environment":{"Variables":{}}"#)).expect("the request should be valid");
    assert_eq!(environment_after(input.change(code(1), None)), Some(json!({ "Variables": {} })));
    assert_eq!(environment_after(update(r#"{"Timeout":9}"#)), Some(json!({ "Variables": {} })));
    assert_eq!(environment_after(update(r#"{"Environment":{"Variables":{}}}"#)), None);
}

#[test]
fn event_invoke_config_rejects_the_function_itself_as_a_destination() {
    for member in ["OnSuccess", "OnFailure"] {
        for (function, destination, is_valid) in [
            ("f", "f", false),
            ("f", "f:$LATEST", false),
            ("f:a", "f:a", false),
            ("f:a", "f:b", true),
            ("f", "g", true),
        ] {
            let arn = format!("{ARN_PREFIX}:function:{destination}");
            let body = json!({ "DestinationConfig": { member: { "Destination": arn } } }).to_string();
            let input = read_input(&format!("PUT /2019-09-25/functions/{function}/event-invoke-config"), &body);
            let outcome = configure_events(input.expect("the request should match the model"), true, &owner());
            assert_eq!(outcome.is_ok(), is_valid, "{member} of {function}: {destination}");
        }
    }
}

#[test]
fn add_permission_accepts_only_accounts_identities_and_aws_services_as_principal() {
    let add = |principal: &str| {
        let body = json!({ "StatementId": "s", "Action": "*", "Principal": principal }).to_string();
        add_permission(read_input("POST /2015-03-31/functions/f/policy", &body)?, &owner())
    };
    for principal in ["123456789012", "arn:aws:iam::123456789012:role/r", "logs.us-east-1.amazonaws.com"] {
        assert!(add(principal).is_ok(), "{principal}");
    }
    for principal in ["invalid.nonaws.com", ".amazonaws.com", "123", "arn:aws:s3:::bucket"] {
        assert_eq!(error_parts(add(principal)).1, INVALID, "{principal}");
    }
}

#[test]
fn tag_operations_accept_the_arn_of_a_function_or_mapping() {
    let parse = |arn: &str| {
        let input: ListTagsRequest = read_input(&format!("GET /2017-03-31/tags/{arn}"), "")?;
        TaggedResource::parse(&input.resource, &owner())
    };
    let mapping = format!("{ARN_PREFIX}:event-source-mapping:00000000-0000-0000-0000-000000000007");
    assert_eq!(parse(&mapping), Ok(TaggedResource::Mapping(MappingId(7))));
    assert!(matches!(parse(&format!("{ARN_PREFIX}:function:f")), Ok(TaggedResource::Function(_))));
    for (arn, type_name) in [
        (format!("{ARN_PREFIX}:function:f:1"), INVALID),
        (mapping.replace("us-east-1", "eu-west-1"), "ResourceNotFoundException"),
        (format!("{ARN_PREFIX}:code-signing-config:csc-0123456789abcdefg"), "ResourceNotFoundException"),
        (format!("{ARN_PREFIX}:event-source-mapping:7"), "ValidationException"),
        ("f".to_owned(), "ValidationException"),
    ] {
        assert_eq!(error_parts(parse(&arn)).1, type_name, "{arn}");
    }
    let without_keys = read_input::<UntagResourceRequest>(&format!("DELETE /2017-03-31/tags/{mapping}"), "");
    assert!(error_parts(without_keys).2.contains("Value null at 'tagKeys'"));
}
