//! Tests of signature verification over real connections.

use super::{
    client::{Client, plain, request, set, sign},
    fixture::{ACCESS_KEY, Edge, SECRET},
};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http::{Request, StatusCode};
use http_body_util::Full;
use sha2::{Digest, Sha256};
use stator_environment::{Clock, SystemClock};
use stator_gateway::Settings;
use stator_signer::Signer;

const BODY: &str = "{}";
const MINUTE_MS: u64 = 60_000;

/// The credentials and time with which a test request is signed.
struct SigningOptions {
    access_key: &'static str,
    secret: &'static str,
    now_ms: u64,
}

fn signing() -> SigningOptions {
    SigningOptions { access_key: ACCESS_KEY, secret: SECRET, now_ms: SystemClock.wall_ms() }
}

fn signed(host: &str, by: SigningOptions) -> Request<Full<Bytes>> {
    let signer = Signer::new(by.access_key, by.secret, "mars-north-1");
    sign(request("ListTables", BODY), (host, BODY), &signer, by.now_ms)
}

#[tokio::test]
async fn only_requests_with_a_valid_and_timely_signature_are_accepted() {
    let edge = Edge::start(Settings::default()).await;
    let mut client = Client::connect(&edge).await;
    let host = client.host().to_owned();
    let valid_request = || signed(&host, signing());
    assert_eq!(client.send(valid_request()).await.status, StatusCode::OK);
    // The second request uses the cached signing key.
    assert_eq!(client.send(valid_request()).await.status, StatusCode::OK);

    let mut tampered = valid_request();
    *tampered.body_mut() = Full::new(Bytes::from_static(b"{ }"));
    let mut retargeted = valid_request();
    set(&mut retargeted, "x-amz-target", "DynamoDB_20120810.DescribeLimits");
    let mut incomplete = valid_request();
    set(&mut incomplete, "authorization", "AWS4-HMAC-SHA256 Credential=x");
    let now_ms = signing().now_ms;
    for (case, request, error) in [
        ("nothing", request("ListTables", BODY), "MissingAuthenticationToken"),
        ("incomplete authorization header", incomplete, "IncompleteSignature"),
        ("unknown key", signed(&host, SigningOptions { access_key: "AKIDOTHER", ..signing() }), "UnrecognizedClient"),
        ("wrong secret", signed(&host, SigningOptions { secret: "other", ..signing() }), "InvalidSignature"),
        ("tampered body", tampered, "InvalidSignature"),
        ("tampered operation", retargeted, "InvalidSignature"),
        ("expired", signed(&host, SigningOptions { now_ms: now_ms - 16 * MINUTE_MS, ..signing() }), "InvalidSignature"),
        ("early", signed(&host, SigningOptions { now_ms: now_ms + 16 * MINUTE_MS, ..signing() }), "InvalidSignature"),
    ] {
        assert_eq!(client.send(request).await.error(), (400, format!("{error}Exception")), "{case}");
    }
    let late = signed(&host, SigningOptions { now_ms: now_ms - 14 * MINUTE_MS, ..signing() });
    assert_eq!(client.send(late).await.status, StatusCode::OK);
}

#[tokio::test]
async fn http2_signature_uses_the_authority_as_host_header() {
    let edge = Edge::start(Settings::default()).await;
    let mut client = Client::connect_http2(&edge).await;
    let host = client.host().to_owned();
    assert_eq!(client.send(signed(&host, signing())).await.status, StatusCode::OK);
    let other = signed("example.com", signing());
    assert_eq!(client.send(other).await.error(), (400, "InvalidSignatureException".into()));
}

#[tokio::test]
async fn presigned_requests_are_verified() {
    let edge = Edge::start(Settings::default()).await;
    let mut client = Client::connect(&edge).await;
    let host = client.host().to_owned();
    // Borrow a correctly formatted current date from the headers of a signed request.
    let date =
        signed(&host, signing()).headers()["x-amz-date"].to_str().expect("the date header should be ASCII").to_owned();
    let query = presigned_query(&host, &date);
    let with = |query: &str| {
        let mut presigned = plain("POST", &format!("/?{query}"));
        *presigned.body_mut() = Full::new(Bytes::from_static(BODY.as_bytes()));
        set(&mut presigned, "x-amz-target", "DynamoDB_20120810.ListTables");
        set(&mut presigned, "content-type", "application/x-amz-json-1.0");
        presigned
    };
    let reply = client.send(with(&query)).await;
    assert_eq!(reply.status, StatusCode::OK, "{}", reply.text());
    let longer = query.replace("Expires=300", "Expires=3000");
    assert_eq!(client.send(with(&longer)).await.error(), (400, "InvalidSignatureException".into()));
}

/// Builds a presigned query string by hand, following the specification, because `Signer` only produces headers.
fn presigned_query(host: &str, date: &str) -> String {
    let day = &date[..8];
    let scope = format!("{day}/us-east-1/dynamodb/aws4_request");
    let credential = format!("{ACCESS_KEY}/{scope}").replace('/', "%2F");
    let query = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={date}&X-Amz-Expires=300&\
         X-Amz-SignedHeaders=host%3Bx-amz-target"
    );
    let canonical = format!(
        "POST\n/\n{query}\nhost:{host}\nx-amz-target:DynamoDB_20120810.ListTables\n\nhost;x-amz-target\n{}",
        hex::encode(Sha256::digest(BODY))
    );
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hex::encode(Sha256::digest(canonical)));
    let mac = |key: &[u8], part: &str| {
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
        mac.update(part.as_bytes());
        mac.finalize().into_bytes().to_vec()
    };
    let secret = format!("AWS4{SECRET}").into_bytes();
    let key = [day, "us-east-1", "dynamodb", "aws4_request"].iter().fold(secret, |key, part| mac(&key, part));
    format!("{query}&X-Amz-Signature={}", hex::encode(mac(&key, &text)))
}
