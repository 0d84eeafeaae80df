//! Scenarios about the number of partitions: it follows the cluster and its load, and the cost of a request does not
//! follow it.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, check_refused, create_test_table, keys, number, poll_until, request_ok, with},
    context::{LONG_TIMEOUT, ScenarioContext, key, run_scenario, run_scenario_on},
};
use crate::replicas::{integrity_errors, rows_of};
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_balancer::{Mode, Settings};
use stator_catalog::SystemTable;
use stator_dynamodb_model::api::{Operation, operation::SCAN_PARTITIONS_MAX};
use stator_environment::Family;
use stator_item::{NodeId, PartitionId, TableId};
use std::time::Duration;
use tokio::time::sleep;

const TABLE: &str = "indexed";
const FIRST: NodeId = NodeId(1);

fn with_partitions(count: u64) -> AllSettings {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(count);
    settings
}

fn of_table(body: Json) -> Json {
    with(body, json!({"TableName": TABLE}))
}

fn indexed_table() -> Json {
    let index = json!({"IndexName": "by-n", "KeySchema": keys(&["n"]), "Projection": {"ProjectionType": "ALL"}});
    of_table(json!({
        "KeySchema": keys(&["pk"]), "GlobalSecondaryIndexes": [index],
        "AttributeDefinitions": attributes(&[("pk", "S"), ("n", "N")]),
    }))
}

async fn put(ctx: &ScenarioContext, n: usize) {
    let item = with(key(&format!("key {n}")), json!({"n": number(n), "place": {"L": [number(n)]}}));
    request_ok(ctx, Operation::PutItem, of_table(json!({"Item": item}))).await;
}

fn partitions_count(ctx: &ScenarioContext, table: TableId) -> usize {
    ctx.cluster.newest_catalog().expect("a node is up").routing().partitions(table).count()
}

/// Returns the number of Raft entries in all partitions, once background work has ended.
async fn entries_count(ctx: &ScenarioContext) -> u64 {
    sleep(Duration::from_secs(3)).await;
    let report = ctx.cluster.node(FIRST).expect("the node is running").report_of(FIRST).await.unwrap_or_default();
    report.replicas.iter().filter(|one| one.partition != PartitionId::CATALOG).map(|one| one.last_index).sum()
}

/// A write needs its own entry, a delivery and at most one save of the cursor.
pub(super) fn indexed_write_cost(seed: u64) -> ScenarioResult {
    const WRITES: usize = 16;
    let mut all = ScenarioResult::default();
    for count in [1, 32] {
        let result = run_scenario_on(&[FIRST], seed, with_partitions(count), async |ctx| {
            let mut result = ScenarioResult::default();
            create_test_table(ctx, indexed_table()).await;
            let before = entries_count(ctx).await;
            for n in 0..WRITES {
                put(ctx, n).await;
                sleep(Duration::from_millis(250)).await;
            }
            let each = (entries_count(ctx).await - before) as f64 / WRITES as f64;
            let is_right = (2.0..=3.5).contains(&each);
            result.record((!is_right).then(|| format!("a write took {each} entries with {count} partitions")));
            result
        });
        all.checks += result.checks;
        all.violations.extend(result.violations);
    }
    all
}

/// A Scan needs a second page for the partitions beyond its limit, even without an item, and returns each item once.
pub(super) fn sparse_scan(seed: u64) -> ScenarioResult {
    run_scenario_on(&[FIRST], seed, with_partitions(SCAN_PARTITIONS_MAX as u64 + 8), async |ctx| {
        let mut result = ScenarioResult::default();
        create_test_table(ctx, indexed_table()).await;
        for items in [0, 40] {
            for n in 0..items {
                put(ctx, n).await;
            }
            sleep(Duration::from_secs(1)).await;
            for mut scan in [json!({}), json!({"IndexName": "by-n"})].map(of_table) {
                let (mut pages, mut found) = (0, 0);
                while pages == 0 || !scan["ExclusiveStartKey"].is_null() && pages < 10 {
                    let mut page = request_ok(ctx, Operation::Scan, scan.clone()).await;
                    (pages, found) = (pages + 1, found + page["Count"].as_u64().unwrap_or(0));
                    scan["ExclusiveStartKey"] = page["LastEvaluatedKey"].take();
                }
                result.record(check_eq(&format!("(pages, items) of {scan}"), (pages, found), (2, items as u64)));
            }
        }
        result
    })
}

