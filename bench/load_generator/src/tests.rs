//! End-to-end benchmark runs against an in-process server that verifies every signature.

use super::{
    BenchArgs, Workload,
    connection::OutgoingRequest,
    peer::Peer,
    report::Report,
    run::measure_all,
    worker::now_ms,
    workload::{Call, Presence, ReadConsistency, Table},
};
use crate::test_server::{Handler, TestServer};
use bytes::Bytes;
use clap::{Parser, ValueEnum};
use http::{Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use stator_aws::sigv4::{Credential, Keyring, Now, SKEW_MS, SignedRequest, verify};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    bench: BenchArgs,
}

fn args(line: &str) -> BenchArgs {
    Program::try_parse_from(format!("bench --access-key AKID --secret-key SECRET {line}").split_whitespace())
        .expect("valid command line")
        .bench
}

struct OneKey;

impl Keyring for OneKey {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        (access_key == "AKID").then(|| Credential { secret: "SECRET".into(), session_token: None, disabled: false })
    }
}

fn verified(request: &Request<Bytes>) -> bool {
    let headers: Vec<(&str, &[u8])> =
        request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let uri = request.uri();
    let signed = SignedRequest {
        method: request.method().as_str(),
        path: uri.path(),
        query: uri.query().unwrap_or_default(),
        headers: &headers,
        body: request.body(),
    };
    verify(&signed, "dynamodb", &OneKey, Now { ms: now_ms(), skew_ms: SKEW_MS }).is_ok()
}

/// State of the fake database: its tables, and the number of requests for each operation.
#[derive(Default)]
struct FakeDatabase {
    tables: BTreeMap<String, ()>,
    operations: BTreeMap<String, u64>,
    /// The keys that were put, in order. They form the contents of the stream.
    puts: Vec<Value>,
}

impl FakeDatabase {
    /// Returns a GetRecords response. A numeric iterator is an index into `puts`. Any other iterator reads an endless
    /// shard.
    fn records(&self, iterator: &str) -> Value {
        let record = |keys: &Value| json!({ "dynamodb": { "Keys": keys } });
        let (records, next): (Vec<Value>, String) = match iterator.parse::<usize>() {
            Ok(position) => (self.puts[position..].iter().map(record).collect(), self.puts.len().to_string()),
            Err(_) => (vec![record(&json!({ "pk": { "S": "any" } })); 100], iterator.to_owned()),
        };
        json!({ "Records": records, "NextShardIterator": next })
    }
}

const ITEM_BYTES: usize = 200;

