//! Tests of the DAX protocol on a real listener, using raw bytes.

mod attribute_lists;
mod sessions;

use super::fixture::{ACCESS_KEY, Edge, SECRET, no_auth, with_timeout};
use sha2::Sha256;
use stator_catalog::{BillingSpec, Change, ResourcePolicyChange, TableSpec};
use stator_cluster::{Accelerators, Deadline, Tables};
use stator_dax_model::protocol::{EMPTY_LIST, Framer, Head, attribute_list_id, write_bytes, write_head, write_text};
use stator_dax_service::server::{self, ListLimits};
use stator_environment::{Clock, SystemClock};
use stator_gateway::Settings;
use stator_signer::Signer;
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

const HANDSHAKE: &[u8] = b"\x67J7yne5G\x00\x50................\xa1\x69UserAgent\x75DaxPythonClient-2.1.0\x00";
const ENDPOINTS: &[u8] = b"\x01\x1a\x1b\x2b\xcf\x02";
/// A GetItem request for the key "a" in the table `music`.
const GET: &[u8] = b"\x01\x1a\x0f\xb0\xcc\x6a\x45music\x41a\xf6";
/// An empty success reply, as returned for a missing item.
const EMPTY_REPLY: &[u8] = b"\x80\xa0";
/// The prefixes (error codes) of an authentication error reply and, below, of a validation error reply.
const NOT_AUTHORIZED: &[u8] = b"\x84\x04\x17\x18\x1f\x18\x20";
const NOT_VALID: &[u8] = b"\x85\x04\x18\x25\x18\x26\x18\x27\x18\x2e";
const MINUTE_MS: u64 = 60_000;

/// A gateway with a DAX listener and a table named `music`.
struct DaxServer {
    edge: Edge,
    address: SocketAddr,
    serving: JoinHandle<()>,
}

impl DaxServer {
    async fn start(settings: Settings) -> DaxServer {
        DaxServer::with_limits(settings, ListLimits::default()).await
    }

    async fn with_limits(settings: Settings, limits: ListLimits) -> DaxServer {
        let edge = Edge::start(settings).await;
        let table = TableSpec::plain("music", "artist", BillingSpec::OnDemand { throughput: None });
        change(
            &edge,
            Change::CreateTable { table: Box::new(table), partitions: None, tables_max: None, avoid: Vec::new() },
        )
        .await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binding a local port should succeed");
        let address = listener.local_addr().expect("the listener should have an address");
        let accelerators = Accelerators::new(stator_item::NodeId(1));
        let server = server::DaxServer::new(edge.dynamodb.clone(), edge.cluster.clone(), accelerators, limits);
        let serving = server.serve((listener, address), None, edge.shutdown.clone());
        let serving = tokio::spawn(serving);
        DaxServer { edge, address, serving }
    }

    async fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.address).await.expect("connecting to the gateway should succeed");
        stream.set_nodelay(true).expect("setting TCP_NODELAY should succeed");
        let mut client = Client(stream);
        client.send(HANDSHAKE).await;
        client
    }
}

async fn change(edge: &Edge, change: Change) {
    edge.cluster.change(change, Deadline(Duration::MAX)).await.expect("the catalog change should succeed");
}

struct Client(TcpStream);

impl Client {
    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.expect("sending should succeed");
    }

    /// Reads the next reply: the status, followed by the result or the error details.
    async fn reply(&mut self) -> Vec<u8> {
        let mut reply = self.item().await;
        let items = if reply == [0x80] { 1 } else { 2 };
        for _ in 0..items {
            reply.extend(self.item().await);
        }
        reply
    }

    async fn item(&mut self) -> Vec<u8> {
        let (mut framer, mut bytes) = (Framer::new(1 << 20), Vec::new());
        while framer.end(&bytes).expect("the reply should be valid CBOR").is_none() {
            bytes.push(with_timeout(self.0.read_u8()).await.expect("the reply should be complete"));
        }
        bytes
    }

    async fn ask(&mut self, request: &[u8]) -> Vec<u8> {
        self.send(request).await;
        self.reply().await
    }

    /// Waits until the server closes the connection, and returns the remaining bytes that it sent.
    async fn read_until_closed(mut self) -> Vec<u8> {
        let mut remaining = Vec::new();
        // Ignore errors, because the server resets the connection if it closes with unread data.
        let _ = with_timeout(self.0.read_to_end(&mut remaining)).await;
        remaining
    }
}

