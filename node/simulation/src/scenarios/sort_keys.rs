//! Scenarios in which one partition key splits and merges by sort key.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, number, poll_until, request_ok, with},
    context::{ScenarioContext, TABLE_NODES, never_quiescent, run_scenario},
};
use crate::resize::{merge_at, propose, split_at};
use serde_json::{Value as Json, json};
use stator_catalog::{Catalog, Change, ResizeChange, Resizes};
use stator_dynamodb_model::api::Operation;
use stator_item::{KeyPart, KeyPosition, Number, TableId};
use std::{cell::Cell, time::Duration};
use tokio::time::sleep;

const TABLE: &str = "sorted";
/// The value of the partition key, in the table and in its index.
pub(super) const HASH: &str = "a";
const ITEMS: u64 = 40;
/// Whether each step is a split, and the sort key at which it cuts or whose partition merges with the next. One
/// partition stays empty.
const STEPS: [(bool, u64); 7] = [(true, 20), (true, 10), (true, 50), (false, 10), (true, 25), (false, 0), (false, 25)];

pub(super) fn position(sort_key: u64) -> KeyPosition {
    KeyPosition::of(&[KeyPart::String(HASH.to_owned())], &[KeyPart::Number(Number::from_u64(sort_key))])
}

/// Creates the table with one partition, and returns its description.
async fn create(ctx: &mut ScenarioContext) -> Json {
    let index = json!({"IndexName": "by-g", "KeySchema": keys(&["g", "sk"]), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({
        "TableName": TABLE, "KeySchema": keys(&["pk", "sk"]), "GlobalSecondaryIndexes": [index],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "N"), ("g", "S")]),
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"},
    });
    create_test_table(ctx, table).await
}

fn key(sort_key: u64) -> Json {
    json!({"pk": {"S": HASH}, "sk": number(sort_key)})
}

/// Sets `v` in all items with one transaction, whose first item is in the middle. A repetition has no effect.
async fn write_all(ctx: &ScenarioContext, v: usize) {
    let item = |n: u64| with(key((n + 22) % ITEMS), json!({"g": {"S": HASH}, "v": number(v)}));
    let puts: Vec<Json> = (0..ITEMS).map(|n| json!({"Put": {"TableName": TABLE, "Item": item(n)}})).collect();
    let transaction = json!({"TransactItems": puts, "ClientRequestToken": format!("write-{v}")});
    request_ok(ctx, Operation::TransactWriteItems, transaction).await;
}

/// Reads all pages of a Query, Scan or SELECT, and returns the sort keys. `resume` names the members of the reply and
/// of the request that link the pages.
async fn read(ctx: &ScenarioContext, operation: Operation, mut request: Json, resume: [&str; 2]) -> Vec<u64> {
    let mut found = Vec::new();
    loop {
        let page = request_ok(ctx, operation, request.clone()).await;
        let items = page["Items"].as_array().into_iter().flatten();
        found.extend(items.filter_map(|item| item["sk"]["N"].as_str()?.parse::<u64>().ok()));
        let Some(last) = page.get(resume[0]) else { return found };
        request[resume[1]] = last.clone();
    }
}

/// Reads the items in every way. `source` has the members that name the table or index, whose partition key is `hash`.
async fn check_reads(ctx: &ScenarioContext, source: &Json, hash: &str) -> Option<String> {
    const BY_KEY: [&str; 2] = ["LastEvaluatedKey", "ExclusiveStartKey"];
    let query = |condition: &str, values: Json| {
        let (condition, values) = (format!("{hash} = :h{condition}"), with(values, json!({":h": {"S": HASH}})));
        with(source.clone(), json!({"KeyConditionExpression": condition, "ExpressionAttributeValues": values}))
    };
    let (whole, mut wrong) = (query("", json!({})), None);
    let between = query(" AND sk BETWEEN :a AND :b", json!({":a": number(9), ":b": number(25)}));
    let below = query(" AND sk < :b", json!({":b": number(20)}));
    for (request, sort_keys, limit) in [(&whole, 0..ITEMS, 10), (&between, 9..26, 7), (&below, 0..20, 99)] {
        for is_forward in [true, false] {
            let request = with(request.clone(), json!({"Limit": limit, "ScanIndexForward": is_forward}));
            let expected: Vec<u64> =
                if is_forward { sort_keys.clone().collect() } else { sort_keys.clone().rev().collect() };
            let found = read(ctx, Operation::Query, request.clone(), BY_KEY).await;
            wrong = wrong.or(check_eq(&request.to_string(), found, expected));
        }
    }
    let count = with(whole, json!({"Select": "COUNT", "ReturnConsumedCapacity": "TOTAL"}));
    let counted = request_ok(ctx, Operation::Query, count).await;
    let units = if source["ConsistentRead"] == true { 1.0 } else { 0.5 };
    let found = (counted["Count"].as_u64(), counted["ConsumedCapacity"]["CapacityUnits"].as_f64());
    let scanned = read(ctx, Operation::Scan, with(source.clone(), json!({"Limit": 15})), BY_KEY).await;
    let index = source["IndexName"].as_str().map(|index| format!(".\"{index}\"")).unwrap_or_default();
    let statement = format!("SELECT * FROM \"{TABLE}\"{index} WHERE {hash} = '{HASH}' AND sk > 4 ORDER BY sk DESC");
    let select = json!({"Statement": statement, "Limit": 12, "ConsistentRead": index.is_empty()});
    let selected = read(ctx, Operation::ExecuteStatement, select, ["NextToken"; 2]).await;
    wrong
        .or(check_eq("count and capacity", found, (Some(ITEMS), Some(units))))
        .or(check_eq("Scan", scanned, (0..ITEMS).collect()))
        .or(check_eq("SELECT", selected, (5..ITEMS).rev().collect()))
}

