use super::*;
use crate::{
    protocol::{
        EndpointKind::{Http, Rest},
        event,
        policy::ResourcePolicy,
        testing::{ARN, request, route, stage},
    },
    state::{Authorizer, AuthorizerType, PayloadFormat, Route},
};
use serde_json::{Value, json};

fn definition(kind: AuthorizerType) -> Authorizer {
    Authorizer { kind, identity_sources: vec!["method.request.header.Token".into()], ..Authorizer::default() }
}

fn statement(effect: &str, path: &str) -> Value {
    json!({ "Effect": effect, "Action": "execute-api:Invoke", "Resource": format!("{ARN}/GET{path}") })
}

fn with(mut object: Value, name: &str, value: Value) -> Value {
    object[name] = value;
    object
}

fn resource_policy(statement: Value, principal: Value) -> ResourcePolicy {
    ResourcePolicy::new(&json!({ "Statement": with(statement, "Principal", principal) }).to_string()).unwrap()
}

fn respond(payload: Value, is_error: bool) -> Result<AuthorizerResponse, GatewayError> {
    let authorizer = LambdaAuthorizer::new(&definition(AuthorizerType::Token)).unwrap();
    authorizer.response(Rest, payload.to_string().as_bytes(), is_error)
}

fn allows(statements: &Value, path: &str, policy: Option<&ResourcePolicy>) -> bool {
    let response = respond(json!({ "policyDocument": { "Statement": statements } }), false).unwrap();
    response.authorize(&mut Context::new(&request(&format!("GET /prod{path}"), &[]), &stage(Rest)), policy).is_ok()
}

#[test]
fn authorize_allows_only_the_paths_that_the_policy_lists() {
    assert!(allows(&statement("Allow", "/a%2Fb"), "/a%2fb", None));
    assert!(!allows(&statement("Allow", "/a"), "/b", None));
    assert!(!allows(&statement("Allow", "/a/*"), "/a%2Fb", None));
    assert!(!allows(&with(statement("Allow", ""), "Resource", json!([])), "/a", None));
}

#[test]
fn authorize_denies_every_spelling_of_an_excluded_path() {
    let not_resource = json!({ "Effect": "Allow", "Action": "*", "NotResource": format!("{ARN}/GET/a/b") });
    for statements in [json!([statement("Allow", "/*"), statement("Deny", "/a/b")]), not_resource] {
        assert!(allows(&statements, "/c", None));
        for path in ["/a/b", "/%61/b", "//a/b/", "/a//b", "/a%2Fb"] {
            assert!(!allows(&statements, path, None), "{path}");
        }
    }
}

#[test]
fn authorize_denies_a_path_whose_encoded_slash_hides_an_empty_segment() {
    assert!(!allows(&json!([statement("Allow", "/*"), statement("Deny", "/a/*/b")]), "/a/%2Fb", None));
}

#[test]
fn resource_policy_with_an_authorizer_can_deny_but_not_allow() {
    let (request, stage) = (request("GET /prod/a", &[]), stage(Rest));
    let context = Context::new(&request, &stage);
    let (allow, neither, deny) = (statement("Allow", "/a"), statement("Allow", "/b"), statement("Deny", "/a"));
    for resource in [&allow, &neither, &deny] {
        let policy = resource_policy(resource.clone(), json!("*"));
        assert_eq!(policy.authorize_anonymous(&context).is_ok(), resource == &allow);
        assert_eq!(policy.check_before_authorizer(&context).is_err(), resource == &deny);
        for own in [&allow, &neither, &deny] {
            assert_eq!(allows(own, "/a", Some(&policy)), own == &allow && resource != &deny);
        }
    }
}

#[test]
fn authorize_anonymous_tests_the_peer_address_and_matches_no_named_principal() {
    let (request, stage) = (request("GET /prod/a", &[("x-forwarded-for", "10.0.0.1")]), stage(Rest));
    for (principal, condition, expected) in [
        ("*", json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }), true),
        ("*", json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } }), false),
        ("*", json!({ "StringLike": { "aws:PrincipalArn": "*" } }), false),
        ("*", json!({ "Bool": { "aws:PrincipalIsAWSService": "true" } }), false),
        ("000000000000", json!({ "Bool": { "aws:SecureTransport": "true" } }), false),
    ] {
        let policy =
            resource_policy(with(statement("Allow", "/*"), "Condition", condition), json!({ "AWS": principal }));
        assert_eq!(policy.authorize_anonymous(&Context::new(&request, &stage)).is_ok(), expected);
    }
}

#[test]
fn identity_rejects_missing_repeated_and_partly_matching_tokens() {
    let definition =
        Authorizer { identity_validation_expression: Some("a|b".into()), ..definition(AuthorizerType::Token) };
    let authorizer = LambdaAuthorizer::new(&definition).unwrap();
    let identity = |headers: &[_]| authorizer.identity(&Context::new(&request("GET /prod", headers), &stage(Rest)));
    assert_eq!(identity(&[("token", "a")]).unwrap(), ["a"]);
    for headers in [&[][..], &[("token", "ab")], &[("token", "a"), ("token", "b")]] {
        assert_eq!(identity(headers), Err(GatewayError::Unauthorized));
    }
}

