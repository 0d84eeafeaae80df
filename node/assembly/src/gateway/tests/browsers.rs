//! Tests of CORS and `Host` checks for every service on the client port.

use super::{
    client::{Client, Reply, plain, request, set},
    fixture::{Edge, no_auth},
};
use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use stator_gateway::Settings;

const ALLOWED: &str = "access-control-allow-origin";

/// Returns one request for each service, including requests that a page can send without a preflight.
fn requests() -> [(&'static str, Request<Full<Bytes>>); 8] {
    let mut streams = request("ListStreams", "{}");
    set(&mut streams, "x-amz-target", "DynamoDBStreams_20120810.ListStreams");
    let mut scaling = request("DescribeScalableTargets", "{\"ServiceNamespace\":\"dynamodb\"}");
    set(&mut scaling, "x-amz-target", "AnyScaleFrontendService.DescribeScalableTargets");
    let mut logs = request("DescribeLogGroups", "{}");
    set(&mut logs, "x-amz-target", "Logs_20140328.DescribeLogGroups");
    let mut accelerator = request("DescribeClusters", "{}");
    set(&mut accelerator, "x-amz-target", "AmazonDAXV3.DescribeClusters");
    [
        ("DynamoDB", request("ListTables", "{}")),
        ("streams", streams),
        ("scaling", scaling),
        ("logs", logs),
        ("accelerator", accelerator),
        ("Lambda", plain("POST", "/2015-03-31/functions")),
        ("metrics", plain("GET", "/metrics")),
        ("nodes", plain("GET", "/nodes")),
    ]
}

async fn send(client: &mut Client, mut request: Request<Full<Bytes>>, name: &str, value: &str) -> Reply {
    set(&mut request, name, value);
    client.send(request).await
}

#[tokio::test]
async fn without_auth_every_service_rejects_foreign_origins_and_hosts() {
    let edge = Edge::start(no_auth()).await;
    for (service, request) in requests() {
        let mut client = Client::connect(&edge).await;
        let own = send(&mut client, request.clone(), "origin", "http://localhost:4200").await;
        assert_eq!(own.header(ALLOWED), "*", "{service}");
        assert!(!own.text().contains("--allow"), "{service}: {}", own.text());
        for (name, value, flag) in [
            ("origin", "https://a.example", "--allow-origin https://a.example"),
            ("host", "a.example", "--allow-host a.example"),
        ] {
            let mut client = Client::connect(&edge).await;
            let refused = send(&mut client, request.clone(), name, value).await;
            assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{service}, {name}");
            let body = refused.text();
            assert!(body.contains("AccessDeniedException") && body.contains(flag), "{service}: {body}");
            assert_eq!(refused.header(ALLOWED), "", "{service}");
        }
    }
    let mut client = Client::connect(&edge).await;
    assert_eq!(send(&mut client, plain("GET", "/readyz"), "host", "stator").await.text(), "ready\n");
    assert_eq!(send(&mut client, plain("HEAD", "/readyz"), "host", "stator").await.status, StatusCode::OK);
}

#[tokio::test]
async fn with_auth_only_listed_origins_get_cors_headers() {
    let allowed_origins = vec!["https://a.example".into()];
    let edge = Edge::start(Settings { allowed_origins, ..Settings::default() }).await;
    let mut client = Client::connect(&edge).await;
    let mut options = plain("OPTIONS", "/");
    set(&mut options, "access-control-request-method", "PUT");
    set(&mut options, "access-control-request-headers", "x-amz-target");
    let preflight = send(&mut client, options.clone(), "origin", "https://a.example").await;
    assert_eq!((preflight.status, preflight.header(ALLOWED)), (StatusCode::OK, "*"));
    assert_eq!(preflight.header("access-control-allow-headers"), "x-amz-target");
    assert_eq!(preflight.header("access-control-allow-methods"), "PUT");
    assert_eq!(preflight.header("access-control-max-age"), "172800");
    let mut bare = plain("OPTIONS", "/");
    set(&mut bare, "origin", "https://a.example");
    assert_eq!(client.send(bare).await.header("access-control-allow-methods"), "POST");

    let refused = send(&mut client, request("ListTables", "{}"), "origin", "https://a.example").await;
    assert_eq!(
        refused.error(),
        (400, "MissingAuthenticationTokenException".into()),
        "an unsigned request from an allowed origin should get a readable authentication error"
    );
    assert_eq!((refused.header(ALLOWED), refused.header("vary")), ("*", "origin"));
    assert!(refused.header("access-control-expose-headers").contains("x-amzn-RequestId"));

    let other = send(&mut client, options, "origin", "http://localhost").await;
    assert_eq!((other.status, other.header(ALLOWED)), (StatusCode::NOT_FOUND, ""));
    let other = send(&mut client, request("ListTables", "{}"), "origin", "http://localhost").await;
    assert_eq!(other.header(ALLOWED), "");
    assert_eq!(client.send(request("ListTables", "{}")).await.header(ALLOWED), "");
}