/// Takes a step in the table or index `rows`. With `crashes`, a node crashes and restarts during the first attempt.
async fn resize(ctx: &ScenarioContext, rows: TableId, (is_split, sort_key): (bool, u64), crashes: bool) {
    let (cluster, cut) = (&ctx.cluster, position(sort_key));
    let owner = |at| cluster.newest_catalog()?.routing().partition(rows, at).cloned();
    let source = owner(cut).expect("each key has a partition");
    if crashes {
        let change = match source.span.last.next().and_then(owner).filter(|_| !is_split) {
            Some(right) => ResizeChange::PlanMerge { left: source.id, right: right.id },
            None => ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut },
        };
        propose(cluster.node(TABLE_NODES[0]).expect("the node is running"), Change::Resize(change));
        sleep(cluster.world.with_rng(|rng| rng.between(Duration::ZERO, Duration::from_millis(200)))).await;
        let crashed = TABLE_NODES[cluster.world.with_rng(|rng| rng.below(3)) as usize];
        cluster.crash(crashed);
        sleep(Duration::from_secs(1)).await;
        cluster.start(crashed).await.expect("the node restarts");
        sleep(Duration::from_secs(5)).await;
        ctx.wait_for_catalog("the resize to end", |catalog: &Catalog| !Resizes(catalog).has_plan(rows)).await;
    }
    if owner(cut).is_some_and(|now| now.id == source.id) {
        let is_done = if is_split { split_at(cluster, rows, cut).await } else { merge_at(cluster, rows, cut).await };
        assert!(is_done, "timed out resizing at the sort key {sort_key}");
    }
}

/// Takes all steps. During each, a transaction writes all items, and `check` runs again and again.
async fn take_steps(ctx: &ScenarioContext, rows: TableId, check: impl AsyncFn() -> Option<String>) -> ScenarioResult {
    let mut result = ScenarioResult::default();
    write_all(ctx, 0).await;
    sleep(Duration::from_secs(5)).await;
    for (number, step) in STEPS.into_iter().enumerate() {
        let is_done = Cell::new(false);
        let resizing = async {
            // The first split flushes the rows, so that an eventually consistent read after a crash finds all items.
            resize(ctx, rows, step, number > 0).await;
            is_done.set(true);
        };
        let checking = async {
            while !is_done.get() {
                result.record(check().await);
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::join!(resizing, checking, write_all(ctx, number + 1));
        result.record(check().await);
    }
    let catalog = ctx.cluster.newest_catalog().expect("a node is up");
    let firsts: Vec<_> = catalog.routing().partitions(rows).map(|partition| partition.span.first).collect();
    result.record(check_eq("the partitions' first positions", firsts, vec![KeyPosition::MIN, position(25)]));
    result
}

/// Waits until the index has the last write of every item, and checks all replicas.
async fn check_index(ctx: &ScenarioContext, result: &mut ScenarioResult) {
    let latest = json!({
        "TableName": TABLE, "IndexName": "by-g", "KeyConditionExpression": "g = :h", "FilterExpression": "v = :v",
        "ExpressionAttributeValues": {":h": {"S": HASH}, ":v": number(STEPS.len())},
    });
    poll_until(ctx, Operation::Query, latest, |page| page["Count"] == ITEMS).await;
    result.violations.extend(crate::replicas::integrity_errors(&ctx.cluster));
}

fn run(seed: u64, scenario: impl AsyncFnOnce(&ScenarioContext, Json) -> ScenarioResult) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    run_scenario(seed, settings, async |ctx| {
        let described = create(ctx).await;
        let mut result = scenario(ctx, described).await;
        check_index(ctx, &mut result).await;
        result
    })
}

pub(super) fn of_index(seed: u64) -> ScenarioResult {
    run(seed, async |ctx, _| {
        let catalog = ctx.cluster.newest_catalog().expect("a node is up");
        let index = catalog.table_by_id(ctx.table).expect("the table was created").global_indexes[0].id;
        let source = json!({"TableName": TABLE, "IndexName": "by-g"});
        take_steps(ctx, index, async || check_reads(ctx, &source, "g").await).await
    })
}

pub(super) fn of_table(seed: u64) -> ScenarioResult {
    run(seed, async |ctx, described| {
        let source = json!({"TableName": TABLE, "ConsistentRead": true});
        let gets = [0, ITEMS - 1].map(|sort_key| json!({"Get": {"TableName": TABLE, "Key": key(sort_key)}}));
        let check = async || {
            let got = request_ok(ctx, Operation::TransactGetItems, json!({"TransactItems": gets})).await;
            let [first, last] = [0, 1].map(|at: usize| got["Responses"][at]["Item"]["v"].clone());
            check_eq("values at both ends", first, last).or(check_reads(ctx, &source, "pk").await)
        };
        let mut result = take_steps(ctx, ctx.table, check).await;
        // The request token has followed the transaction's first item through all steps.
        write_all(ctx, 0).await;
        let found = super::streams::values(ctx, &json!({"StreamArn": described["LatestStreamArn"]})).await;
        let in_order: Vec<Json> = (0..=STEPS.len()).map(number).collect();
        result.record(check_eq("values in the stream", found, vec![in_order; ITEMS as usize]));
        result
    })
}