/// Builds the `AuthorizeConnection` message that clients send before their first request.
fn authorization(access_key: &str, secret: &str, now_ms: u64) -> Vec<u8> {
    let mut request = http::Request::post("https://dax.amazonaws.com/").body(()).unwrap();
    Signer::new(access_key, secret, "us-east-1").with_service("dax").sign(&mut request, b"", now_ms).unwrap();
    let [date, authorization] = ["x-amz-date", "authorization"].map(|name| request.headers()[name].to_str().unwrap());
    let scope = format!("{}/us-east-1/dax/aws4_request", &date[..8]);
    let canonical = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let canonical = format!("POST\n/\n\nhost:dax.amazonaws.com\nx-amz-date:{date}\n\nhost;x-amz-date\n{canonical}");
    let hash = hex::encode(<Sha256 as sha2::Digest>::digest(canonical));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}");
    let mut out = b"\x01\x1a\x58\xc2\x33\x6b".to_vec();
    write_text(access_key, &mut out);
    write_text(authorization.rsplit_once('=').unwrap().1, &mut out);
    write_bytes(text.as_bytes(), &mut out);
    out.extend(b"\xf6\xf6");
    out
}

fn signed() -> Vec<u8> {
    authorization(ACCESS_KEY, SECRET, SystemClock.wall_ms())
}

#[tokio::test]
async fn item_put_over_dax_with_a_registered_list_of_attribute_names_is_read_back() {
    let accelerator = DaxServer::start(no_auth()).await;
    let mut client = accelerator.connect().await;
    let id = attribute_list_id(&["title"], 0);
    let mut defined = b"\x80".to_vec();
    write_head(Head::Unsigned(id), &mut defined);
    assert_eq!(client.ask(b"\x01\x3a\x49\x59\x27\xbb\x81\x65title").await, defined);
    let mut ask_names = b"\x01\x1a\x27\xf9\xbd\x71".to_vec();
    write_head(Head::Unsigned(id), &mut ask_names);
    assert_eq!(client.ask(&ask_names).await, b"\x80\x81\x65title");
    assert_eq!(client.ask(b"\x01\x3a\x2c\x43\xe2\x7e\x45music").await, b"\x80\xa1\x66artist\x61S");

    assert_eq!(client.ask(GET).await, EMPTY_REPLY);
    let mut values = Vec::new();
    write_head(Head::Unsigned(id), &mut values);
    values.extend(b"\x61y");
    let mut put = b"\x01\x3a\x7d\x8e\x7e\x56\x45music\x41a".to_vec();
    write_bytes(&values, &mut put);
    put.push(0xf6);
    assert_eq!(client.ask(&put).await, EMPTY_REPLY);
    let mut expected_item = b"\x80\xa1\x00".to_vec();
    write_bytes(&values, &mut expected_item);
    assert_eq!(client.ask(GET).await, expected_item);
    // Put an item that has only its key, so it refers to the DAX protocol's empty list of attribute names.
    let mut bare = b"\x01\x3a\x7d\x8e\x7e\x56\x45music\x41b".to_vec();
    write_bytes(&[EMPTY_LIST as u8], &mut bare);
    bare.push(0xf6);
    assert_eq!(client.ask(&bare).await, EMPTY_REPLY);

    let unknown = client.ask(b"\x01\x1a\x27\xf9\xbd\x71\x07").await;
    assert!(unknown.starts_with(NOT_VALID), "{unknown:02x?}");
    assert_eq!(client.ask(GET).await, expected_item, "the connection should stay usable after a rejected request");
}

