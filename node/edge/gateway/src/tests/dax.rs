//! The accelerator's protocol on a real listener, spoken byte by byte.

mod attribute_lists;

use super::world::{ACCESS_KEY, Edge, SECRET, open, soon};
use crate::Settings;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use stator_api::sigv4::{SignedRequest, Signer};
use stator_catalog::{BillingSpec, Change, ResourcePolicyChange, TableSpec};
use stator_cluster::{Deadline, Tables};
use stator_dax::{EMPTY_LIST, Framer, Head, attribute_list_id, write_bytes, write_head, write_text};
use stator_environment::{Clock, SystemClock};
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

const GREETING: &[u8] = b"\x67J7yne5G\x00\x50................\xa1\x69UserAgent\x75DaxPythonClient-2.1.0\x00";
const ENDPOINTS: &[u8] = b"\x01\x1a\x1b\x2b\xcf\x02";
/// Of the item "a" of table music.
const GET: &[u8] = b"\x01\x1a\x0f\xb0\xcc\x6a\x45music\x41a\xf6";
/// There is none.
const NOTHING: &[u8] = b"\x80\xa0";
/// How refusals begin: the codes of a signature that is not valid, and of a request that is not.
const NOT_AUTHORIZED: &[u8] = b"\x84\x04\x17\x18\x1f\x18\x20";
const NOT_VALID: &[u8] = b"\x85\x04\x18\x25\x18\x26\x18\x27\x18\x2e";
const MINUTE_MS: u64 = 60_000;

/// A gateway that clients of the accelerator reach, with a table music.
struct Accelerator {
    edge: Edge,
    address: SocketAddr,
    serving: JoinHandle<()>,
}

impl Accelerator {
    async fn start(settings: Settings) -> Accelerator {
        let edge = Edge::start(settings).await;
        let table = TableSpec::plain("music", "artist", BillingSpec::OnDemand { throughput: None });
        change(
            &edge,
            Change::CreateTable { table: Box::new(table), partitions: None, tables_max: None, avoid: Vec::new() },
        )
        .await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it listens");
        let serving = edge.gateway.clone().serve_dax((listener, address), None, edge.shutdown.clone());
        let serving = tokio::spawn(serving);
        Accelerator { edge, address, serving }
    }

    async fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.address).await.expect("the listener accepts");
        stream.set_nodelay(true).expect("the system takes it");
        let mut client = Client(stream);
        client.send(GREETING).await;
        client
    }
}

async fn change(edge: &Edge, change: Change) {
    edge.world.change(change, Deadline(Duration::MAX)).await.expect("the change is made");
}

struct Client(TcpStream);

impl Client {
    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.expect("it is sent");
    }

    /// The next reply: its status, and what belongs to that.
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
        while framer.end(&bytes).expect("it is an item").is_none() {
            bytes.push(soon(self.0.read_u8()).await.expect("the reply is whole"));
        }
        bytes
    }

    async fn ask(&mut self, request: &[u8]) -> Vec<u8> {
        self.send(request).await;
        self.reply().await
    }

    /// Whether the server closes the connection, and with what words.
    async fn last_words(mut self) -> Vec<u8> {
        let mut words = Vec::new();
        // It may have closed before it has read all.
        let _ = soon(self.0.read_to_end(&mut words)).await;
        words
    }
}

/// What clients put in front of their first request.
fn authorization(access_key: &str, secret: &str, now_ms: u64) -> Vec<u8> {
    let unsigned = SignedRequest { method: "POST", path: "/", query: "", headers: &[("host", b"")], body: b"" };
    let date = Signer::new(access_key, secret, "us-east-1").sign(&unsigned, now_ms).date.to_owned();
    let scope = format!("{}/us-east-1/dax/aws4_request", &date[..8]);
    let canonical = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let canonical = format!("POST\n/\n\nhost:dax.amazonaws.com\nx-amz-date:{date}\n\nhost;x-amz-date\n{canonical}");
    let hash = hex::encode(<Sha256 as sha2::Digest>::digest(canonical));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}");
    let mac = |key: &[u8], part: &str| {
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
        mac.update(part.as_bytes());
        mac.finalize().into_bytes().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), |key, part| mac(&key, part));
    let mut out = b"\x01\x1a\x58\xc2\x33\x6b".to_vec();
    write_text(access_key, &mut out);
    write_text(&hex::encode(mac(&key, &text)), &mut out);
    write_bytes(text.as_bytes(), &mut out);
    out.extend(b"\xf6\xf6");
    out
}

