//! Tests of asynchronous Lambda events and their destinations, and of invocations on a node with a stale catalog.

use super::{
    fixture::with_timeout,
    functions::{FUNCTIONS, Node, request, test_deadline},
};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use stator_catalog::{Change, NodeInfo, SystemTable};
use stator_cluster::{Consistency, PartitionClient, Tables, system_table};
use stator_commands::items::{Get, Put, WriteOptions};
use stator_environment::Environment;
use stator_item::{Item, Key, KeyPart, Number, Token, Value, row::item_encoding};
use stator_lambda_service::FunctionCredentials;
use stator_lambda_state::LambdaCatalog;
use stator_testkit::{TestClock, environment};
use std::{sync::Arc, time::Duration};

const DAY_MS: u64 = 86_400_000;

async fn until(condition: impl Fn() -> bool) {
    with_timeout(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Returns the value of the metric `stator_invocation_<name>_total`.
fn counter(node: &Node, name: &str) -> u64 {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &node.registry).expect("encoding metrics should succeed");
    let prefix = format!("stator_invocation_{name}_total ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).expect("the counter should exist")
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

/// Writes an asynchronous invocation directly to the first event queue, encoded in version 5 of the storage format.
/// Events are ordered by `request`. If `payload` is `None`, the queue item refers to a payload chunk that does not
/// exist.
async fn enqueue(node: &Node, function: &str, request: &str, payload: Option<&'static str>) -> Key {
    enqueue_at(node, function, request, payload, 1).await
}

async fn enqueue_at(node: &Node, function: &str, request: &str, payload: Option<&'static str>, due_ms: u64) -> Key {
    let cluster = node.edge.cluster.clone();
    let table = system_table(&*cluster, SystemTable::FunctionEvents, test_deadline())
        .await
        .expect("creating the system table should succeed");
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
    let target = (table, key.token());
    let put = Put { key: key.clone(), item: item_encoding(&item).into(), options: WriteOptions::default() };
    let partition_client: Arc<dyn PartitionClient> = cluster;
    partition_client
        .ask(target, put, Consistency::Strong, test_deadline())
        .await
        .expect("storing the event should succeed");
    key
}

#[tokio::test]
async fn dead_letter_event_over_the_item_size_limit_is_split_without_losing_bytes() {
    let mut node = Node::start().await;
    let arn = node.create_records_table().await;
    node.create("f", json!({ "DeadLetterConfig": { "TargetArn": arn } })).await;
    let payload = format!(r#"["fail", 123456789012345678901234567890, "{}"]"#, "x".repeat(450_000));
    let request = node.event("f", payload.clone()).await;
    let first = with_timeout(async {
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
    let letter =
        [&first, &second].map(|part| part["record"]["S"].as_str().expect("the record should be a string")).concat();
    assert!(letter == payload, "the reassembled dead letter differs from the event payload");
    assert_eq!((node.runs(), counter(&node, "events_discarded")), (3, 1));
}

#[tokio::test]
async fn unavailable_destination_is_retried_without_invoking_the_function_again() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let cluster = node.edge.cluster.clone();
    system_table(&*cluster, SystemTable::FunctionEvents, test_deadline())
        .await
        .expect("creating the system table should succeed");
    // Keep the destination table in CREATING, so that it rejects writes.
    *cluster.auto_complete.lock() = false;
    let arn = node.create_records_table().await;
    on_success(&mut node, "f", &arn).await;
    let request = node.event("f", "1").await;
    until(|| counter(&node, "delivery_retries") >= 3).await;
    cluster.complete_table_changes();
    assert_eq!(node.wait_for_record(&request).await["responsePayload"], 1);
    assert_eq!(node.runs(), 1);
}

#[tokio::test]
async fn event_is_not_blocked_by_the_backlog_of_a_hanging_function() {
    let mut node = Node::start().await;
    let arn = node.create_records_table().await;
    node.create("slow", json!({})).await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    for number in 0..400 {
        enqueue(&node, "slow", &format!("a{number}"), Some("\"hang\"")).await;
    }
    enqueue(&node, "f", "b", Some("1")).await;
    assert_eq!(node.wait_for_record("b").await["requestPayload"], 1);
}

#[tokio::test]
async fn duplicates_of_finished_async_invocations_are_dropped_and_do_not_block_the_queue() {
    let mut node = Node::start().await;
    let arn = node.create_records_table().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    let mut copies = Vec::new();
    for number in 0..40 {
        copies.push(enqueue(&node, "f", &format!("a{number}"), None).await);
    }
    enqueue(&node, "f", "b", Some("1")).await;
    assert_eq!(node.wait_for_record("b").await["requestPayload"], 1);
    let table = node
        .edge
        .cluster
        .catalog()
        .system_table(SystemTable::FunctionEvents)
        .expect("the catalog entry should exist")
        .id;
    let partition_client: Arc<dyn PartitionClient> = node.edge.cluster.clone();
    with_timeout(async {
        for key in copies {
            let (target, get) = ((table, key.token()), Get { key, projection: None });
            while partition_client
                .ask(target, get.clone(), Consistency::Strong, test_deadline())
                .await
                .expect("the request should get a reply")
                .item
                .is_some()
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    })
    .await;
    assert_eq!((node.runs(), counter(&node, "events_discarded")), (1, 0));
}

#[tokio::test]
async fn delivery_to_a_destination_table_is_retried_while_its_policy_denies_the_function_role() {
    let mut node = Node::start().await;
    let arn = node.create_records_table().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    let role = json!({ "AWS": "arn:aws:iam::000000000000:role/any" });
    let statement = json!({ "Effect": "Deny", "Principal": role, "Action": "dynamodb:PutItem", "Resource": arn });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    node.client.ok("PutResourcePolicy", json!({ "ResourceArn": arn, "Policy": policy })).await;
    let request = node.event("f", "1").await;
    until(|| counter(&node, "delivery_retries") > 0).await;
    assert_eq!(item(&mut node, &request).await, Json::Null);
    assert_eq!(counter(&node, "delivery_failures"), 0);
}

#[tokio::test]
async fn recreated_function_gets_no_events_of_the_deleted_function() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    // Delete and recreate the function before the background task that runs asynchronous invocations starts its work,
    // so that the task never sees that the function was absent.
    node.event("f", "\"never\"").await;
    let cluster = node.edge.cluster.clone();
    let old = cluster.catalog().functions().get("f").expect("the catalog entry should exist").clone();
    for change in recreate(&old) {
        cluster.change(change, test_deadline()).await.expect("the catalog change should succeed");
    }
    until(|| counter(&node, "events_discarded") == 1).await;

    let credentials = FunctionCredentials::new(cluster, Environment::system());
    let issued = credentials.session(old.id, &old.latest.configuration.role);
    assert!(issued.is_err(), "an instance of the deleted function should get no credentials");
}

/// Returns the catalog changes that delete a function and create a new one with the same name.
fn recreate(old: &stator_lambda_state::Function) -> [Change; 2] {
    use stator_lambda_state::{FunctionChange, FunctionChangeKind, FunctionSpec, UploadedCode};
    let configuration = old.latest.configuration.clone();
    let spec = Box::new(FunctionSpec { name: old.name.clone(), configuration, is_arm: false, tags: old.tags.clone() });
    let code = UploadedCode { code: old.latest.code, uploaded_ms: 1_000 };
    let create = FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None };
    [FunctionChangeKind::Delete { version: None }, create].map(|kind| {
        let function = old.name.clone();
        Change::from(FunctionChange { function, kind, revision: 1, expected_revision: None })
    })
}

#[tokio::test]
async fn deleted_function_cannot_be_invoked_through_a_node_with_a_stale_catalog() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let cluster = node.edge.cluster.clone();
    let other = NodeInfo { directory: 2, start_counter: 1, format: 2, ..NodeInfo::default() };
    cluster
        .change(Change::AddNode { node: other, token: None }, test_deadline())
        .await
        .expect("adding the node should succeed");
    let invocations = format!("{FUNCTIONS}/f/invocations");
    assert_eq!(node.send("POST", &invocations, "1").await.status, 200);
    cluster.freeze_catalog();
    assert_eq!(node.send("DELETE", &format!("{FUNCTIONS}/f"), "").await.status, 204);
    assert_eq!(node.send("POST", &invocations, "1").await.status, 404);
}

#[tokio::test]
async fn event_runs_even_if_the_wall_clock_jumps_past_its_maximum_age() {
    let clock = TestClock::system();
    let mut node = Node::start_in(environment(clock.clone())).await;
    let arn = node.create_records_table().await;
    node.create("f", json!({})).await;
    on_success(&mut node, "f", &arn).await;
    clock.set_ahead(DAY_MS as i64);
    enqueue(&node, "f", "a", Some("1")).await;
    assert_eq!(node.wait_for_record("a").await["requestPayload"], 1);
}

#[tokio::test]
async fn async_invocation_with_a_future_timestamp_still_runs_and_is_retried() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    enqueue_at(&node, "f", "a", Some("\"fail\""), Environment::system().clock.wall_ms() + DAY_MS).await;
    until(|| counter(&node, "events_discarded") == 1).await;
    assert_eq!(node.runs(), 3);
}

#[tokio::test]
async fn large_event_that_cannot_be_queued_leaves_no_stored_payload() {
    let mut node = Node::start().await;
    node.create("f", json!({})).await;
    let cluster = node.edge.cluster.clone();
    let table = system_table(&*cluster, SystemTable::FunctionEvents, test_deadline())
        .await
        .expect("creating the system table should succeed");
    *cluster.unavailable.lock() =
        (0..16).map(|queue| Token::of(&KeyPart::String(format!("queue/{queue:02}")))).collect();
    let mut event = request("POST", &format!("{FUNCTIONS}/f/invocations"), format!("\"{}\"", "x".repeat(20_000)));
    event.headers_mut().insert("x-amz-invocation-type", "Event".parse().expect("the header value should be valid"));
    let reply = node.client.send(event).await;
    assert_ne!(reply.status, 202);
    let hash = KeyPart::String(format!("payload/{}", reply.header("x-amzn-requestid")));
    let key = Key { hash, range: Some(KeyPart::String("0000".to_owned())) };
    let (target, get) = ((table, key.token()), Get { key, projection: None });
    let partition_client: Arc<dyn PartitionClient> = cluster;
    with_timeout(async {
        while partition_client
            .ask(target, get.clone(), Consistency::Strong, test_deadline())
            .await
            .expect("the request should get a reply")
            .item
            .is_some()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