#[tokio::test]
async fn requests_are_parsed_when_split_at_any_byte_or_pipelined() {
    let accelerator = DaxServer::start(Settings::default()).await;
    let request = [&signed()[..], GET].concat();
    let mut client = accelerator.connect().await;
    for split in 1..request.len() {
        client.send(&request[..split]).await;
        tokio::task::yield_now().await;
        client.send(&request[split..]).await;
        assert_eq!(client.reply().await, EMPTY_REPLY, "request split at byte {split}");
    }
    client.send(&[GET, ENDPOINTS].concat()).await;
    assert_eq!(client.reply().await, EMPTY_REPLY);
    let port = accelerator.address.port().to_be_bytes();
    let expected = [
        b"\x80\x81\xa7\x00\x01\x01\x69127.0.0.1\x02\x44\x7f\x00\x00\x01\x03\x19",
        &port[..],
        b"\x04\x01\x05\x60\x06\x00",
    ];
    assert_eq!(client.reply().await, expected.concat());
}

#[tokio::test]
async fn dax_requests_are_rejected_until_the_connection_sends_a_valid_signature() {
    let accelerator = DaxServer::start(Settings::default()).await;
    let now_ms = SystemClock.wall_ms();
    let mut client = accelerator.connect().await;
    for (case, authorization) in [
        ("none", Vec::new()),
        ("unknown key", authorization("AKIDOTHER", SECRET, now_ms)),
        ("wrong secret", authorization(ACCESS_KEY, "other", now_ms)),
        ("expired", authorization(ACCESS_KEY, SECRET, now_ms - 16 * MINUTE_MS)),
        ("early", authorization(ACCESS_KEY, SECRET, now_ms + 16 * MINUTE_MS)),
    ] {
        for request in [GET, ENDPOINTS] {
            let reply = client.ask(&[&authorization[..], request].concat()).await;
            assert!(reply.starts_with(NOT_AUTHORIZED), "{case}: {reply:02x?}");
        }
        assert!(
            client.ask(GET).await.starts_with(NOT_AUTHORIZED),
            "{case}: requests should be rejected until a valid signature is sent"
        );
    }
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, EMPTY_REPLY);
    assert_eq!(client.ask(GET).await, EMPTY_REPLY);
}

#[tokio::test]
async fn disabled_access_key_is_rejected_on_open_connections() {
    let accelerator = DaxServer::start(Settings::default()).await;
    let mut client = accelerator.connect().await;
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, EMPTY_REPLY);
    let set = |disabled| Change::SetAccessKeyDisabled { id: ACCESS_KEY.to_owned(), disabled };
    change(&accelerator.edge, set(true)).await;
    assert!(client.ask(GET).await.starts_with(NOT_AUTHORIZED));
    change(&accelerator.edge, set(false)).await;
    assert_eq!(client.ask(GET).await, EMPTY_REPLY);
}

#[tokio::test]
async fn table_policy_applies_to_dax_requests() {
    let accelerator = DaxServer::start(Settings::default()).await;
    let mut client = accelerator.connect().await;
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, EMPTY_REPLY);
    let policy =
        r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": "*"}}"#;
    let (table, document) = ("music".to_owned(), Some(policy.into()));
    let denied = ResourcePolicyChange { table, stream: None, expected: None, document };
    change(&accelerator.edge, Change::ResourcePolicy(Box::new(denied))).await;
    let reply = client.ask(GET).await;
    assert!(reply.starts_with(b"\x84\x04\x18\x25\x18\x26\x18\x2a"), "{reply:02x?}");
    // A Scan is still allowed, because the policy denies only GetItem.
    let page = client.ask(b"\x01\x3a\x6f\xc8\x30\x9b\x45music\xf6").await;
    assert_eq!(page, b"\x80\xa3\x07\x80\x08\x00\x0a\x00");
}