/// The indexes merge although their table has a stream, and keep all entries.
pub(super) fn cold_indexes(seed: u64) -> ScenarioResult {
    const ITEMS: usize = 40;
    let mut settings = with_partitions(4);
    let (interval, merge_after) = (Duration::from_millis(400), Duration::from_secs(5));
    settings.jobs.balancer = Settings { mode: Mode::All, interval, merge_after, ..Settings::automatic() };
    run_scenario(seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        let near = json!({
            "IndexName": "near", "VectorAttribute": {"AttributeName": "place"}, "Dimensions": 1,
            "DistanceFunction": "EUCLIDEAN", "Projection": {"ProjectionType": "ALL"},
        });
        let stream = json!({"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"});
        create_test_table(ctx, with(indexed_table(), json!({"VectorIndexes": [near], "StreamSpecification": stream})))
            .await;
        for n in 0..ITEMS {
            put(ctx, n).await;
            sleep(Duration::from_millis(500)).await;
        }
        let catalog = ctx.cluster.newest_catalog().expect("a node is up");
        for index in &catalog.table_by_id(ctx.table).expect("the table was created").global_indexes {
            let has_merged = ctx.wait_until(LONG_TIMEOUT, |ctx| partitions_count(ctx, index.id) == 1).await;
            result.record((!has_merged).then(|| format!("the idle index {} has not merged", index.name)));
        }
        poll_until(ctx, Operation::Scan, of_table(json!({"IndexName": "by-n"})), |page| page["Count"] == ITEMS).await;
        let search = of_table(json!({"IndexName": "near", "SearchVector": [number(0)], "TopK": 2 * ITEMS}));
        let has_all = |found: &Json| found["SearchResults"].as_array().is_some_and(|all| all.len() == ITEMS);
        poll_until(ctx, Operation::SearchVectors, search, has_all).await;
        result.violations.extend(integrity_errors(&ctx.cluster));
        result
    })
}

/// Request tokens expire and leave no rows. Their table then splits when nodes join, and new tokens stay valid.
pub(super) fn request_tokens_split(seed: u64) -> ScenarioResult {
    const REQUESTS: usize = 16;
    run_scenario(seed, AllSettings::default(), async |ctx| {
        let mut result = ScenarioResult::default();
        let add = |pk: &str, token: usize| {
            let update = json!({
                "TableName": ScenarioContext::TABLE, "Key": key(pk), "UpdateExpression": "ADD n :one",
                "ExpressionAttributeValues": {":one": number(1)},
            });
            json!({"TransactItems": [{"Update": update}], "ClientRequestToken": format!("token {token}")})
        };
        let add_all = async |ctx: &ScenarioContext| {
            for token in 0..REQUESTS {
                request_ok(ctx, Operation::TransactWriteItems, add("sum", token)).await;
            }
            ctx.read(FIRST, "sum", LONG_TIMEOUT).await
        };
        add_all(ctx).await;
        let catalog = ctx.cluster.newest_catalog().expect("a node is up");
        let tokens = catalog.system_table(SystemTable::RequestTokens).expect("a token was claimed").id;
        sleep(Duration::from_secs(680)).await;
        let rows = ctx.cluster.rows(FIRST).expect("the node has rows");
        result.record(check_eq("rows after expiry", rows_of(&*rows, Family::Items, &[ctx.table.0, tokens.0]).len(), 1));
        result.record(check_eq("the sum after expiry", add_all(ctx).await, Some(2 * REQUESTS as u32)));
        ctx.grow_to_five().await;
        let has_split = ctx.wait_until(LONG_TIMEOUT, |ctx| partitions_count(ctx, tokens) == 8).await;
        result.record((!has_split).then(|| "the table of request tokens has not split".to_owned()));
        result.record(check_eq("the sum after retries", add_all(ctx).await, Some(2 * REQUESTS as u32)));
        for token in 0..REQUESTS {
            let other = add("other", token);
            result
                .record(check_refused(ctx, Operation::TransactWriteItems, other, "IdempotentParameterMismatch").await);
        }
        result
    })
}
