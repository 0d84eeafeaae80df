//! Scenarios in which a table or its global index is resized, or a message is delayed, while changes are on their way
//! to the index.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, number, poll_until, request_ok, with},
    context::{ELECTED_WITHIN, LONG_TIMEOUT, ScenarioContext, key, never_quiescent, run_scenario},
};
use crate::network::NetworkConditions;
use serde_json::json;
use stator_catalog::{Catalog, Resizes};
use stator_dynamodb_model::api::Operation;
use stator_item::{KeyPart, NodeId, Number, PartitionId, TableId, Token};
use std::{ops::Range, time::Duration};

const TABLE: &str = "indexed";
/// The nodes with the index's replicas. The table's are on nodes 1 to 3.
const INDEX_NODES: [NodeId; 3] = [NodeId(3), NodeId(4), NodeId(5)];
/// Time within which an index has all changes once nothing prevents their delivery.
const DELIVERED_WITHIN: Duration = Duration::from_secs(20);

/// Runs a scenario on five nodes, with a table and a global index of one partition each. Passes the index's id.
fn run_with_index(
    seed: u64,
    scenario: impl AsyncFnOnce(&mut ScenarioContext, TableId) -> ScenarioResult,
) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    run_scenario(seed, settings, async |ctx| {
        let index = json!({"IndexName": "by-n", "KeySchema": keys(&["n"]), "Projection": {"ProjectionType": "ALL"}});
        let table = json!({
            "TableName": TABLE, "KeySchema": keys(&["pk"]), "GlobalSecondaryIndexes": [index],
            "AttributeDefinitions": attributes(&[("pk", "S"), ("n", "N")]),
        });
        create_test_table(ctx, table).await;
        ctx.grow_to_five().await;
        let (table, catalog) = (ctx.table, ctx.cluster.newest_catalog().expect("a node is up"));
        let index = catalog.table_by_id(table).expect("the table was created").global_indexes[0].id;
        ctx.table = index;
        ctx.move_to("any", INDEX_NODES.map(|node| node.0)).await;
        ctx.table = table;
        let mut result = scenario(ctx, index).await;
        result.violations.extend(crate::replicas::integrity_errors(&ctx.cluster));
        result
    })
}

fn indexed_item(n: u32) -> serde_json::Value {
    with(key(&format!("key {n}")), json!({"n": number(n)}))
}

async fn put_indexed(ctx: &ScenarioContext, numbers: Range<u32>) {
    for n in numbers {
        request_ok(ctx, Operation::PutItem, json!({"TableName": TABLE, "Item": indexed_item(n)})).await;
    }
}

async fn check_entries(ctx: &ScenarioContext, expected: u32) -> Option<String> {
    tokio::time::sleep(DELIVERED_WITHIN).await;
    let scan = json!({"TableName": TABLE, "IndexName": "by-n", "Select": "COUNT"});
    check_eq("entries in the index", &request_ok(ctx, Operation::Scan, scan).await["Count"], &json!(expected))
}

fn partitions(ctx: &ScenarioContext) -> Vec<PartitionId> {
    let catalog = ctx.cluster.newest_catalog().expect("a node is up");
    catalog.routing().partitions(ctx.table).map(|partition| partition.id).collect()
}

/// Crashes two of the index's three nodes, so that it receives nothing.
fn stop_index(ctx: &ScenarioContext) {
    for node in &INDEX_NODES[1..] {
        ctx.cluster.crash(*node);
    }
}

async fn start_index(ctx: &ScenarioContext, result: &mut ScenarioResult) {
    for node in &INDEX_NODES[1..] {
        ctx.restart(*node, result).await;
    }
}

/// A table splits, and later merges, with changes that the index does not have yet. Then the successors can reach the
/// index long before their predecessors can. The index must still get all changes.
pub(super) fn successor_ahead(seed: u64) -> ScenarioResult {
    run_with_index(seed, async |ctx, _| {
        let mut result = ScenarioResult::default();
        for (is_merge, first) in [(false, 0), (true, 16)] {
            let sources = partitions(ctx);
            stop_index(ctx);
            put_indexed(ctx, first..first + 8).await;
            let token = Token::MIN;
            let is_done = if is_merge { ctx.merge(ctx.table, token).await } else { ctx.split(ctx.table, token).await };
            assert!(is_done, "timed out resizing the table");
            put_indexed(ctx, first + 8..first + 16).await;
            for (partitions, leader) in [(sources, NodeId(1)), (partitions(ctx), NodeId(2))] {
                for partition in partitions {
                    ctx.make_leader(partition, leader).await;
                }
            }
            INDEX_NODES.into_iter().for_each(|node| ctx.cluster.network.cut(NodeId(1), node));
            start_index(ctx, &mut result).await;
            tokio::time::sleep(DELIVERED_WITHIN).await;
            ctx.cluster.network.heal_all();
            result.record(check_entries(ctx, first + 16).await);
        }
        result
    })
}

pub(super) fn index_splits_during_delivery(seed: u64) -> ScenarioResult {
    resize_during_delivery(seed, false)
}

pub(super) fn index_merges_during_delivery(seed: u64) -> ScenarioResult {
    resize_during_delivery(seed, true)
}

