//! Scenarios in which partitions split or merge in the middle of a request that spans several items.

use super::{
    ScenarioResult,
    api_client::{attributes, check_eq, create_test_table, keys, number, poll_until, request_ok, with},
    context::{
        LONG_TIMEOUT, ScenarioContext, TABLE_NODES, WRITE_TIMEOUT, key, never_quiescent, number_in, run_scenario,
    },
};
use crate::network::RequestPhase;
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;
use stator_environment::Service;
use stator_item::{KeyPart, NodeId, Token};
use std::{sync::Arc, time::Duration};

/// The node that receives the requests. It has no replica of the table, so all its commands go over the network.
const COORDINATOR: NodeId = NodeId(4);
/// Time within which transaction recovery has finished every abandoned transaction.
const RECOVERED_WITHIN: Duration = Duration::from_secs(20);
/// One token of each of the test table's two partitions.
const HALVES: [Token; 2] = [Token(0), Token(1 << 63)];

/// Returns one key in each quarter of the tokens. A split of the table's two partitions separates all four.
fn quarter_keys() -> [String; 4] {
    let quarter_of = |pk: &String| Token::of(&KeyPart::String(pk.clone())).0 >> 62;
    [0, 1, 2, 3].map(|quarter| {
        let mut all = (0..u32::MAX).map(|number| format!("key {number}"));
        all.find(|pk| quarter_of(pk) == quarter).expect("each quarter has keys")
    })
}

/// Builds a transaction that adds 1 to each item.
fn increment(pks: &[String]) -> Json {
    let update = |pk: &String| {
        json!({"Update": {
            "TableName": ScenarioContext::TABLE, "Key": key(pk), "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": {":one": number(1)},
        }})
    };
    json!({"TransactItems": pks.iter().map(update).collect::<Json>()})
}

async fn values(ctx: &ScenarioContext, pks: &[String]) -> Vec<u32> {
    let mut values = Vec::new();
    for pk in pks {
        let item = request_ok(ctx, Operation::GetItem, ScenarioContext::get(pk)).await;
        values.extend(number_in((200, item)));
    }
    values
}

/// Splits both halves of the table, or merges them back.
async fn resize_halves(ctx: &ScenarioContext, is_merge: bool) {
    for token in HALVES {
        let is_done = if is_merge { ctx.merge(ctx.table, token).await } else { ctx.split(ctx.table, token).await };
        assert!(is_done, "timed out resizing the partition of {token:?}");
    }
}

/// A participant with two intents splits after it has prepared and before it receives `Finish`. Both successors must
/// apply their intent.
pub(super) fn split_before_finish(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, pks, leaders) = (ScenarioResult::default(), quarter_keys(), [NodeId(1), NodeId(2)]);
        assert_eq!(ctx.cluster.add(1.0).await, Ok(COORDINATOR));
        for (pk, leader) in [&pks[0], &pks[2]].into_iter().zip(leaders) {
            ctx.make_leader(ctx.partition_of(pk), leader).await;
            // This read makes the coordinator learn which node is the leader.
            ctx.read(COORDINATOR, pk, WRITE_TIMEOUT).await;
        }
        let network = Arc::downgrade(&ctx.cluster.network);
        ctx.cluster.network.observe(Some(Arc::new(move |from, to, service, phase| {
            if (from, to, service, phase) == (COORDINATOR, leaders[0], Service::Forward, RequestPhase::Handled)
                && let Some(network) = network.upgrade()
            {
                // The home has committed, so the participant has prepared.
                TABLE_NODES.into_iter().for_each(|node| network.cut(COORDINATOR, node));
            }
        })));
        let Some(written) = ctx.start_request(COORDINATOR, Operation::TransactWriteItems, increment(&pks)) else {
            return result;
        };
        poll_until(ctx, Operation::GetItem, ScenarioContext::get(&pks[0]), |got| !got["Item"].is_null()).await;
        ctx.cluster.network.observe(None);
        assert!(ctx.split(ctx.table, HALVES[1]).await, "timed out splitting the participant");
        ctx.cluster.network.heal_all();
        if matches!(ctx.await_response(written, LONG_TIMEOUT).await, Some((200, _))) {
            tokio::time::sleep(RECOVERED_WITHIN).await;
            result.record(check_eq("the items of a committed transaction", values(ctx, &pks).await, vec![1; 4]));
        }
        result
    })
}

