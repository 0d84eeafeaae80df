//! Tests that unauthenticated connections are limited and cannot affect authenticated clients.

use super::{
    client::{Client, plain, request, sign},
    fixture::{ACCESS_KEY, Edge, SECRET, no_auth, with_timeout},
};
use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use stator_environment::{Clock, SystemClock};
use stator_gateway::Settings;
use stator_signer::Signer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Opens a new connection and authenticates it with a signed request.
async fn authenticated_client(edge: &Edge) -> Client {
    let mut client = Client::connect(edge).await;
    assert_eq!(list_tables(&mut client).await, StatusCode::OK);
    client
}

async fn list_tables(client: &mut Client) -> StatusCode {
    let host = client.host().to_owned();
    let signer = Signer::new(ACCESS_KEY, SECRET, "us-east-1");
    client.send(sign(request("ListTables", "{}"), (&host, "{}"), &signer, SystemClock.wall_ms())).await.status
}

/// Sends the headers and `sent` bytes of a longer body, then stalls. The request has an invalid signature for the
/// access key `key`, or for an unknown key.
async fn slow_upload(edge: &Edge, key: Option<&str>, sent: usize) -> TcpStream {
    let host = edge.address.to_string();
    let signer = Signer::new(key.unwrap_or("nobody"), "not the secret", "us-east-1");
    let signed = sign(request("PutItem", ""), (&host, ""), &signer, SystemClock.wall_ms());
    let mut head = format!("POST / HTTP/1.1\r\nhost: {host}\r\ncontent-length: 1000000\r\n");
    for (name, value) in signed.headers() {
        head += &format!("{name}: {}\r\n", value.to_str().expect("the value should be a string"));
    }
    let mut stream = TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed");
    stream.write_all(format!("{head}\r\n").as_bytes()).await.expect("sending should succeed");
    stream.write_all(&vec![b' '; sent]).await.expect("sending should succeed");
    stream
}

/// Waits until `/metrics` contains the text `metric`.
async fn wait_for_metric(edge: &Edge, metric: &str) {
    with_timeout(async {
        while !Client::connect(edge).await.get("/metrics").await.text().contains(metric) {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// Waits until the server has closed the connection, with or without a reply.
async fn closed(mut stream: TcpStream) {
    let _ = with_timeout(stream.read_to_end(&mut Vec::new())).await;
}

#[tokio::test]
async fn new_client_is_served_when_the_unauthenticated_connection_limit_is_reached() {
    let edge = Edge::start(Settings { unauthenticated_connections_max: 2, ..Settings::default() }).await;
    let mut first = authenticated_client(&edge).await;
    let mut idle = Vec::new();
    for _ in 0..5 {
        idle.push(TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed"));
    }
    let mut second = authenticated_client(&edge).await;
    // The oldest unauthenticated connection was evicted.
    closed(idle.swap_remove(0)).await;
    assert_eq!(list_tables(&mut first).await, StatusCode::OK, "an authenticated connection should not be evicted");
    assert_eq!(list_tables(&mut second).await, StatusCode::OK);
    wait_for_metric(&edge, "stator_gateway_connections 2\n").await;
}

#[tokio::test]
async fn without_auth_every_connection_counts_as_authenticated() {
    let edge = Edge::start(Settings { unauthenticated_connections_max: 1, ..no_auth() }).await;
    let mut first = Client::connect(&edge).await;
    first.ok("ListTables", json!({})).await;
    let mut second = Client::connect(&edge).await;
    second.ok("ListTables", json!({})).await;
    first.ok("ListTables", json!({})).await;
}

#[tokio::test]
async fn slow_unauthenticated_uploads_do_not_affect_other_clients() {
    let edge = Edge::start(Settings { unauthenticated_bytes_max: 50_000, ..Settings::default() }).await;
    let mut client = authenticated_client(&edge).await;
    // The body of a request with an unknown access key is discarded, so it holds no memory.
    let unknown = slow_upload(&edge, None, 200_000).await;
    // An upload with a valid access key ID still counts as unauthenticated. Together, the next two uploads exceed the
    // memory limit, so the server closes the connection of the large one and keeps the small one.
    let large = slow_upload(&edge, Some(ACCESS_KEY), 45_000).await;
    let small = slow_upload(&edge, Some(ACCESS_KEY), 15_000).await;
    closed(large).await;
    wait_for_metric(&edge, "evicted_connections_total{limit=\"memory\"} 1\n").await;
    assert_eq!(list_tables(&mut client).await, StatusCode::OK);
    authenticated_client(&edge).await;
    drop((unknown, small));
}

#[tokio::test]
async fn gateway_rejects_requests_of_an_unauthenticated_client_with_too_many_unread_replies() {
    let edge = Edge::start(Settings::default()).await;
    let stream = TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed");
    let mut builder = http2::Builder::new(TokioExecutor::new());
    // A flow-control window of one byte keeps every reply from being sent in full.
    builder.initial_stream_window_size(1);
    let handshake = builder.handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.expect("the HTTP/2 handshake should succeed");
    tokio::spawn(connection);
    let uri = format!("http://{}/metrics", edge.address);
    let ask = || Request::get(&uri).body(Full::<Bytes>::default()).expect("the request should be valid");
    let mut unread = Vec::new();
    while let Ok(reply) = with_timeout(sender.send_request(ask())).await {
        unread.push(reply);
        assert!(unread.len() < 80);
    }
    assert!(!unread.is_empty());
    drop(unread);
    with_timeout(async {
        while sender.send_request(ask()).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn unauthenticated_request_with_a_large_body_receives_its_error() {
    let edge = Edge::start(Settings::default()).await;
    let mut client = Client::connect(&edge).await;
    let long = " ".repeat(900_000);
    for _ in 0..2 {
        let refused = client.send(request("PutItem", long.clone())).await;
        assert_eq!(refused.error(), (400, "MissingAuthenticationTokenException".into()));
    }
    let mut function = plain("POST", "/2015-03-31/functions");
    *function.body_mut() = http_body_util::Full::new(long.into());
    assert_eq!(client.send(function).await.status, StatusCode::FORBIDDEN);
}