/// An index is resized while a batch with rows for both its halves is on its way. Both must get their rows, and accept
/// the deliveries that follow.
fn resize_during_delivery(seed: u64, is_merge: bool) -> ScenarioResult {
    run_with_index(seed, async |ctx, index| {
        let (mut result, source) = (ScenarioResult::default(), NodeId(1));
        assert!(!is_merge || ctx.split(index, Token::MIN).await, "timed out splitting the index");
        ctx.make_leader(ctx.partition_of("any"), source).await;
        INDEX_NODES.into_iter().for_each(|node| ctx.cluster.network.cut(source, node));
        // The catalog needs a new leader if the source's node was its leader.
        tokio::time::sleep(ELECTED_WITHIN).await;
        let puts: Vec<_> = (0..16).map(|n| json!({"Put": {"TableName": TABLE, "Item": indexed_item(n)}})).collect();
        ctx.ask(source, Operation::TransactWriteItems, json!({"TransactItems": puts}), LONG_TIMEOUT).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        let is_done = if is_merge { ctx.merge(index, Token::MIN).await } else { ctx.split(index, Token::MIN).await };
        assert!(is_done, "timed out resizing the index");
        ctx.cluster.network.heal_all();
        tokio::time::sleep(DELIVERED_WITHIN).await;
        put_indexed(ctx, 16..32).await;
        result.record(check_entries(ctx, 32).await);
        result
    })
}

/// One half of an index has no majority. The other half must get each change within a second, also after it has split,
/// and the first must get all of its own when it is back.
pub(super) fn index_partition_down(seed: u64) -> ScenarioResult {
    run_with_index(seed, async |ctx, index| {
        let (mut result, table) = (ScenarioResult::default(), ctx.table);
        assert!(ctx.split(index, Token::MIN).await, "timed out splitting the index");
        ctx.table = index;
        ctx.move_to("any", [3, 1, 2]).await;
        ctx.table = table;
        let available = Token::of(&KeyPart::String("any".into()));
        let is_available =
            |n: &u32| Token::of(&KeyPart::Number(Number::from_u64((*n).into()))).0 >> 63 == available.0 >> 63;
        stop_index(ctx);
        put_indexed(ctx, 0..16).await;
        tokio::time::sleep(ELECTED_WITHIN).await;
        for n in 16..48 {
            assert!(n != 32 || ctx.split(index, available).await, "timed out splitting the available half");
            put_indexed(ctx, n..n + 1).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            if is_available(&n) {
                let query = json!({
                    "TableName": TABLE, "IndexName": "by-n", "KeyConditionExpression": "n = :n",
                    "ExpressionAttributeValues": {":n": number(n)},
                });
                let found = request_ok(ctx, Operation::Query, query).await;
                result.record(check_eq(&format!("entries of item {n}"), &found["Count"], &json!(1)));
            }
        }
        start_index(ctx, &mut result).await;
        result.record(check_entries(ctx, 48).await);
        result
    })
}

/// An index is deleted while a retired partition still has changes for it. That partition must be deleted too.
pub(super) fn index_deleted_after_split(seed: u64) -> ScenarioResult {
    run_with_index(seed, async |ctx, _| {
        let mut result = ScenarioResult::default();
        stop_index(ctx);
        put_indexed(ctx, 0..8).await;
        assert!(ctx.split(ctx.table, Token::MIN).await, "timed out splitting the table");
        let delete = json!({"TableName": TABLE, "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "by-n"}}]});
        request_ok(ctx, Operation::UpdateTable, delete).await;
        tokio::time::sleep(DELIVERED_WITHIN).await;
        start_index(ctx, &mut result).await;
        let is_gone = |table: &serde_json::Value| table["Table"]["GlobalSecondaryIndexes"].is_null();
        poll_until(ctx, Operation::DescribeTable, json!({"TableName": TABLE}), is_gone).await;
        let table = ctx.table;
        let is_deleted = |catalog: &Catalog| Resizes(catalog).retired(table).next().is_none();
        ctx.wait_for_catalog("the deletion of the retired partition", is_deleted).await;
        result.record(None);
        result
    })
}

/// The first attempt of a delivery is held back until its retry and a later change of the same item have arrived. It
/// must not restore the item's old entry.
pub(super) fn late_delivery(seed: u64) -> ScenarioResult {
    run_with_index(seed, async |ctx, index| {
        let (mut result, source, receiver) = (ScenarioResult::default(), NodeId(1), NodeId(4));
        let (catalog, network) = (ctx.cluster.newest_catalog().expect("a node is up"), ctx.cluster.network.clone());
        let of_index = catalog.routing().partition(index, Token::MIN.start()).expect("the index has a partition").id;
        let put = |n: u32| json!({"TableName": TABLE, "Item": with(key("any"), json!({"n": number(n)}))});
        ctx.make_leader(ctx.partition_of("any"), source).await;
        ctx.make_leader(of_index, receiver).await;
        network.set_conditions(NetworkConditions {
            late_per_mille: 1_000,
            loss_per_mille: 0,
            ..NetworkConditions::default()
        });
        network.cut(source, receiver);
        ctx.ask(source, Operation::PutItem, put(1), LONG_TIMEOUT).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        network.heal(source, receiver);
        request_ok(ctx, Operation::PutItem, put(2)).await;
        tokio::time::sleep(ELECTED_WITHIN).await;
        network.heal_all();
        result.record(check_entries(ctx, 1).await);
        result
    })
}
