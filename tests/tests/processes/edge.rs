//! Tests with malicious or malformed input. The node must respond with an error, keep serving other clients, and not
//! use much more memory.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stator_tests::{AfterSend, eventually, exchange, free_ports, get, is_slow_allowed, post, stator, within};
use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    process::{Child, Stdio},
    time::{Duration, Instant},
};

const BODY_BYTES_MAX: usize = 16 << 20;
/// The node's timeout for receiving a request body, plus a margin.
const BODY_WAIT_MAX: Duration = Duration::from_secs(40);
/// Maximum memory growth from bad input and idle connections. The node may keep that memory for reuse.
const GROWTH_KIB_MAX: u64 = 160 << 10;
const TABLE: &str = r#"{"TableName":"things","BillingMode":"PAY_PER_REQUEST",
    "AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],
    "KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]}"#;

/// A `stator dev` process that is killed when the test ends.
struct Dev {
    child: Child,
    address: String,
    _directory: tempfile::TempDir,
}

impl Dev {
    fn start() -> Dev {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let address = free_ports().clients;
        let mut command = stator(&["dev", "--listen", &address]);
        command.arg("--data").arg(directory.path().join("data")).stdout(Stdio::null());
        let dev = Dev { child: command.spawn().expect("spawn stator"), address, _directory: directory };
        eventually("the node to be ready", || {
            get(&dev.address, "/readyz").is_ok_and(|r| r.status == 200).then_some(())
        });
        assert_eq!(post(&dev.address, "CreateTable", TABLE.as_bytes()).expect("the node responds").status, 200);
        eventually("an ACTIVE table", || dev.serves().then_some(()));
        dev
    }

    /// Returns whether the node serves a valid request.
    fn serves(&self) -> bool {
        let put = br#"{"TableName":"things","Item":{"id":{"S":"good"}}}"#;
        post(&self.address, "PutItem", put).is_ok_and(|reply| reply.status == 200)
    }