#[tokio::test]
async fn oversized_or_malformed_request_closes_the_connection() {
    let accelerator = DaxServer::start(Settings::default()).await;
    let put = b"\x01\x3a\x7d\x8e\x7e\x56";
    let gigabyte = [&put[..], b"\x5a\x40\x00\x00\x00"].concat();
    let levels = [&put[..], &[0x81; 10_000]].concat();
    for (case, request) in [("a gigabyte", gigabyte), ("10,000 levels", levels), ("no method", b"\x01\x07".to_vec())] {
        for signature in [Vec::new(), signed()] {
            let mut client = accelerator.connect().await;
            client.send(&[&signature[..], &request].concat()).await;
            let remaining = client.read_until_closed().await;
            assert!(remaining.is_empty() || remaining.starts_with(NOT_VALID), "{case}: {remaining:02x?}");
        }
    }
    let mut other =
        Client(TcpStream::connect(accelerator.address).await.expect("connecting to the gateway should succeed"));
    other.send(b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(other.read_until_closed().await, b"");
}

#[tokio::test]
async fn only_unauthenticated_connections_time_out_when_idle() {
    let short = Duration::from_secs(1);
    let settings = Settings { unauthenticated_timeout: short, header_timeout: short, ..Settings::default() };
    let accelerator = DaxServer::start(settings).await;
    let mut authenticated = accelerator.connect().await;
    assert_eq!(authenticated.ask(&[&signed()[..], GET].concat()).await, EMPTY_REPLY);
    let mut slow = accelerator.connect().await;
    slow.send(&GET[..5]).await;
    assert_eq!(slow.read_until_closed().await, b"");
    assert_eq!(accelerator.connect().await.read_until_closed().await, b"");
    assert_eq!(authenticated.ask(GET).await, EMPTY_REPLY);
}

#[tokio::test]
async fn shutdown_answers_requests_in_flight_and_closes_idle_connections() {
    let accelerator = DaxServer::start(no_auth()).await;
    let mut client = accelerator.connect().await;
    let idle = accelerator.connect().await;
    accelerator.edge.cluster.fault.send_replace(super::fixture::Fault::Wait);
    client.send(GET).await;
    // Once the node has answered a later request, it has also received the GetItem request.
    let mut other = accelerator.connect().await;
    other.ask(ENDPOINTS).await;
    accelerator.edge.shutdown.cancel();
    assert_eq!(idle.read_until_closed().await, b"");
    accelerator.edge.cluster.fault.send_replace(super::fixture::Fault::None);
    assert_eq!(client.reply().await, EMPTY_REPLY);
    assert_eq!(client.read_until_closed().await, b"");
    drop(other);
    with_timeout(accelerator.serving).await.expect("the DAX server should stop without panicking");
}

#[tokio::test]
async fn authenticated_client_is_disconnected_if_it_stalls_sending_or_reading() {
    let settings = Settings { body_timeout: Duration::from_millis(100), ..Settings::default() };
    let accelerator = DaxServer::start(settings).await;
    let mut half = accelerator.connect().await;
    half.send(&[&signed()[..], &GET[..5]].concat()).await;
    assert_eq!(half.read_until_closed().await, b"");

    let mut non_reader = accelerator.connect().await;
    non_reader.send(&signed()).await;
    // Each request gets a long error reply, so the socket buffers fill quickly.
    let requests = b"\x01\x1a\x27\xf9\xbd\x71\x07".repeat(1_000);
    with_timeout(async { while non_reader.0.write_all(&requests).await.is_ok() {} }).await;
    assert_eq!(accelerator.connect().await.ask(&[&signed()[..], GET].concat()).await, EMPTY_REPLY);
}

#[tokio::test]
async fn overloaded_node_still_answers_dax_endpoint_discovery_requests() {
    let accelerator = DaxServer::start(Settings { requests_max: 0, ..no_auth() }).await;
    let mut client = accelerator.connect().await;
    assert_ne!(client.ask(GET).await, EMPTY_REPLY);
    assert!(client.ask(ENDPOINTS).await.starts_with(b"\x80\x81"));
}
