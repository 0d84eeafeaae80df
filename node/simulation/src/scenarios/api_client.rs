//! API helpers for scenarios. Requests go to any node and are retried until the expected response arrives.

use super::context::{LONG_TIMEOUT, ScenarioContext};
use crate::client::RetryPolicy;
use serde_json::{Value as Json, json};
use stator_catalog::Change;
use stator_cluster::Node;
use stator_dynamodb_model::api::Operation;
use std::time::Duration;

/// Retries quickly, because scenarios often have to act while an operation is still in progress.
const RETRY_POLICY: RetryPolicy = RetryPolicy {
    attempt_timeout: Duration::from_secs(10),
    retry_delay: Duration::from_millis(50),
    total_timeout: LONG_TIMEOUT,
};

pub fn number(number: impl ToString) -> Json {
    json!({"N": number.to_string()})
}

/// Builds a `KeySchema` from attribute names: the hash key first, then the range key.
pub fn keys(names: &[&str]) -> Json {
    names.iter().zip(["HASH", "RANGE"]).map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind})).collect()
}

/// Builds `AttributeDefinitions` from pairs of name and type.
pub fn attributes(typed: &[(&str, &str)]) -> Json {
    typed.iter().map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind})).collect()
}

/// Returns the request `body` with the JSON fields of `more` added or replaced.
pub fn with(mut body: Json, more: Json) -> Json {
    more.as_object().into_iter().flatten().for_each(|(name, value)| body[name] = value.clone());
    body
}

/// Sends the request to each node in turn until `condition` accepts the status and body. Panics on timeout.
async fn ask_until(
    ctx: &ScenarioContext,
    operation: Operation,
    body: Json,
    condition: impl Fn(u16, &Json) -> bool,
) -> Json {
    let accept = |status, answer: &Json| condition(status, answer).then(|| answer.clone());
    RETRY_POLICY.retry_until(&ctx.cluster, (operation, body), accept).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Retries the request until it succeeds, and returns the response body.
pub async fn request_ok(ctx: &ScenarioContext, operation: Operation, body: Json) -> Json {
    poll_until(ctx, operation, body, |_| true).await
}

/// Repeats the request until it succeeds with a body that satisfies `condition`, and returns that body.
pub async fn poll_until(
    ctx: &ScenarioContext,
    operation: Operation,
    body: Json,
    condition: impl Fn(&Json) -> bool,
) -> Json {
    ask_until(ctx, operation, body, |status, answer| status == 200 && condition(answer)).await
}

/// Returns a failure message unless the request is refused with an error that contains `error_text`.
pub async fn check_refused(
    ctx: &ScenarioContext,
    operation: Operation,
    body: Json,
    error_text: &str,
) -> Option<String> {
    let answer = ask_until(ctx, operation, body, |status, _| status < 500).await.to_string();
    (!answer.contains(error_text)).then(|| format!("{operation:?} was not refused with {error_text:?}: {answer:.300}"))
}

/// Changes the catalog directly, bypassing the API.
pub async fn change(node: &Node, change: Change) {
    node.change(change, node.deadline(LONG_TIMEOUT)).await.expect("the catalog has a majority");
}

/// Creates a table (on-demand by default), waits until it has its replicas, and makes it the scenario's current table.
/// Returns its description.
pub async fn create_test_table(ctx: &mut ScenarioContext, table: Json) -> Json {
    let name = table["TableName"].as_str().expect("the request has a table name").to_owned();
    let table = crate::client::with_four_partitions(with(json!({"BillingMode": "PAY_PER_REQUEST"}), table));
    request_ok(ctx, Operation::CreateTable, table).await;
    let is_active = |answer: &Json| answer["Table"]["TableStatus"] == "ACTIVE";
    let mut described = poll_until(ctx, Operation::DescribeTable, json!({"TableName": name}), is_active).await;
    ctx.wait_for_catalog("the table", |catalog| catalog.table(&name).is_some()).await;
    ctx.table = ctx.cluster.newest_catalog().expect("a node is up").table(&name).expect("the table was created").id;
    described["Table"].take()
}

/// Like [`create_test_table`], for a table with the hash key `pk` and a stream of view type `view`.
pub async fn create_streamed_table(ctx: &mut ScenarioContext, name: &str, view: &str) -> Json {
    let table = json!({
        "TableName": name, "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]),
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": view},
    });
    create_test_table(ctx, table).await
}

/// Returns a failure message if `found` differs from `expected`.
pub fn check_eq<T: PartialEq + std::fmt::Debug>(description: &str, found: T, expected: T) -> Option<String> {
    (found != expected).then(|| format!("{description}: got {found:?}, expected {expected:?}"))
}