    /// Returns the node's resident memory in KiB.
    fn resident_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("the node is running");
        let line =
            status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the process status has a VmRSS line");
        line.trim().trim_end_matches(" kB").trim().parse().expect("VmRSS is a number")
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn malformed_bodies_are_rejected_without_side_effects() {
    let dev = Dev::start();
    let before = dev.resident_kib();
    let nested = |levels: usize| {
        let value = format!("{}{{\"S\":\"x\"}}{}", r#"{"L":["#.repeat(levels), "]}".repeat(levels));
        format!(r#"{{"TableName":"things","Item":{{"id":{{"S":"bad"}},"a":{value}}}}}"#).into_bytes()
    };
    let cases: Vec<(&str, Vec<u8>)> = vec![
        ("nothing", vec![]),
        ("truncated", br#"{"TableName":"things","Item":{"id":{"S":"ba"#.to_vec()),
        ("not an object", b"[]".to_vec()),
        ("not JSON", b"TableName=things".to_vec()),
        ("trailing data", br#"{"TableName":"things","Item":{"id":{"S":"bad"}}} {}"#.to_vec()),
        ("not UTF-8", b"{\"TableName\":\"things\",\"Item\":{\"id\":{\"S\":\"bad\xff\xfe\"}}}".to_vec()),
        ("half a surrogate", br#"{"TableName":"things","Item":{"id":{"S":"bad\ud800"}}}"#.to_vec()),
        ("two types", br#"{"TableName":"things","Item":{"id":{"S":"bad","N":"1"}}}"#.to_vec()),
        ("no type", br#"{"TableName":"things","Item":{"id":{}}}"#.to_vec()),
        ("a number instead of a string", br#"{"TableName":"things","Item":{"id":{"S":7}}}"#.to_vec()),
        ("a string instead of an object", br#"{"TableName":"things","Item":"bad"}"#.to_vec()),
        ("a list instead of a table name", br#"{"TableName":["things"],"Item":{"id":{"S":"bad"}}}"#.to_vec()),
        ("a key of the wrong type", br#"{"TableName":"things","Item":{"id":{"N":"1"}}}"#.to_vec()),
        (
            "39 digits",
            format!(r#"{{"TableName":"things","Item":{{"id":{{"S":"bad"}},"n":{{"N":"{}"}}}}}}"#, "9".repeat(39))
                .into(),
        ),
        ("33 levels", nested(33)),
        ("100,000 levels", nested(100_000)),
        ("100,000 open brackets", "[".repeat(100_000).into()),
        (
            "larger than the item size limit",
            format!(r#"{{"TableName":"things","Item":{{"id":{{"S":"bad"}},"a":{{"S":"{}"}}}}}}"#, "x".repeat(410_000))
                .into(),
        ),
    ];
    for (case, body) in &cases {
        let reply = post(&dev.address, "PutItem", body).expect("the node responds");
        assert_eq!(reply.status, 400, "{case}: {}", reply.body);
        assert!(reply.body.contains("__type"), "{case}: {}", reply.body);
    }
    let large = post(&dev.address, "PutItem", &vec![b' '; BODY_BYTES_MAX + 1]).expect("the node responds");
    assert_eq!(large.status, 413, "{}", large.body);
    let scan =
        post(&dev.address, "Scan", br#"{"TableName":"things","ConsistentRead":true}"#).expect("the node responds");
    assert!(scan.status == 200 && !scan.body.contains("bad"), "{}", scan.body);
    assert!(dev.serves());
    let growth = dev.resident_kib().saturating_sub(before);
    assert!(growth < GROWTH_KIB_MAX, "the node's memory grew by {growth} KiB");
}

/// JSON does not define the meaning of duplicate keys. The node must either use the last value or reject the request,
/// and never mix the values.
#[test]
fn put_item_with_a_duplicate_json_key_either_stores_the_last_value_or_fails() {
    let dev = Dev::start();
    for (case, item) in [
        ("an attribute", r#""id":{"S":"twice"},"a":{"N":"1"},"a":{"N":"2"}"#),
        ("a type", r#""id":{"S":"twice"},"a":{"N":"1","N":"2"}"#),
        ("the key", r#""id":{"S":"once"},"id":{"S":"twice"},"a":{"N":"2"}"#),
    ] {
        let put = format!(r#"{{"TableName":"nothing","TableName":"things","Item":{{{item}}}}}"#);
        let reply = post(&dev.address, "PutItem", put.as_bytes()).expect("the node responds");
        let scan =
            post(&dev.address, "Scan", br#"{"TableName":"things","ConsistentRead":true}"#).expect("the node responds");
        let is_stored = scan.body.contains(r#""twice""#) && scan.body.contains(r#"{"N":"2"}"#);
        assert!(!scan.body.contains(r#"{"N":"1"}"#) && !scan.body.contains("once"), "{case}: {}", scan.body);
        match reply.status {
            200 => assert!(is_stored, "{case}: {}", scan.body),
            status => assert!(status == 400 && !is_stored, "{case}: {} {}", reply.body, scan.body),
        }
        let delete = br#"{"TableName":"things","Key":{"id":{"S":"twice"}}}"#;
        assert_eq!(post(&dev.address, "DeleteItem", delete).expect("the node responds").status, 200);
    }
}

#[test]
fn malformed_http_requests_are_rejected() {
    let dev = Dev::start();
    let long = "x".repeat(100_000);
    for (case, sent) in [
        ("not HTTP", "hello\r\n\r\n".to_owned()),
        ("TLS", "\u{16}\u{3}\u{1}\u{2}\0\u{1}\0\r\n\r\n".to_owned()),
        ("oversized headers", format!("POST / HTTP/1.1\r\nx: {long}\r\n\r\n")),
        ("an invalid content length", "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: -1\r\n\r\n".to_owned()),
        ("no operation", "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}".to_owned()),
        ("a truncated body", "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 20\r\n\r\n{}".to_owned()),
    ] {
        match exchange(&dev.address, sent.as_bytes(), AfterSend::CloseSending) {
            Ok(reply) => assert!(reply.status == 0 || (400..500).contains(&reply.status), "{case}: {reply:?}"),
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{case}"),
        }
    }
    assert!(dev.serves());
}

#[test]
fn client_that_trickles_bytes_is_disconnected() {
    let dev = Dev::start();
    let head = "POST / HTTP/1.1\r\nhost: a\r\nx-amz-target: DynamoDB_20120810.ListTables\r\n";
    let mut slow = vec![(format!("{head}content-length: 1000000\r\n\r\n"), BODY_WAIT_MAX)];
    if is_slow_allowed() {
        // The node waits longer for headers than for a body, because an idle keep-alive connection also waits for
        // headers.
        slow.push((format!("{head}x-slow: "), 3 * BODY_WAIT_MAX));
    }
    for (prefix, timeout) in slow {
        let mut stream = TcpStream::connect(&dev.address).expect("the node is listening");
        stream.set_read_timeout(Some(Duration::from_millis(200))).expect("the timeout is not zero");
        stream.write_all(prefix.as_bytes()).expect("the connection is open");
        within(timeout, "the node to close the slow connection", || {
            // The socket's read timeout also serves as the pause between sending two bytes.
            let is_refused = stream.write_all(b" ").is_err();
            match stream.read(&mut [0; 1024]) {
                Ok(0) => Some(()),
                Ok(_) => None,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    is_refused.then_some(())
                }
                Err(_) => Some(()),
            }
        });
        assert!(dev.serves());
    }
}

#[test]
fn many_idle_connections_use_little_memory() {
    let count: u64 = if is_slow_allowed() { 10_000 } else { 1_000 };
    let limit = getrlimit(Resource::Nofile);
    // Allow all the open files that the system does, because other tests may share this process.
    let files_max = limit.maximum.unwrap_or(2 * count);
    setrlimit(Resource::Nofile, Rlimit { current: Some(files_max), maximum: limit.maximum })
        .expect("the soft limit does not exceed the hard limit");
    if files_max < count + 500 {
        let _ =
            writeln!(std::io::stderr(), "skipped: {count} idle connections (only {files_max} open files are allowed)");
        return;
    }
    let dev = Dev::start();
    let before = dev.resident_kib();
    let idle: Vec<TcpStream> =
        (0..count).map(|_| TcpStream::connect(&dev.address).expect("the node accepts connections")).collect();
    let started = Instant::now();
    assert!((0..50).all(|_| dev.serves()));
    println!("50 requests alongside {count} idle connections took {:?}", started.elapsed());
    let growth = dev.resident_kib().saturating_sub(before);
    println!("{count} idle connections cost {growth} KiB");
    assert!(growth < GROWTH_KIB_MAX, "{count} idle connections cost {growth} KiB");
    drop(idle);
}
