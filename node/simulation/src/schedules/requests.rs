//! What workloads never ask for is answered alike through every node, also by a leader that has just taken over. What was refused
//! stays so.

use super::{
    Played,
    asking::{attributes, keys, make_table, number, unequal},
    stage::{AMPLE, HOLDERS, Stage, WRITE_MAX, is_condition_refused, never_quiescent, play},
};
use crate::network::Weather;
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_item::NodeId;
use stator_partition::insights::{List, top};
use std::time::Duration;
use tokio::time::sleep;

const TABLE: &str = "ranges";
/// Sort keys of the items. The key of the local index, `n`, runs the other way.
const SORTS: [i64; 6] = [0, 1, 2, 3, 4, 5];

/// What may follow an attribute's name in a key condition, where `:a` is 2 and `:b` 4, and what that means.
type Range = (&'static str, fn(i64) -> bool);
const RANGES: [Range; 6] = [
    ("= :a", |key| key == 2),
    ("< :a", |key| key < 2),
    ("<= :a", |key| key <= 2),
    ("> :a", |key| key > 2),
    (">= :a", |key| key >= 2),
    ("BETWEEN :a AND :b", |key| (2..=4).contains(&key)),
];

async fn answered(stage: &Stage, through: NodeId, operation: Operation, body: &Json) -> Json {
    match stage.ask(through, operation, body.clone(), AMPLE).await {
        Some((200, answer)) => answer,
        other => panic!("{operation:?} {body}: {other:?}"),
    }
}

/// A table whose keys are counted, with a local index that has only keys.
async fn fill(stage: &mut Stage) {
    let by_n =
        json!({"IndexName": "by_n", "KeySchema": keys(&["pk", "n"]), "Projection": {"ProjectionType": "KEYS_ONLY"}});
    let table = json!({
        "TableName": TABLE, "KeySchema": keys(&["pk", "sk"]), "LocalSecondaryIndexes": [by_n],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "N"), ("n", "N")]),
    });
    make_table(stage, table).await;
    let enable = json!({"TableName": TABLE, "ContributorInsightsAction": "ENABLE"});
    answered(stage, HOLDERS[0], Operation::UpdateContributorInsights, &enable).await;
    for sort in SORTS {
        let item = json!({"pk": {"S": "p"}, "sk": number(sort), "n": number(5 - sort), "v": number(10 * sort)});
        answered(stage, HOLDERS[1], Operation::PutItem, &json!({"TableName": TABLE, "Item": item})).await;
    }
}

/// Reads a range in pages of two, for an attribute that the index lacks. What is broken, if other items come.
async fn query(stage: &Stage, through: NodeId, name: &str, (text, holds): Range, is_forward: bool) -> Option<String> {
    let mut body = json!({
        "TableName": TABLE, "ConsistentRead": true, "Limit": 2, "ScanIndexForward": is_forward, "ProjectionExpression": "v",
        "KeyConditionExpression": format!("pk = :pk AND {name} {text}"),
        "ExpressionAttributeValues": {":pk": {"S": "p"}, ":a": number(2)},
    });
    if text.contains(":b") {
        body["ExpressionAttributeValues"][":b"] = number(4);
    }
    if name == "n" {
        body["IndexName"] = json!("by_n");
    }
    let item = |key| json!({"v": number(10 * if name == "n" { 5 - key } else { key })});
    let mut expected: Vec<Json> = SORTS.into_iter().filter(|key| holds(*key)).map(item).collect();
    if !is_forward {
        expected.reverse();
    }
    let mut found = Vec::new();
    for _ in SORTS {
        let page = answered(stage, through, Operation::Query, &body).await;
        found.extend(page["Items"].as_array().into_iter().flatten().cloned());
        let Some(last) = page.get("LastEvaluatedKey") else { break };
        body["ExclusiveStartKey"] = last.clone();
    }
    (found != expected).then(|| format!("node {through} answered {body} with {found:?}"))
}

/// Adds to an item of its own. What is broken, if it is shown otherwise than asked.
async fn update(stage: &Stage, through: NodeId) -> Option<String> {
    let key = json!({"pk": {"S": format!("of {through}")}, "sk": number(0)});
    let whole = |v| json!({"pk": key["pk"], "sk": key["sk"], "v": number(v)});
    let part = |v| json!({"v": number(v)});
    for (returns, expected) in
        [("ALL_NEW", whole(1)), ("ALL_OLD", whole(1)), ("UPDATED_NEW", part(3)), ("UPDATED_OLD", part(3))]
    {
        let body = json!({
            "TableName": TABLE, "Key": key, "UpdateExpression": "ADD v :one", "ExpressionAttributeValues": {":one": number(1)},
            "ReturnValues": returns, "ReturnItemCollectionMetrics": "SIZE",
        });
        let answer = answered(stage, through, Operation::UpdateItem, &body).await;
        if answer["Attributes"] != expected || answer.get("ItemCollectionMetrics").is_none() {
            return Some(format!("node {through} answered {returns} with {answer}"));
        }
    }
    let get = json!({"TableName": TABLE, "Key": key, "ConsistentRead": true, "ProjectionExpression": "v"});
    let answer = answered(stage, through, Operation::GetItem, &get).await;
    (answer["Item"] != part(4)).then(|| format!("node {through} read {answer}"))
}

pub(super) fn rare_requests(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        fill(stage).await;
        let mut played = Played::default();
        let former = stage.leadership(stage.partition_of("p")).await.expect("it has answered");
        stage.cluster.kill(former.leader);
        stage.successor("p", former, AMPLE).await.expect("two of three live");
        let (living, mut queries) = (stage.others(former.leader), 0);
        for &through in &living {
            for (name, is_forward) in [("sk", true), ("sk", false), ("n", true), ("n", false)] {
                for range in RANGES {
                    played.note(query(stage, through, name, range, is_forward).await);
                    queries += 1;
                }
            }
            played.note(update(stage, through).await);
        }
        let (asker, mut told) = (stage.cluster.node(living[0]).expect("it runs"), Vec::new());
        for node in living {
            told.extend(asker.insights_of(node, stage.table).await.unwrap_or_default());
        }
        let most = top(told, 1).into_iter().find(|contributor| contributor.list == List::AccessedPartitionKeys);
        let requests = most.map_or(0, |most| most.counted.requests);
        played.note((requests < queries).then(|| format!("of {queries} queries of one key {requests} were counted")));
        played
    })
}

pub(super) fn late_attempt(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let (mut played, pk) = (Played::default(), stage.pk(1, true));
        let leader = stage.settled("key 0").await.leader;
        let (through, wires) = (stage.others(leader)[0], stage.cluster.wires.clone());
        // From now on it knows who leads.
        stage.put_next(through, "key 0", WRITE_MAX).await;
        wires.set_weather(Weather { late_per_mille: 1_000, loss_per_mille: 0, ..Weather::default() });
        wires.cut(through, leader);
        let mending = async {
            sleep(Duration::from_millis(50)).await;
            wires.mend(through, leader);
        };
        let (answer, ()) = tokio::join!(stage.put_if_there(through, &pk), mending);
        // Now the condition holds, and the first attempt arrives.
        if answer.is_some_and(|answer| is_condition_refused(&answer)) && stage.put_next(leader, &pk, WRITE_MAX).await {
            wires.mend_all();
            sleep(WRITE_MAX).await;
            played.note(unequal("after a refused write", stage.read(leader, &pk, AMPLE).await, Some(stage.last())));
        }
        played
    })
}
