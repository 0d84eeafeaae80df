//! A minimal HTTP client that sends one request per connection, optionally signed.

use serde_json::Value;
use stator_signer::Signer;
use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// An access key.
pub struct Key {
    pub id: String,
    pub secret: String,
}

impl Key {
    /// Parses a key from the shell commands that `stator` prints for a new key.
    pub fn parse(text: &str) -> Key {
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.trim().strip_prefix("export ")?.strip_prefix(name));
            line.unwrap_or_else(|| panic!("no {name} in {text:?}")).to_owned()
        };
        Key { id: value("AWS_ACCESS_KEY_ID="), secret: value("AWS_SECRET_ACCESS_KEY=") }
    }
}

/// Reads the root key file that a node writes on its first start when it has no terminal.
pub fn root_key(data: &Path) -> Key {
    Key::parse(&std::fs::read_to_string(data.join("root-access-key")).expect("read the root key file"))
}

/// Calls a DynamoDB operation and returns the HTTP status and the JSON body.
pub fn call(endpoint: &str, key: Option<&Key>, operation: &str, body: &str) -> (u16, Value) {
    let target = format!("DynamoDB_20120810.{operation}");
    let request = http::Request::post("/").header("host", endpoint).header("x-amz-target", target);
    let mut request = request.header("content-type", "application/x-amz-json-1.0").body(()).unwrap();
    if let Some(key) = key {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970").as_millis() as u64;
        Signer::new(&*key.id, &*key.secret, "us-east-1").sign(&mut request, body.as_bytes(), now).unwrap();
    }
    let mut head = format!("POST / HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in request.headers() {
        head += &format!("{name}: {}\r\n", value.to_str().unwrap());
    }
    let (status, body) = exchange(endpoint, &format!("{head}\r\n{body}"));
    let body = serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body:?}"));
    (status, body)
}

/// Calls an operation that must succeed.
pub fn call_ok(endpoint: &str, key: Option<&Key>, operation: &str, body: &str) -> Value {
    let (status, reply) = call(endpoint, key, operation, body);
    assert_eq!(status, 200, "{operation}: {reply}");
    reply
}

/// Sends a GET request and returns the HTTP status and the body.
pub fn get(endpoint: &str, path: &str) -> (u16, String) {
    exchange(endpoint, &format!("GET {path} HTTP/1.1\r\nhost: {endpoint}\r\nconnection: close\r\n\r\n"))
}

fn exchange(endpoint: &str, request: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(endpoint).expect("connect to the node");
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("set the read timeout");
    stream.write_all(request.as_bytes()).expect("send the request");
    let mut reply = String::new();
    stream.read_to_string(&mut reply).expect("read the response");
    let (head, body) = reply.split_once("\r\n\r\n").expect("the response has complete headers");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("the response has a status code");
    (status, body.to_owned())
}

pub const CREATE_TABLE: &str = r#"{"TableName":"things","BillingMode":"PAY_PER_REQUEST",
    "AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],
    "KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]}"#;

/// Waits until the table created by [`CREATE_TABLE`] is active.
pub fn wait_for_active_table(endpoint: &str, key: Option<&Key>) {
    crate::stator::eventually("the table is active", || {
        let reply = call_ok(endpoint, key, "DescribeTable", r#"{"TableName":"things"}"#);
        reply["Table"]["TableStatus"] == "ACTIVE"
    });
}

pub fn put(endpoint: &str, key: Option<&Key>, id: &str) {
    call_ok(endpoint, key, "PutItem", &format!(r#"{{"TableName":"things","Item":{{"id":{{"S":"{id}"}}}}}}"#));
}

/// Returns whether a strongly consistent read finds the item.
pub fn has_item(endpoint: &str, key: Option<&Key>, id: &str) -> bool {
    let body = format!(r#"{{"TableName":"things","ConsistentRead":true,"Key":{{"id":{{"S":"{id}"}}}}}}"#);
    call_ok(endpoint, key, "GetItem", &body)["Item"]["id"]["S"] == id
}
