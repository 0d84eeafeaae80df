use super::*;
use crate::protocol::{
    EndpointKind::{FunctionUrl, Http, Rest},
    StageContext,
    router::Router,
    testing::{request, route, stage},
};
use serde_json::{Value, json};

/// Returns the events of a REST API, an HTTP API and a function URL for the same request.
fn events(line: &str, headers: &[(&str, &str)], body: &'static [u8]) -> [Value; 3] {
    let router = Router::new([(route("/{id}"), ()), (route("/"), ())]).unwrap();
    let mut request = request(line, headers);
    request.body = body.into();
    [(Rest, PayloadFormat::V1), (Http, PayloadFormat::V2), (FunctionUrl, PayloadFormat::V2)].map(|(kind, format)| {
        let stage = StageContext { binary_media_types: vec!["image/*".into()], ..stage(kind) };
        let mut context = Context::new(&request, &stage);
        if kind != FunctionUrl {
            router.route(&mut context).unwrap();
        }
        serde_json::from_slice(&encode(&context, format)).unwrap()
    })
}

/// `expected` maps JSON pointers to their values in the three events, with `-` for an absent member.
fn assert_members(events: &[Value; 3], expected: Value) {
    for (pointer, values) in expected.as_object().unwrap() {
        let found: Value = events.iter().map(|event| event.pointer(pointer).cloned().unwrap_or(json!("-"))).collect();
        assert_eq!(&found, values, "{pointer}");
    }
}

#[test]
fn encode_follows_each_format_for_paths_repeated_values_and_cookies() {
    let headers = [("X-a", "1"), ("X-a", "2"), ("cookie", "a=1"), ("cookie", "b=2"), ("content-length", "0")];
    let expected = json!({
        "/path": ["/a%20b", "-", "-"],
        "/rawPath": ["-", "/prod/a b", "/prod/a%20b"],
        "/pathParameters/id": ["a%20b", "a b", "-"],
        "/requestContext/path": ["/prod/a%20b", "-", "-"],
        "/requestContext/http/path": ["-", "/prod/a b", "/prod/a b"],
        "/requestContext/resourcePath": ["/{id}", "-", "-"],
        "/requestContext/stage": ["prod", "prod", "$default"],
        "/requestContext/domainName": ["api.example.com", "api.example.com", "api.example.com"],
        "/routeKey": ["-", "ANY /{id}", "$default"],
        "/rawQueryString": ["-", "q=a+b&q=%2B", "q=a+b&q=%2B"],
        "/queryStringParameters/q": ["+", "a b,+", "a b,+"],
        "/multiValueQueryStringParameters/q": [["a b", "+"], "-", "-"],
        "/headers/X-a": ["2", "-", "-"],
        "/headers/x-a": ["-", "1,2", "1,2"],
        "/multiValueHeaders/X-a": [["1", "2"], "-", "-"],
        "/headers/Host": ["api.example.com:443", "-", "-"],
        "/headers/content-length": ["-", "0", "0"],
        "/headers/cookie": ["a=1; b=2", "-", "a=1; b=2"],
        "/cookies": ["-", ["a=1", "b=2"], ["a=1", "b=2"]],
    });
    assert_members(&events("GET /prod/a%20b?q=a+b&q=%2B", &headers, b""), expected);
}

#[test]
fn encode_writes_empty_members_as_null_in_v1_and_omits_them_in_v2() {
    let events = events("GET /prod", &[], b"");
    for pointer in ["/body", "/queryStringParameters", "/pathParameters", "/stageVariables"] {
        assert_members(&events, json!({ pointer: [null, "-", "-"] }));
    }
    assert_members(&events, json!({ "/cookies": ["-", "-", "-"], "/requestContext/http/userAgent": ["-", "", ""] }));
}

#[test]
fn encode_uses_base64_for_binary_content_types() {
    for (content_type, is_base64) in [
        ("Application/JSON; charset=utf-8", [false; 3]),
        ("application/x-www-form-urlencoded", [false, true, true]),
        ("image/png", [true; 3]),
    ] {
        let bodies = is_base64.map(|is_base64| if is_base64 { "ew==" } else { "{" });
        let events = events("POST /prod", &[("content-type", content_type)], b"{");
        assert_members(&events, json!({ "/body": bodies, "/isBase64Encoded": is_base64 }));
    }
}
