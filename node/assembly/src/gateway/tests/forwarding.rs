//! Tests of requests forwarded from another region.

use super::{
    client::{request, set, sign},
    fixture::{ACCESS_KEY, Edge, SECRET, no_auth},
};
use crate::gateway::ForwardedRequests;
use bytes::Bytes;
use flate2::{Compression, read::GzEncoder};
use http::Request;
use http_body_util::{BodyExt, Full};
use stator_catalog::Secret;
use stator_environment::{Clock, SystemClock};
use stator_gateway::Settings;
use stator_global_tables_service::{ClientReply, ClientRequest, ForwardedRequestHandler};
use stator_signer::Signer;
use std::io::Read;

const OWN_REGION: &str = "eu-central-1";

/// Converts a request into the form in which another region forwards it.
async fn forwarded(request: Request<Full<Bytes>>) -> ClientRequest {
    let (head, body) = request.into_parts();
    let headers = head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec().into()));
    ClientRequest {
        method: head.method.to_string(),
        target: head.uri.to_string(),
        headers: Secret(headers.collect()),
        body: Secret(body.collect().await.expect("reading an in-memory body cannot fail").to_bytes()),
        address: None,
        is_secure: true,
    }
}

fn signed(operation: &str, region: &str, secret: &str) -> Request<Full<Bytes>> {
    let signer = Signer::new(ACCESS_KEY, secret, region);
    let mut request = sign(request(operation, "{}"), ("home:8000", "{}"), &signer, SystemClock.wall_ms());
    set(&mut request, "host", "home:8000");
    request
}

async fn answer(edge: &Edge, request: ClientRequest) -> Result<ClientReply, String> {
    ForwardedRequests(edge.gateway.clone()).answer_client(request).await
}

fn text(reply: &ClientReply) -> String {
    String::from_utf8_lossy(&reply.body.0).into_owned()
}

#[tokio::test]
async fn forwarded_request_is_served_only_with_a_valid_signature() {
    let edge = Edge::start(Settings::default()).await;
    let reply = answer(&edge, forwarded(signed("ListTables", OWN_REGION, SECRET)).await)
        .await
        .expect("the forwarded request should get a reply");
    assert_eq!((reply.status, text(&reply)), (200, r#"{"TableNames":[]}"#.to_owned()));
    let names: Vec<&str> = reply.headers.0.iter().map(|(name, _)| name.as_str()).collect();
    assert!(["content-type", "x-amzn-requestid", "x-amz-crc32"].iter().all(|name| names.contains(name)), "{names:?}");

    let mut changed = forwarded(signed("ListTables", OWN_REGION, SECRET)).await;
    changed.body.0 = Bytes::from_static(b"{ }");
    let wrong = forwarded(signed("ListTables", OWN_REGION, "other")).await;
    for (case, request) in [("tampered body", changed), ("wrong secret", wrong)] {
        let reply = answer(&edge, request).await.expect("the forwarded request should get a reply");
        assert!(reply.status == 400 && text(&reply).contains("InvalidSignature"), "{case}: {}", text(&reply));
    }
}

#[tokio::test]
async fn request_from_another_region_is_rejected_if_wrongly_signed_or_an_item_operation() {
    let edge = Edge::start(Settings::default()).await;
    let unsigned = request("ListTables", "{}");
    for (case, request) in [
        ("no signature", unsigned),
        ("item operation", signed("GetItem", OWN_REGION, SECRET)),
        ("signed for a third region", signed("ListTables", "eu-west-1", SECRET)),
    ] {
        assert!(answer(&edge, forwarded(request).await).await.is_err(), "{case}");
    }
    let no_auth_edge = Edge::start(no_auth()).await;
    assert!(answer(&no_auth_edge, forwarded(signed("ListTables", OWN_REGION, SECRET)).await).await.is_err());
}

#[tokio::test]
async fn gateway_keeps_both_the_compressed_and_the_decompressed_body_of_a_request() {
    let edge = Edge::start(no_auth()).await;
    let mut gzipped = Vec::new();
    GzEncoder::new(&b"{}"[..], Compression::fast())
        .read_to_end(&mut gzipped)
        .expect("compressing in memory cannot fail");
    let mut compressed = request("ListTables", "");
    set(&mut compressed, "content-encoding", "gzip");
    let received = edge.gateway.receive_complete(&compressed.into_parts().0, gzipped.clone().into(), "dynamodb");
    let body = received.outcome.expect("the request should be admitted, because authentication is disabled").body;
    assert_eq!((&body.bytes[..], &body.as_sent()[..]), (&b"{}"[..], &gzipped[..]));
}