/// A transaction's commands or their replies are lost until its partitions have split or merged. The coordinator's
/// retries must apply it exactly once.
pub(super) fn resize_during_transaction(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, keys) = (ScenarioResult::default(), quarter_keys());
        assert_eq!(ctx.cluster.add(1.0).await, Ok(COORDINATOR));
        for (pks, are_replies_lost) in [(&keys[..2], false), (&keys[..2], true), (&keys[..], false), (&keys[..], true)]
        {
            for is_merge in [false, true] {
                for pk in pks {
                    ctx.read(COORDINATOR, pk, LONG_TIMEOUT).await;
                }
                let expected: Vec<u32> = values(ctx, pks).await.iter().map(|value| value + 1).collect();
                for node in TABLE_NODES {
                    let (from, to) = if are_replies_lost { (node, COORDINATOR) } else { (COORDINATOR, node) };
                    ctx.cluster.network.cut(from, to);
                }
                let written = ctx.start_request(COORDINATOR, Operation::TransactWriteItems, increment(pks));
                resize_halves(ctx, is_merge).await;
                ctx.cluster.network.heal_all();
                let Some(written) = written else { return result };
                match ctx.await_response(written, LONG_TIMEOUT).await {
                    Some((200, _)) => result.record(check_eq("the counters", values(ctx, pks).await, expected)),
                    // The request timed out before the partitions had been resized.
                    None | Some((500.., _)) => tokio::time::sleep(RECOVERED_WITHIN).await,
                    Some(other) => result.record(Some(format!("a resize cancelled a transaction: {other:?}"))),
                }
            }
        }
        result
    })
}

/// Committed transactions are retried with their request tokens after a split, and again after a merge.
pub(super) fn retry_after_resize(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, pks) = (ScenarioResult::default(), quarter_keys());
        // Each transaction has its first item in another quarter. Two begin in one partition, and two in both.
        let pairs = [[0, 1], [1, 2], [2, 0], [3, 2]].map(|pair| pair.map(|quarter| pks[quarter].clone()));
        for is_merge in [None, Some(false), Some(true)] {
            if let Some(is_merge) = is_merge {
                resize_halves(ctx, is_merge).await;
            }
            for pair in &pairs {
                let request = with(increment(pair), json!({"ClientRequestToken": pair[0]}));
                request_ok(ctx, Operation::TransactWriteItems, request).await;
            }
            result.record(check_eq("the counters after retries", values(ctx, &pks).await, vec![2, 2, 3, 1]));
        }
        result
    })
}

/// Reads that span a partition are sent to it by a node that does not know yet that it has split. They must return the
/// items of both successors.
pub(super) fn split_during_reads(seed: u64) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.cluster.partitions_of_new_table = Some(1);
    run_scenario(seed, settings, async |ctx| {
        let (mut result, pks) = (ScenarioResult::default(), quarter_keys());
        let of_table = |body: Json| with(body, json!({"TableName": "places"}));
        let index = json!({
            "IndexName": "near", "VectorAttribute": {"AttributeName": "place"}, "Dimensions": 1,
            "DistanceFunction": "EUCLIDEAN", "Projection": {"ProjectionType": "ALL"},
        });
        let table = json!({
            "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]), "VectorIndexes": [index],
        });
        create_test_table(ctx, of_table(table)).await;
        assert_eq!(ctx.cluster.add(1.0).await, Ok(COORDINATOR));
        for pk in &pks {
            let item = with(key(pk), json!({"place": {"L": [number(1)]}}));
            request_ok(ctx, Operation::PutItem, of_table(json!({"Item": item}))).await;
        }
        let search = of_table(json!({"IndexName": "near", "SearchVector": [number(1)], "TopK": 10}));
        let count = |list: &Json| list.as_array().map_or(0, |all| all.iter().filter(|one| **one != json!({})).count());
        poll_until(ctx, Operation::SearchVectors, search.clone(), |found| count(&found["SearchResults"]) == 4).await;
        let gets: Json = pks.iter().map(|pk| json!({"Get": of_table(json!({"Key": key(pk)}))})).collect();
        let catalog = ctx.cluster.newest_catalog().expect("a node is up");
        let index = catalog.table_by_id(ctx.table).expect("the table was created").global_indexes[0].id;
        // Let every replica apply the items, because the search may read any of them.
        tokio::time::sleep(Duration::from_secs(2)).await;

        TABLE_NODES.into_iter().for_each(|node| ctx.cluster.network.cut(COORDINATOR, node));
        let started = [
            (Operation::Scan, of_table(json!({"ConsistentRead": true})), "Items"),
            (Operation::SearchVectors, search, "SearchResults"),
            (Operation::TransactGetItems, json!({"TransactItems": gets}), "Responses"),
        ]
        .map(|(operation, body, list)| (ctx.start_request(COORDINATOR, operation, body), list));
        for table in [ctx.table, index] {
            assert!(ctx.split(table, Token::MIN).await, "timed out splitting a partition");
        }
        ctx.cluster.network.heal_all();
        for (pending, list) in started {
            let Some(pending) = pending else { continue };
            if let Some((200, reply)) = ctx.await_response(pending, LONG_TIMEOUT).await {
                result.record(check_eq(list, count(&reply[list]), 4));
            }
        }
        result
    })
}