#[test]
fn response_that_failed_or_is_malformed_gives_401_or_500() {
    let valid = json!({ "policyDocument": { "Statement": statement("Allow", "/*") } });
    for (payload, is_error, status) in [
        (json!({ "errorMessage": "Unauthorized" }), true, 401),
        (valid.clone(), true, 500),
        (json!({ "isAuthorized": true }), false, 500),
        (json!({ "policyDocument": { "Statement": [1] } }), false, 500),
        (with(valid, "context", json!({ "a": [] })), false, 500),
    ] {
        assert_eq!(respond(payload, is_error).unwrap_err().status(Rest), status);
    }
}

#[test]
fn authorize_passes_a_rest_context_as_strings_without_replacing_the_principal() {
    let (request, stage) = (request("GET /prod/a", &[]), stage(Rest));
    let mut context = Context::new(&request, &stage);
    let policy = json!({ "Statement": statement("Allow", "/a") });
    let payload = json!({ "principalId": "ada", "policyDocument": policy, "context": { "n": 1, "principalId": "x" } });
    respond(payload, false).unwrap().authorize(&mut context, None).unwrap();
    let event: Value = serde_json::from_slice(&event::encode(&context, PayloadFormat::V1)).unwrap();
    assert_eq!(
        event["requestContext"]["authorizer"],
        json!({ "principalId": "ada", "n": "1", "integrationLatency": 0 })
    );
}

#[test]
fn simple_response_allows_only_with_the_boolean_true() {
    let definition =
        Authorizer { payload_format: PayloadFormat::V2, simple_responses: true, ..definition(AuthorizerType::Request) };
    let (authorizer, request, stage) =
        (LambdaAuthorizer::new(&definition).unwrap(), request("GET /prod", &[]), stage(Http));
    let mut context = Context::new(&request, &stage);
    let event: Value = serde_json::from_slice(&authorizer.event(&context, &["a".into()])).unwrap();
    assert_eq!((&event["routeArn"], &event["identitySource"]), (&json!(format!("{ARN}/GET/")), &json!(["a"])));
    for value in ["true", "false", "\"true\"", "1"] {
        let response = authorizer.response(Http, format!(r#"{{"isAuthorized":{value}}}"#).as_bytes(), false);
        assert_eq!(response.and_then(|response| response.authorize(&mut context, None)).is_ok(), value == "true");
    }
}

#[test]
fn jwt_is_accepted_only_with_the_issuer_an_audience_a_valid_time_and_a_scope() {
    let definition =
        Authorizer { issuer: Some("i".into()), audiences: vec!["a".into()], ..definition(AuthorizerType::Jwt) };
    let (authorizer, route) =
        (JwtAuthorizer::new(&definition).unwrap(), Route { scopes: vec!["w".into()], ..route("/") });
    let (request, stage) = (request("GET /prod", &[("token", "Bearer t")]), stage(Http));
    let mut context = Context { route: Some(&route), ..Context::new(&request, &stage) };
    assert_eq!(authorizer.token(&context), Ok("t"));
    for (name, value, status) in [
        ("iss", json!("j"), 401),
        ("aud", json!("b"), 401),
        ("exp", json!(1_000_000_000), 401),
        ("nbf", json!(1_000_000_060), 401),
        ("scope", json!("r ww"), 403),
        ("scope", json!(["w"]), 200),
        ("aud", json!(["b", "a"]), 200),
    ] {
        let claims = with(json!({ "iss": "i", "client_id": "a", "exp": 2_000_000_000, "scope": "r w" }), name, value);
        let accepted =
            authorizer.accept(claims.as_object().unwrap().iter().map(|(name, value)| (name.as_str(), value)));
        let result = accepted.and_then(|claims| claims.authorize(&mut context));
        assert_eq!(result.err().map_or(200, |error| error.status(Http).as_u16()), status, "{claims}");
    }
    assert_eq!(context.variable("authorizer.claims.aud").unwrap(), "[b a]");
}

#[test]
fn authorize_applies_a_denied_prefix_to_a_trailing_slash() {
    let statements = json!([statement("Allow", "/*"), statement("Deny", "/a/*")]);
    for path in ["/a/", "/a%2F", "/a;x/", "/a%5Cb"] {
        assert!(!allows(&statements, path, None), "{path}");
    }
    assert!(allows(&statements, "/a", None) && allows(&statement("Allow", "/a"), "/a/", None));
}

#[test]
fn authorize_needs_a_wildcard_to_cover_every_form_of_the_path() {
    assert!(allows(&statement("Allow", "/*.png"), "/a%2Fb.png", None));
    for path in ["/secret;.png", "/secret%3B.png"] {
        assert!(!allows(&statement("Allow", "/*.png"), path, None), "{path}");
    }
}