fn signed() -> Vec<u8> {
    authorization(ACCESS_KEY, SECRET, SystemClock.wall_ms())
}

#[tokio::test]
async fn an_item_is_put_with_an_attribute_list_and_got_again() {
    let accelerator = Accelerator::start(open()).await;
    let mut client = accelerator.connect().await;
    let id = attribute_list_id(&["title"], 0);
    let mut defined = b"\x80".to_vec();
    write_head(Head::Unsigned(id), &mut defined);
    assert_eq!(client.ask(b"\x01\x3a\x49\x59\x27\xbb\x81\x65title").await, defined);
    let mut ask_names = b"\x01\x1a\x27\xf9\xbd\x71".to_vec();
    write_head(Head::Unsigned(id), &mut ask_names);
    assert_eq!(client.ask(&ask_names).await, b"\x80\x81\x65title");
    assert_eq!(client.ask(b"\x01\x3a\x2c\x43\xe2\x7e\x45music").await, b"\x80\xa1\x66artist\x61S");

    assert_eq!(client.ask(GET).await, NOTHING);
    let mut values = Vec::new();
    write_head(Head::Unsigned(id), &mut values);
    values.extend(b"\x61y");
    let mut put = b"\x01\x3a\x7d\x8e\x7e\x56\x45music\x41a".to_vec();
    write_bytes(&values, &mut put);
    put.push(0xf6);
    assert_eq!(client.ask(&put).await, NOTHING);
    let mut got = b"\x80\xa1\x00".to_vec();
    write_bytes(&values, &mut got);
    assert_eq!(client.ask(GET).await, got);
    // Without attributes.
    let mut bare = b"\x01\x3a\x7d\x8e\x7e\x56\x45music\x41b".to_vec();
    write_bytes(&[EMPTY_LIST as u8], &mut bare);
    bare.push(0xf6);
    assert_eq!(client.ask(&bare).await, NOTHING);

    let unknown = client.ask(b"\x01\x1a\x27\xf9\xbd\x71\x07").await;
    assert!(unknown.starts_with(NOT_VALID), "{unknown:02x?}");
    assert_eq!(client.ask(GET).await, got, "a refused request leaves the connection as it was");
}

#[tokio::test]
async fn requests_come_in_any_pieces() {
    let accelerator = Accelerator::start(Settings::default()).await;
    let request = [&signed()[..], GET].concat();
    let mut client = accelerator.connect().await;
    for cut in 1..request.len() {
        client.send(&request[..cut]).await;
        tokio::task::yield_now().await;
        client.send(&request[cut..]).await;
        assert_eq!(client.reply().await, NOTHING, "cut at {cut}");
    }
    client.send(&[GET, ENDPOINTS].concat()).await;
    assert_eq!(client.reply().await, NOTHING);
    let port = accelerator.address.port().to_be_bytes();
    let expected = [
        b"\x80\x81\xa7\x00\x01\x01\x69127.0.0.1\x02\x44\x7f\x00\x00\x01\x03\x19",
        &port[..],
        b"\x04\x01\x05\x60\x06\x00",
    ];
    assert_eq!(client.reply().await, expected.concat());
}

#[tokio::test]
async fn a_signature_is_refused_with_the_next_request() {
    let accelerator = Accelerator::start(Settings::default()).await;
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
        assert!(client.ask(GET).await.starts_with(NOT_AUTHORIZED), "{case}: until one is valid");
    }
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, NOTHING);
    assert_eq!(client.ask(GET).await, NOTHING);
}

#[tokio::test]
async fn a_disabled_key_ends_its_open_connections() {
    let accelerator = Accelerator::start(Settings::default()).await;
    let mut client = accelerator.connect().await;
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, NOTHING);
    let set = |disabled| Change::SetAccessKeyDisabled { id: ACCESS_KEY.to_owned(), disabled };
    change(&accelerator.edge, set(true)).await;
    assert!(client.ask(GET).await.starts_with(NOT_AUTHORIZED));
    change(&accelerator.edge, set(false)).await;
    assert_eq!(client.ask(GET).await, NOTHING);
}