/// Returns a request handler that imitates as much of DynamoDB as the benchmark needs.
fn database(state: &Arc<Mutex<FakeDatabase>>) -> Handler {
    let state = state.clone();
    Arc::new(move |request| {
        let reply = |status: u16, body: String| {
            Response::builder().status(status).body(Bytes::from(body)).expect("valid response")
        };
        if request.uri().path() != "/" {
            return reply(404, String::new());
        }
        if !verified(request) {
            return reply(400, "InvalidSignatureException".into());
        }
        let target = request.headers()["x-amz-target"].to_str().expect("text");
        let operation = target.split_once("_20120810.").expect("the target has an API version prefix").1.to_owned();
        let body: Value = serde_json::from_slice(request.body()).expect("JSON");
        let name = body["TableName"].as_str().unwrap_or_default().to_owned();
        let mut state = state.lock();
        *state.operations.entry(operation.clone()).or_default() += 1;
        let exists = state.tables.contains_key(&name);
        let items = |count: u64| reply(200, "x".repeat(ITEM_BYTES * count as usize));
        match operation.as_str() {
            "CreateTable" => drop(state.tables.insert(name, ())),
            "DescribeTable" | "DeleteTable" if !exists => return reply(400, "ResourceNotFoundException".into()),
            "DeleteTable" => drop(state.tables.remove(&name)),
            "GetItem" => return items(1),
            "Query" => return items(body["Limit"].as_u64().expect("Query has a Limit")),
            "BatchGetItem" => return items(25),
            "PutItem" => state.puts.push(json!({ "pk": body["Item"]["pk"] })),
            "GetRecords" => {
                let iterator = body["ShardIterator"].as_str().expect("GetRecords has a ShardIterator");
                return reply(200, state.records(iterator).to_string());
            }
            "GetShardIterator" => {
                let position =
                    if body["ShardIteratorType"] == "LATEST" { state.puts.len().to_string() } else { "full".into() };
                return reply(200, json!({ "ShardIterator": position }).to_string());
            }
            _ => {}
        }
        match operation.as_str() {
            "DescribeTable" => {
                reply(200, json!({ "Table": { "TableStatus": "ACTIVE", "LatestStreamArn": "arn" } }).to_string())
            }
            "DescribeStream" => {
                reply(200, json!({ "StreamDescription": { "Shards": [{ "ShardId": "one" }] } }).to_string())
            }
            "BatchWriteItem" => reply(200, r#"{"UnprocessedItems":{}}"#.into()),
            _ => reply(200, "{}".into()),
        }
    })
}

/// Runs the benchmark against one test server per handler. Returns the report and each server's request count.
async fn run(line: &str, answers: Vec<Handler>) -> (Report, Vec<u64>) {
    let mut servers = Vec::new();
    for answer in answers {
        servers.push(TestServer::start(answer).await);
    }
    let urls: Vec<&str> = servers.iter().map(|server| server.address.as_str()).collect();
    let common = format!("--items 100 --item-bytes {ITEM_BYTES} --warmup 50ms --duration 150ms --connections 4");
    let line = line.replace("PEER", urls[urls.len() - 1]);
    let args = args(&format!("{common} --endpoints {} {line}", urls[0]));
    let report = tokio::task::spawn_blocking(move || measure_all(&args))
        .await
        .expect("the benchmark does not panic")
        .expect("the benchmark succeeds");
    (report, servers.iter().map(TestServer::requests).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_workload_sends_signed_requests_and_counts_successes() {
    let state = Arc::new(Mutex::new(FakeDatabase::default()));
    // `replication-latency` needs a second region, so it is covered by `tests/python/test_global_tables.py`.
    let workloads = Workload::value_variants().iter().filter(|workload| **workload != Workload::ReplicationLatency);
    let workloads: Vec<&str> = workloads.map(|workload| workload.name()).collect();
    let (report, _) = run(&format!("--workloads {} --threads 2", workloads.join(",")), vec![database(&state)]).await;
    assert_eq!(report.measurements.len(), workloads.len());
    for measurement in &report.measurements {
        assert!(measurement.operations > 0 && measurement.failed == 0, "{measurement:?}");
    }
    let state = state.lock();
    assert!(state.tables.is_empty(), "the benchmark should have deleted its tables");
    for operation in [
        "PutItem",
        "GetItem",
        "UpdateItem",
        "Query",
        "Scan",
        "BatchWriteItem",
        "BatchGetItem",
        "TransactWriteItems",
        "GetRecords",
    ] {
        assert!(state.operations.contains_key(operation), "{operation} was never requested");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_benchmark_run_measures_and_compares_several_databases() {
    let (one, other) = (Arc::default(), Arc::default());
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let file = directory.path().join("report.json");
    let own = std::process::id();
    let line = format!(
        "--workloads put --rounds 2 --compare dynamodb=PEER --pids {own} --pids dynamodb={own} --rate 500 --json {}",
        file.display()
    );
    let (report, requests) = run(&line, vec![database(&one), database(&other)]).await;
    let order: Vec<(u64, &str)> = report.measurements.iter().map(|each| (each.round, each.peer.as_str())).collect();
    assert_eq!(order, [(0, "stator"), (0, "dynamodb"), (1, "dynamodb"), (1, "stator")]);
    assert!(report.summary[1].ratios.is_some_and(|ratios| ratios.server_cpu.is_some()), "{:?}", report.summary);
    assert!(requests.iter().all(|&count| count > 0));
    for measurement in &report.measurements {
        let operations = measurement.operations + measurement.not_started;
        assert!((30..=110).contains(&operations), "expected about 75 operations (500/s for 150 ms): {measurement:?}");
    }
    let written: Value =
        serde_json::from_str(&std::fs::read_to_string(file).expect("the report file exists")).expect("JSON");
    assert_eq!(written["summary"][1]["peer"], "dynamodb");
    assert!(written["measurements"][0]["operations_per_second"].as_f64().is_some_and(|rate| rate > 0.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn benchmark_skips_workloads_that_etcd_does_not_support() {
    let paths = Arc::new(Mutex::new(BTreeMap::<String, u64>::new()));
    let shared = paths.clone();
    let etcd: Handler = Arc::new(move |request| {
        assert_eq!(request.headers()["content-type"], "application/grpc");
        *shared.lock().entry(request.uri().path().to_owned()).or_default() += 1;
        // A `RangeResponse` with one value. For the other methods, these are unknown fields.
        let (mut pair, mut message) = (Vec::new(), Vec::new());
        prost::encoding::bytes::encode(5, &vec![b'x'; ITEM_BYTES], &mut pair);
        prost::encoding::bytes::encode(2, &pair, &mut message);
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        Response::builder().header("grpc-status", "0").body(body.into()).expect("valid response")
    });
    let (report, _) =
        run("--workloads put,strong-get,query --compare etcd=PEER", vec![database(&Arc::default()), etcd]).await;
    let etcd: Vec<&str> =
        report.measurements.iter().filter(|each| each.peer == "etcd").map(|each| each.workload.name()).collect();
    assert_eq!(etcd, ["put", "strong-get"]);
    assert!(report.measurements.iter().all(|each| each.operations > 0 && each.failed == 0), "{report:?}");
    for method in ["Put", "Range", "DeleteRange"] {
        assert!(paths.lock().contains_key(&format!("/etcdserverpb.KV/{method}")), "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_replies_and_error_replies_count_as_failures() {
    for (operation, status, kind) in [("GetItem", 200, "implausible reply"), ("GetItem", 500, "status 500")] {
        let inner = database(&Arc::default());
        let answer: Handler = Arc::new(move |request| {
            let target = request.headers().get("x-amz-target").and_then(|target| target.to_str().ok());
            match target.is_some_and(|target| target.ends_with(operation)) {
                true => Response::builder().status(status).body(Bytes::from("{}")).expect("valid response"),
                false => inner(request),
            }
        });
        let (report, _) = run("--workloads get", vec![answer]).await;
        let measurement = &report.measurements[0];
        assert_eq!(measurement.operations, 0);
        assert_eq!(measurement.errors.keys().collect::<Vec<_>>(), [kind]);
        assert!(measurement.error_example.is_some());
    }
}

pub fn request(outgoing: OutgoingRequest) -> Request<Bytes> {
    let OutgoingRequest::Http1(request) = outgoing else { panic!("expected an HTTP/1.1 request for DynamoDB") };
    *request
}

/// Sizes are computed as DynamoDB does: the lengths of attribute names plus their values.
#[tokio::test]
async fn items_have_the_requested_size() {
    let mut args = args("--no-discovery --endpoints 127.0.0.1:1 --item-bytes 1024");
    args.compare = vec!["etcd=127.0.0.1:2".into()];
    let peers = Peer::all(&args).await.expect("no connection is needed without discovery");
    let mut requests = peers[0].requests(1);
    let address = peers[0].endpoints.next();
    let mut prepare = |call| request(requests.prepare(call, &address, now_ms()).expect("valid address").request);
    for (call, count, pointer) in [
        (Call::Put { table: Table::Items, key: 7 }, 1, "/Item"),
        (Call::Put { table: Table::Indexed, key: 7 }, 1, "/Item"),
        (Call::Transact { keys: [1, 2, 3] }, 1, "/TransactItems/2/Put/Item"),
        (Call::TransactMixed { keys: [1, 2, 3] }, 1, "/TransactItems/0/Put/Item"),
        (Call::TransactInCollection { collection: 1, sorts: [1, 2, 3] }, 1, "/TransactItems/2/Put/Item"),
        (Call::PutInCollection { collection: 1, sort: 2 }, 1, "/Item"),
        (Call::BatchWrite { table: Table::Items, first: 3, count: 25 }, 25, "/RequestItems/stator-bench-items"),
        (Call::FillCollection { collection: 1, first: 0, count: 25 }, 25, "/RequestItems/stator-bench-collections"),
    ] {
        let body: Value = serde_json::from_slice(prepare(call).body()).expect("JSON");
        let found = body.pointer(pointer).expect(pointer);
        let one = [json!({ "PutRequest": { "Item": found } })];
        let items: Vec<&Value> = match found.as_array() {
            Some(requests) => requests.iter().map(|request| &request["PutRequest"]["Item"]).collect(),
            None => one.iter().map(|request| &request["PutRequest"]["Item"]).collect(),
        };
        assert_eq!(items.len(), count);
        for item in items {
            let attributes = item.as_object().expect("an item is a JSON object");
            let bytes: usize =
                attributes.iter().map(|(name, value)| name.len() + value["S"].as_str().map_or(0, str::len)).sum();
            assert_eq!(bytes, 1_024, "{call:?}");
        }
    }
    let get = Call::Get { key: 7, read: ReadConsistency::Strong, found: Presence::Always };
    let request = prepare(get);
    assert!(verified(&request));
    let tampered = request.map(|body| body.iter().map(|byte| byte ^ 1).collect());
    assert!(!verified(&tampered));
}
