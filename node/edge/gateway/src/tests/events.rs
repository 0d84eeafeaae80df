//! Asynchronous events and their destinations, and invocations on a node whose catalog lags.

use super::{
    functions::{FUNCTIONS, Node, in_a_while, request},
    world::soon,
};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use stator_catalog::{Change, NodeInfo, SystemTable};
use stator_cluster::{Consistency, Door, Tables, system_table};
use stator_environment::{Clock, Environment, SystemClock};
use stator_invocation::FunctionCredentials;
use stator_item::{Item, Key, KeyPart, Number, Token, Value, row::item_encoding};
use stator_partition::items::{Get, Put, WriteOptions};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const DAY_MS: u64 = 86_400_000;

/// The system's clock, with its wall time ahead by so many milliseconds.
#[derive(Default)]
struct ClockAhead(AtomicU64);

impl Clock for ClockAhead {
    fn wall_ms(&self) -> u64 {
        SystemClock.wall_ms() + self.0.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> Duration {
        SystemClock.elapsed()
    }
}

async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// The value of `stator_invocation_NAME_total`.
fn counter(node: &Node, name: &str) -> u64 {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &node.registry).expect("metrics are encoded");
    let prefix = format!("stator_invocation_{name}_total ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).expect("the counter exists")
}

async fn on_success(node: &mut Node, function: &str, arn: &str) {
    let config = json!({ "DestinationConfig": { "OnSuccess": { "Destination": arn } } });
    let path = format!("/2019-09-25/functions/{function}/event-invoke-config");
    let reply = node.send("PUT", &path, config.to_string()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn item(node: &mut Node, id: &str) -> Json {
    node.client.ok("GetItem", json!({ "TableName": "records", "Key": { "id": { "S": id } } })).await["Item"].clone()
}

/// Adds an event to the first queue as format 5 wrote it. Events sort by `request`. Without a payload, the item refers
/// to a piece that does not exist.
async fn enqueue(node: &Node, function: &str, request: &str, payload: Option<&'static str>) -> Key {
    enqueue_at(node, function, request, payload, 1).await
}

async fn enqueue_at(node: &Node, function: &str, request: &str, payload: Option<&'static str>, due_ms: u64) -> Key {
    let world = node.edge.world.clone();
    let table = system_table(&*world, SystemTable::FunctionEvents, in_a_while()).await.expect("the table is created");
    let range = format!("{due_ms:015}/{request}");
    let texts = [
        (SystemTable::HASH, "queue/00"),
        (SystemTable::RANGE, range.as_str()),
        ("function", function),
        ("request", request),
        ("trace", ""),
    ];
    let numbers = [
        ("due", due_ms),
        ("accepted", Environment::system().clock.wall_ms()),
        ("failures", 0),
        ("throttles", 0),
        ("pieces", u64::from(payload.is_none())),
    ];
    let mut item = Item::from(texts.map(|(name, text)| (name.to_owned(), Value::String(text.to_owned()))));
    item.extend(numbers.map(|(name, number)| (name.to_owned(), Value::Number(Number::from_u64(number)))));
    item.extend(payload.map(|payload| ("data".to_owned(), Value::Binary(Bytes::from(payload)))));
    let key = Key { hash: KeyPart::String("queue/00".to_owned()), range: Some(KeyPart::String(range)) };
    let place = (table, key.token());
    let put = Put { key: key.clone(), item: item_encoding(&item).into(), options: WriteOptions::default() };
    let door: Arc<dyn Door> = world;
    door.ask(place, put, Consistency::Strong, in_a_while()).await.expect("the event is stored");
    key
}

#[tokio::test]
async fn a_dead_letter_larger_than_an_item_is_split_and_keeps_its_bytes() {
    let mut node = Node::start().await;
    let arn = node.records().await;
    node.create("f", json!({ "DeadLetterConfig": { "TargetArn": arn } })).await;
    let payload = format!(r#"["fail", 123456789012345678901234567890, "{}"]"#, "x".repeat(450_000));
    let request = node.event("f", payload.clone()).await;
    let first = soon(async {
        loop {
            let first = item(&mut node, &request).await;
            if !first.is_null() {
                return first;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(first["parts"]["N"], "2");
    let second = item(&mut node, &format!("{request}#2")).await;
    let letter = [&first, &second].map(|part| part["record"]["S"].as_str().expect("a string")).concat();
    assert!(letter == payload, "the letter differs from the event");
    assert_eq!((node.runs(), counter(&node, "events_discarded")), (3, 1));
}

#[tokio::test]
async fn an_unavailable_destination_is_retried_without_calling_the_function_again() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let world = node.edge.world.clone();
    system_table(&*world, SystemTable::FunctionEvents, in_a_while()).await.expect("the table is created");
    // The destination stays CREATING, and refuses writes.
    *world.finishes.lock() = false;
    let arn = node.records().await;
    on_success(&mut node, "f", &arn).await;
    let request = node.event("f", "1").await;
    until(|| counter(&node, "delivery_retries") >= 3).await;
    world.finish();
    assert_eq!(node.record(&request).await["responsePayload"], 1);
    assert_eq!(node.runs(), 1);
}

#[tokio::test]
async fn an_event_runs_behind_the_backlog_of_a_function_that_hangs() {
    let mut node = Node::start().await;
    let arn = node.records().await;
    node.create("slow", json!({})).await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    for number in 0..400 {
        enqueue(&node, "slow", &format!("a{number}"), Some("\"hang\"")).await;
    }
    enqueue(&node, "f", "b", Some("1")).await;
    assert_eq!(node.record("b").await["requestPayload"], 1);
}

#[tokio::test]
async fn copies_of_finished_events_are_removed_and_do_not_block_their_queue() {
    let mut node = Node::start().await;
    let arn = node.records().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    let mut copies = Vec::new();
    for number in 0..40 {
        copies.push(enqueue(&node, "f", &format!("a{number}"), None).await);
    }
    enqueue(&node, "f", "b", Some("1")).await;
    assert_eq!(node.record("b").await["requestPayload"], 1);
    let table = node.edge.world.catalog().system_table(SystemTable::FunctionEvents).expect("it exists").id;
    let door: Arc<dyn Door> = node.edge.world.clone();
    soon(async {
        for key in copies {
            let (place, get) = ((table, key.token()), Get { key, projection: None });
            while door.ask(place, get.clone(), Consistency::Strong, in_a_while()).await.expect("a reply").item.is_some()
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    })
    .await;
    assert_eq!((node.runs(), counter(&node, "events_discarded")), (1, 0));
}

#[tokio::test]
async fn a_destination_whose_policy_denies_the_role_gets_no_item() {
    let mut node = Node::start().await;
    let arn = node.records().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    let role = json!({ "AWS": "arn:aws:iam::000000000000:role/any" });
    let statement = json!({ "Effect": "Deny", "Principal": role, "Action": "dynamodb:PutItem", "Resource": arn });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    node.client.ok("PutResourcePolicy", json!({ "ResourceArn": arn, "Policy": policy })).await;
    let request = node.event("f", "1").await;
    until(|| counter(&node, "delivery_failures") == 1).await;
    assert_eq!(item(&mut node, &request).await, Json::Null);
}

#[tokio::test]
async fn a_function_created_again_gets_no_events_of_the_deleted_one() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    // Both changes are made before the worker can run, so it never finds the name unused.
    node.event("f", "\"never\"").await;
    let world = node.edge.world.clone();
    let old = world.catalog().functions().get("f").expect("it exists").clone();
    for change in recreate(&old) {
        world.change(change, in_a_while()).await.expect("the change is made");
    }
    until(|| counter(&node, "events_discarded") == 1).await;

    let credentials = FunctionCredentials::new(world, Environment::system());
    let issued = stator_functions::Credentials::issue(&credentials, old.id.0).await;
    assert!(issued.is_err(), "an instance of the deleted function gets no credentials");
}

/// The changes that delete a function and create another one with its name.
fn recreate(old: &stator_catalog::Function) -> [Change; 2] {
    use stator_catalog::{FunctionChange, FunctionChangeKind, FunctionSpec, UploadedCode};
    let configuration = old.latest.configuration.clone();
    let spec = Box::new(FunctionSpec { name: old.name.clone(), configuration, is_arm: false, tags: old.tags.clone() });
    let code = UploadedCode { code: old.latest.code, uploaded_ms: 1_000 };
    let create = FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None };
    [FunctionChangeKind::Delete { version: None }, create].map(|kind| {
        let function = old.name.clone();
        Change::Function(Box::new(FunctionChange { function, kind, revision: 1, expected_revision: None }))
    })
}

#[tokio::test]
async fn an_invocation_sees_an_acknowledged_change_although_the_catalog_lags() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let world = node.edge.world.clone();
    let other = NodeInfo { directory: 2, start_counter: 1, format: 2, ..NodeInfo::default() };
    world.change(Change::AddNode { node: other, token: None }, in_a_while()).await.expect("the node joins");
    let invocations = format!("{FUNCTIONS}/f/invocations");
    assert_eq!(node.send("POST", &invocations, "1").await.status, 200);
    world.lag();
    assert_eq!(node.send("DELETE", &format!("{FUNCTIONS}/f"), "").await.status, 204);
    assert_eq!(node.send("POST", &invocations, "1").await.status, 404);
}

#[tokio::test]
async fn an_event_runs_although_the_wall_clock_jumps_beyond_its_maximum_age() {
    let clock = Arc::new(ClockAhead::default());
    let mut node = Node::start_in(Environment { clock: clock.clone(), ..Environment::system() }).await;
    let arn = node.records().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    clock.0.store(DAY_MS, Ordering::Relaxed);
    enqueue(&node, "f", "a", Some("1")).await;
    assert_eq!(node.record("a").await["requestPayload"], 1);
}

#[tokio::test]
async fn an_event_written_while_the_clock_was_ahead_runs_and_is_retried() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    enqueue_at(&node, "f", "a", Some("\"fail\""), SystemClock.wall_ms() + DAY_MS).await;
    until(|| counter(&node, "events_discarded") == 1).await;
    assert_eq!(node.runs(), 3);
}

#[tokio::test]
async fn a_large_event_that_cannot_be_queued_leaves_no_payload_behind() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let world = node.edge.world.clone();
    let table = system_table(&*world, SystemTable::FunctionEvents, in_a_while()).await.expect("the table is created");
    *world.unavailable.lock() = (0..16).map(|queue| Token::of(&KeyPart::String(format!("queue/{queue:02}")))).collect();
    let mut event = request("POST", &format!("{FUNCTIONS}/f/invocations"), format!("\"{}\"", "x".repeat(20_000)));
    event.headers_mut().insert("x-amz-invocation-type", "Event".parse().expect("a header value"));
    let reply = node.client.send(event).await;
    assert_ne!(reply.status, 202);
    let hash = KeyPart::String(format!("payload/{}", reply.header("x-amzn-requestid")));
    let key = Key { hash, range: Some(KeyPart::String("0000".to_owned())) };
    let (place, get) = ((table, key.token()), Get { key, projection: None });
    let door: Arc<dyn Door> = world;
    soon(async {
        while door.ask(place, get.clone(), Consistency::Strong, in_a_while()).await.expect("a reply").item.is_some() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
