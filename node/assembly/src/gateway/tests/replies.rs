//! Tests of large replies when the reply memory pool is exhausted.

use super::{
    client::Client,
    fixture::{Edge, no_auth, with_timeout},
};
use serde_json::{Value as Json, json};
use stator_gateway::Settings;
use std::time::Duration;

const POOL_BYTES: usize = 4 << 20;
const TEXT_BYTES: usize = 100_000;

fn key(song: &str) -> Json {
    json!({"artist": {"S": "a"}, "song": {"S": song}})
}

/// Starts a gateway whose table holds one large and one small item.
async fn edge(request_timeout: Duration) -> (Edge, Client) {
    let edge = Edge::start(Settings { replies_bytes_max: POOL_BYTES, request_timeout, ..no_auth() }).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    for (song, bytes) in [("large", TEXT_BYTES), ("small", 10)] {
        let mut item = key(song);
        item["text"] = json!({"S": "x".repeat(bytes)});
        client.ok("PutItem", json!({"TableName": "music", "Item": item})).await;
    }
    (edge, client)
}

/// Returns a request that reads the large item, for each operation that returns items.
fn large_reads() -> Vec<(&'static str, Json)> {
    let get = json!({"TableName": "music", "Key": key("large")});
    let select = json!({"Statement": "SELECT * FROM music WHERE artist = 'a' AND song = 'large'"});
    let values = json!({":a": {"S": "a"}});
    vec![
        ("GetItem", get.clone()),
        ("BatchGetItem", json!({"RequestItems": {"music": {"Keys": [key("small"), key("large")]}}})),
        ("TransactGetItems", json!({"TransactItems": [{"Get": get}]})),
        (
            "Query",
            json!({"TableName": "music", "KeyConditionExpression": "artist = :a", "ExpressionAttributeValues": values}),
        ),
        ("Scan", json!({"TableName": "music"})),
        ("ExecuteStatement", select.clone()),
        ("BatchExecuteStatement", json!({"Statements": [select]})),
        ("ExecuteTransaction", json!({"TransactStatements": [select]})),
    ]
}

#[tokio::test]
async fn exhausted_reply_memory_throttles_large_reads_but_not_small_reads() {
    let (edge, mut client) = edge(Duration::from_millis(100)).await;
    let mut full = edge.gateway.replies.empty();
    full.force_to(POOL_BYTES);
    for (operation, body) in large_reads() {
        assert_eq!(client.call(operation, body).await.error(), (400, "ThrottlingException".into()), "{operation}");
    }
    client.ok("GetItem", json!({"TableName": "music", "Key": key("small")})).await;
}

#[tokio::test]
async fn large_read_that_waited_for_memory_gets_its_complete_reply() {
    let (edge, mut client) = edge(Duration::from_secs(60)).await;
    let pool = &edge.gateway.replies;
    for (operation, body) in large_reads() {
        let expected = client.ok(operation, body.clone()).await;
        assert!(expected.to_string().len() > TEXT_BYTES, "{operation}");
        let mut full = pool.empty();
        full.force_to(POOL_BYTES);
        let release = async move {
            while !pool.has_waiters() {
                tokio::task::yield_now().await;
            }
            drop(full);
        };
        let (reply, ()) = tokio::join!(client.ok(operation, body), with_timeout(release));
        assert_eq!(reply, expected, "{operation}");
    }
    assert_eq!(edge.gateway.metrics.reply_bytes.get(), 0);
}

#[tokio::test]
async fn write_that_returns_items_is_throttled_when_memory_for_replies_is_exhausted() {
    let (edge, mut client) = edge(Duration::from_millis(100)).await;
    let mut overdraft = edge.gateway.replies.empty();
    overdraft.force_to(2 * POOL_BYTES);
    let small = json!({"TableName": "music", "Key": key("small")});
    let (mut delete, mut checked) = (small.clone(), small.clone());
    delete["ReturnValues"] = json!("ALL_OLD");
    checked["ReturnValuesOnConditionCheckFailure"] = json!("ALL_OLD");
    let statement = "DELETE FROM music WHERE artist = 'a' AND song = 'small' RETURNING ALL OLD *";
    for (operation, body) in [
        ("DeleteItem", delete),
        ("TransactWriteItems", json!({"TransactItems": [{"Delete": checked}]})),
        ("ExecuteStatement", json!({"Statement": statement})),
    ] {
        assert_eq!(client.call(operation, body).await.error(), (400, "ThrottlingException".into()), "{operation}");
    }
    assert!(client.ok("GetItem", small.clone()).await["Item"].is_object());
    client.ok("DeleteItem", small).await;
}
