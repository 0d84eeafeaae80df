//! A client that does not care which node answers, or how often it has to ask.

use super::stage::{AMPLE, Stage};
use crate::client::Asking;
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::Change;
use stator_cluster::Node;
use std::time::Duration;

/// A story often acts while something is still under way, so it looks often.
const ASKING: Asking =
    Asking { answer_max: Duration::from_secs(10), again_after: Duration::from_millis(50), in_all: AMPLE };

pub fn number(number: impl ToString) -> Json {
    json!({"N": number.to_string()})
}

/// `KeySchema` of these attributes: the hash key, then the range key.
pub fn keys(names: &[&str]) -> Json {
    names.iter().zip(["HASH", "RANGE"]).map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind})).collect()
}

/// `AttributeDefinitions` of these names and types.
pub fn attributes(typed: &[(&str, &str)]) -> Json {
    typed.iter().map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind})).collect()
}

/// A request with more members, or other ones.
pub fn with(mut body: Json, more: Json) -> Json {
    more.as_object().into_iter().flatten().for_each(|(name, value)| body[name] = value.clone());
    body
}

/// Asks one node after the other until the answer is so.
async fn ask_until(stage: &Stage, operation: Operation, body: Json, is_so: impl Fn(u16, &Json) -> bool) -> Json {
    let wanted = |status, answer: &Json| is_so(status, answer).then(|| answer.clone());
    ASKING.until(&stage.cluster, (operation, body), wanted).await.unwrap_or_else(|never| panic!("{never}"))
}

/// The answer, once the request has succeeded.
pub async fn done(stage: &Stage, operation: Operation, body: Json) -> Json {
    becomes(stage, operation, body, |_| true).await
}

/// The same, once it says so.
pub async fn becomes(stage: &Stage, operation: Operation, body: Json, is_so: impl Fn(&Json) -> bool) -> Json {
    ask_until(stage, operation, body, |status, answer| status == 200 && is_so(answer)).await
}

/// What is broken, if the request is not refused with these words.
pub async fn unrefused(stage: &Stage, operation: Operation, body: Json, words: &str) -> Option<String> {
    let answer = ask_until(stage, operation, body, |status, _| status < 500).await.to_string();
    (!answer.contains(words)).then(|| format!("{operation:?} is not refused with {words:?}: {answer:.300}"))
}

/// Changes the catalog, past the API.
pub async fn change(node: &Node, change: Change) {
    node.change(change, node.deadline(AMPLE)).await.expect("the catalog has a majority");
}

/// Makes a table, on demand unless it says otherwise, and waits until it has its replicas. It is the stage's table then.
pub async fn make_table(stage: &mut Stage, table: Json) -> Json {
    let name = table["TableName"].as_str().expect("it has a name").to_owned();
    done(stage, Operation::CreateTable, with(json!({"BillingMode": "PAY_PER_REQUEST"}), table)).await;
    let is_active = |answer: &Json| answer["Table"]["TableStatus"] == "ACTIVE";
    let mut described = becomes(stage, Operation::DescribeTable, json!({"TableName": name}), is_active).await;
    stage.catalog_becomes("the table", |catalog| catalog.table(&name).is_some()).await;
    stage.table = stage.cluster.newest_catalog().expect("a node is up").table(&name).expect("it was made").id;
    described["Table"].take()
}

/// The same of a table with the key `pk`, whose stream has this view.
pub async fn make_streamed(stage: &mut Stage, name: &str, view: &str) -> Json {
    let table = json!({
        "TableName": name, "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]),
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": view},
    });
    make_table(stage, table).await
}

/// What is broken, if these differ.
pub fn unequal<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Option<String> {
    (found != expected).then(|| format!("{what}: {found:?}, not {expected:?}"))
}
