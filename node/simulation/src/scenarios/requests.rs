//! Scenarios for requests that the workloads never send. Every node, including a new leader, must give the same
//! responses, and a refused write must never take effect later.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, number},
    context::{
        LONG_TIMEOUT, ScenarioContext, TABLE_NODES, WRITE_TIMEOUT, is_condition_refused, never_quiescent, run_scenario,
    },
};
use crate::network::NetworkConditions;
use serde_json::{Value as Json, json};
use stator_capacity::insights::{List, top};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use std::time::Duration;
use tokio::time::sleep;

const TABLE: &str = "ranges";
/// Sort keys of the items. The local index key `n` has the reverse order.
const SORTS: [i64; 6] = [0, 1, 2, 3, 4, 5];

/// The text after the attribute name in a key condition (with `:a` = 2 and `:b` = 4), and the equivalent predicate.
type Range = (&'static str, fn(i64) -> bool);
const RANGES: [Range; 6] = [
    ("= :a", |key| key == 2),
    ("< :a", |key| key < 2),
    ("<= :a", |key| key <= 2),
    ("> :a", |key| key > 2),
    (">= :a", |key| key >= 2),
    ("BETWEEN :a AND :b", |key| (2..=4).contains(&key)),
];

async fn answered(ctx: &ScenarioContext, through: NodeId, operation: Operation, body: &Json) -> Json {
    match ctx.ask(through, operation, body.clone(), LONG_TIMEOUT).await {
        Some((200, answer)) => answer,
        other => panic!("{operation:?} {body}: {other:?}"),
    }
}

/// Creates and fills a table with Contributor Insights and a keys-only local index.
async fn fill(ctx: &mut ScenarioContext) {
    let by_n =
        json!({"IndexName": "by_n", "KeySchema": keys(&["pk", "n"]), "Projection": {"ProjectionType": "KEYS_ONLY"}});
    let table = json!({
        "TableName": TABLE, "KeySchema": keys(&["pk", "sk"]), "LocalSecondaryIndexes": [by_n],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "N"), ("n", "N")]),
    });
    create_test_table(ctx, table).await;
    let enable = json!({"TableName": TABLE, "ContributorInsightsAction": "ENABLE"});
    answered(ctx, TABLE_NODES[0], Operation::UpdateContributorInsights, &enable).await;
    for sort in SORTS {
        let item = json!({"pk": {"S": "p"}, "sk": number(sort), "n": number(5 - sort), "v": number(10 * sort)});
        answered(ctx, TABLE_NODES[1], Operation::PutItem, &json!({"TableName": TABLE, "Item": item})).await;
    }
}

/// Queries a key range in pages of two items, projecting an attribute that the index lacks. Returns a failure message
/// if the items are not the expected ones.
async fn query(
    ctx: &ScenarioContext,
    through: NodeId,
    name: &str,
    (text, holds): Range,
    is_forward: bool,
) -> Option<String> {
    let mut body = json!({
        "TableName": TABLE, "ConsistentRead": true, "Limit": 2, "ScanIndexForward": is_forward,
        "ProjectionExpression": "v",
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
        let page = answered(ctx, through, Operation::Query, &body).await;
        found.extend(page["Items"].as_array().into_iter().flatten().cloned());
        let Some(last) = page.get("LastEvaluatedKey") else { break };
        body["ExclusiveStartKey"] = last.clone();
    }
    (found != expected).then(|| format!("node {through} answered {body} with {found:?}"))
}

/// Increments a separate item for each node, once with each `ReturnValues` option. Returns a failure message if a
/// response has the wrong attributes.
async fn update(ctx: &ScenarioContext, through: NodeId) -> Option<String> {
    let key = json!({"pk": {"S": format!("of {through}")}, "sk": number(0)});
    let whole = |v| json!({"pk": key["pk"], "sk": key["sk"], "v": number(v)});
    let part = |v| json!({"v": number(v)});
    for (returns, expected) in
        [("ALL_NEW", whole(1)), ("ALL_OLD", whole(1)), ("UPDATED_NEW", part(3)), ("UPDATED_OLD", part(3))]
    {
        let body = json!({
            "TableName": TABLE, "Key": key, "UpdateExpression": "ADD v :one",
            "ExpressionAttributeValues": {":one": number(1)},
            "ReturnValues": returns, "ReturnItemCollectionMetrics": "SIZE",
        });
        let answer = answered(ctx, through, Operation::UpdateItem, &body).await;
        if answer["Attributes"] != expected || answer.get("ItemCollectionMetrics").is_none() {
            return Some(format!("node {through} answered {returns} with {answer}"));
        }
    }
    let get = json!({"TableName": TABLE, "Key": key, "ConsistentRead": true, "ProjectionExpression": "v"});
    let answer = answered(ctx, through, Operation::GetItem, &get).await;
    (answer["Item"] != part(4)).then(|| format!("node {through} read {answer}"))
}

pub(super) fn rare_requests(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        fill(ctx).await;
        let mut result = ScenarioResult::default();
        let former =
            ctx.leadership(ctx.partition_of("p")).await.expect("the partition has a leader, because it just responded");
        ctx.cluster.kill(former.leader);
        ctx.successor("p", former, LONG_TIMEOUT).await.expect("two of the three nodes are alive");
        let (living, mut queries) = (ctx.others(former.leader), 0);
        for &through in &living {
            for (name, is_forward) in [("sk", true), ("sk", false), ("n", true), ("n", false)] {
                for range in RANGES {
                    result.record(query(ctx, through, name, range, is_forward).await);
                    queries += 1;
                }
            }
            result.record(update(ctx, through).await);
        }
        let (requester, mut contributors) = (ctx.cluster.node(living[0]).expect("the node is running"), Vec::new());
        for node in living {
            contributors.extend(requester.insights_of(node, ctx.table).await.unwrap_or_default());
        }
        let most = top(contributors, 1).into_iter().find(|contributor| contributor.list == List::AccessedPartitionKeys);
        let requests = most.map_or(0, |most| most.counted.requests);
        result.record(
            (requests < queries).then(|| format!("only {requests} of {queries} queries for one key were counted")),
        );
        result
    })
}

pub(super) fn late_attempt(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, pk) = (ScenarioResult::default(), ctx.pk(1, true));
        let leader = ctx.wait_stable("key 0").await.leader;
        let (through, network) = (ctx.others(leader)[0], ctx.cluster.network.clone());
        // This write makes the forwarding node learn which node is the leader.
        ctx.put_next(through, "key 0", WRITE_TIMEOUT).await;
        network.set_conditions(NetworkConditions {
            late_per_mille: 1_000,
            loss_per_mille: 0,
            ..NetworkConditions::default()
        });
        network.cut(through, leader);
        let healing = async {
            sleep(Duration::from_millis(50)).await;
            network.heal(through, leader);
        };
        let (answer, ()) = tokio::join!(ctx.put_if_exists(through, &pk), healing);
        // Create the item so that the write's condition now holds, and then let the write's delayed first attempt
        // arrive.
        if answer.is_some_and(|answer| is_condition_refused(&answer)) && ctx.put_next(leader, &pk, WRITE_TIMEOUT).await
        {
            network.heal_all();
            sleep(WRITE_TIMEOUT).await;
            result.record(check_eq(
                "value after a refused write",
                ctx.read(leader, &pk, LONG_TIMEOUT).await,
                Some(ctx.last()),
            ));
        }
        result
    })
}