#[tokio::test]
async fn what_the_tables_policy_denies_is_denied() {
    let accelerator = Accelerator::start(Settings::default()).await;
    let mut client = accelerator.connect().await;
    assert_eq!(client.ask(&[&signed()[..], GET].concat()).await, NOTHING);
    let policy =
        r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": "*"}}"#;
    let (table, document) = ("music".to_owned(), Some(policy.into()));
    let denied = ResourcePolicyChange { table, stream: None, expected: None, document };
    change(&accelerator.edge, Change::ResourcePolicy(Box::new(denied))).await;
    let reply = client.ask(GET).await;
    assert!(reply.starts_with(b"\x84\x04\x18\x25\x18\x26\x18\x2a"), "{reply:02x?}");
    // A Scan.
    let page = client.ask(b"\x01\x3a\x6f\xc8\x30\x9b\x45music\xf6").await;
    assert_eq!(page, b"\x80\xa3\x07\x80\x08\x00\x0a\x00");
}

#[tokio::test]
async fn what_is_too_much_is_refused_unread_before_and_after_the_signature() {
    let accelerator = Accelerator::start(Settings::default()).await;
    let put = b"\x01\x3a\x7d\x8e\x7e\x56";
    let gigabyte = [&put[..], b"\x5a\x40\x00\x00\x00"].concat();
    let levels = [&put[..], &[0x81; 10_000]].concat();
    for (case, request) in [("a gigabyte", gigabyte), ("10,000 levels", levels), ("no method", b"\x01\x07".to_vec())] {
        for signature in [Vec::new(), signed()] {
            let mut client = accelerator.connect().await;
            client.send(&[&signature[..], &request].concat()).await;
            let words = client.last_words().await;
            assert!(words.is_empty() || words.starts_with(NOT_VALID), "{case}: {words:02x?}");
        }
    }
    let mut other = Client(TcpStream::connect(accelerator.address).await.expect("the listener accepts"));
    other.send(b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(other.last_words().await, b"");
}

#[tokio::test]
async fn strangers_do_not_stay_and_known_clients_do() {
    let short = Duration::from_millis(100);
    let settings = Settings { stranger_wait_max: short, head_wait_max: short, ..Settings::default() };
    let accelerator = Accelerator::start(settings).await;
    let mut known = accelerator.connect().await;
    assert_eq!(known.ask(&[&signed()[..], GET].concat()).await, NOTHING);
    let mut slow = accelerator.connect().await;
    slow.send(&GET[..5]).await;
    assert_eq!(slow.last_words().await, b"");
    assert_eq!(accelerator.connect().await.last_words().await, b"");
    assert_eq!(known.ask(GET).await, NOTHING);
}

#[tokio::test]
async fn a_node_that_stops_answers_what_is_under_way() {
    let accelerator = Accelerator::start(open()).await;
    let mut client = accelerator.connect().await;
    let idle = accelerator.connect().await;
    accelerator.edge.world.weather.send_replace(super::world::Weather::Wait);
    client.send(GET).await;
    // It has come once the node answers another.
    let mut other = accelerator.connect().await;
    other.ask(ENDPOINTS).await;
    accelerator.edge.shutdown.cancel();
    assert_eq!(idle.last_words().await, b"");
    accelerator.edge.world.weather.send_replace(super::world::Weather::Fair);
    assert_eq!(client.reply().await, NOTHING);
    assert_eq!(client.last_words().await, b"");
    drop(other);
    soon(accelerator.serving).await.expect("it ends");
}

#[tokio::test]
async fn a_known_client_is_left_that_ends_no_request_or_reads_no_reply() {
    let settings = Settings { body_wait_max: Duration::from_millis(100), ..Settings::default() };
    let accelerator = Accelerator::start(settings).await;
    let mut half = accelerator.connect().await;
    half.send(&[&signed()[..], &GET[..5]].concat()).await;
    assert_eq!(half.last_words().await, b"");

    let mut deaf = accelerator.connect().await;
    deaf.send(&signed()).await;
    // Each is refused with a long reply, so the buffers are full soon.
    let requests = b"\x01\x1a\x27\xf9\xbd\x71\x07".repeat(1_000);
    soon(async { while deaf.0.write_all(&requests).await.is_ok() {} }).await;
    assert_eq!(accelerator.connect().await.ask(&[&signed()[..], GET].concat()).await, NOTHING);
}

#[tokio::test]
async fn a_node_that_sheds_all_requests_still_tells_which_nodes_there_are() {
    let accelerator = Accelerator::start(Settings { requests_max: 0, ..open() }).await;
    let mut client = accelerator.connect().await;
    assert_ne!(client.ask(GET).await, NOTHING);
    assert!(client.ask(ENDPOINTS).await.starts_with(b"\x80\x81"));
}
