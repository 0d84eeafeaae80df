//! Scenarios in which the partitions of a stream split and merge.

use super::{changes, create_shard, iterator, one_partition};
use crate::scenarios::{
    ScenarioResult,
    api_client::{check_eq, check_refused, number, poll_until, request_ok, with},
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario},
};
use serde_json::{Value as Json, json};
use stator_catalog::{Catalog, Resizes};
use stator_dynamodb_model::api::Operation;
use stator_dynamodb_service::tail::{Tail, TailDeps, TailError, TailFrom};
use stator_item::{NodeId, Token};
use std::{cell::Cell, collections::BTreeMap, time::Duration};
use tokio::time::timeout;

/// The stream's view type, which is also the table's name.
const TABLE: &str = "NEW_IMAGE";
const KEYS: usize = 12;
const RETENTION: Duration = Duration::from_secs(60);

async fn write_all(ctx: &ScenarioContext, v: usize) {
    for key in 0..KEYS {
        let item = json!({"pk": {"S": key.to_string()}, "v": number(v)});
        request_ok(ctx, Operation::PutItem, json!({"TableName": TABLE, "Item": item})).await;
    }
}

/// Lists the stream's shards with the further request members `more`, following all pages.
pub(super) async fn shards(ctx: &ScenarioContext, stream: &Json, more: Json) -> Vec<Json> {
    let (mut request, mut found) = (with(stream.clone(), more), Vec::new());
    loop {
        let page = request_ok(ctx, Operation::DescribeStream, request.clone()).await["StreamDescription"].take();
        found.extend(page["Shards"].as_array().into_iter().flatten().cloned());
        let Some(last) = page.get("LastEvaluatedShardId") else { return found };
        request["ExclusiveStartShardId"] = last.clone();
    }
}

fn children_filter(shard: &Json) -> Json {
    json!({"ShardFilter": {"Type": "CHILD_SHARDS", "ShardId": shard["ShardId"]}})
}

fn children(all: &[Json], parent: &Json) -> Vec<Json> {
    all.iter().filter(|shard| shard["ParentShardId"] == parent["ShardId"]).cloned().collect()
}

/// Splits the partition that owns `token`. Every listing meanwhile must show two children for each closed shard, and
/// none for an open one.
async fn split_while_listing(ctx: &ScenarioContext, stream: &Json, token: Token) -> Option<String> {
    let is_split = Cell::new(None);
    let list = async {
        while is_split.get().is_none() {
            let all = shards(ctx, stream, json!({})).await;
            let expected =
                |shard: &Json| if shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null() { 0 } else { 2 };
            if all.iter().any(|shard| children(&all, shard).len() != expected(shard)) {
                return Some(format!("a listing shows half a split: {all:?}"));
            }
        }
        None
    };
    let (violation, ()) = tokio::join!(list, async { is_split.set(Some(ctx.split(ctx.table, token).await)) });
    violation.or(check_eq("the split has finished", is_split.get(), Some(true)))
}

/// Reads the shards in the order of the listing, and returns each item's values.
pub(in crate::scenarios) async fn values(ctx: &ScenarioContext, stream: &Json) -> Vec<Vec<Json>> {
    let mut by_key: BTreeMap<String, Vec<Json>> = BTreeMap::new();
    for shard in shards(ctx, stream, json!({})).await {
        let start = iterator(ctx, stream, "TRIM_HORIZON", json!({"ShardId": shard["ShardId"]})).await;
        for change in changes(ctx, start).await {
            by_key.entry(change["Keys"].to_string()).or_default().push(change["NewImage"]["v"].clone());
        }
    }
    by_key.into_values().collect()
}

/// The sequence numbers of the records that tails have returned, by encoded key.
pub(super) type Tailed = BTreeMap<Vec<u8>, Vec<u64>>;

fn tail_deps(ctx: &ScenarioContext, id: NodeId) -> TailDeps {
    let node = ctx.cluster.node(id).expect("the node is running");
    let (partition_client, environment) = (node.partition_client(), node.environment().clone());
    TailDeps { partition_client, tables: node, environment, tails: Default::default() }
}

/// Tails the stream until it has `count` records or is idle. Returns the position from which to resume.
pub(super) async fn tail(
    ctx: &ScenarioContext,
    from: TailFrom,
    count: u64,
    tailed: &mut Tailed,
) -> Result<TailFrom, TailError> {
    let deps = tail_deps(ctx, TABLE_NODES[1]);
    let mut tail = Tail::start(&deps, TABLE, from, count).await?;
    while let Ok(Some(read)) = timeout(Duration::from_secs(2), tail.next()).await {
        for record in read?.records {
            tailed.entry(record.keys.to_vec()).or_default().push(record.sequence.0);
        }
    }
    Ok(TailFrom::Position(tail.position().clone()))
}

fn check_tailed(tailed: &Tailed, writes: usize) -> Option<String> {
    let is_complete = |numbers: &Vec<u64>| numbers.len() == writes && numbers.is_sorted_by(|one, next| one < next);
    let is_right = tailed.len() == KEYS && tailed.values().all(is_complete);
    (!is_right).then(|| format!("expected {writes} records of each item in order, got {:?}", tailed.values()))
}

pub(in crate::scenarios) fn split_stream(seed: u64) -> ScenarioResult {
    let mut settings = one_partition();
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_retention) = (Duration::from_secs(1), RETENTION);
    run_scenario(seed, settings, async |ctx| {
        let (mut result, mut tailed) = (ScenarioResult::default(), Tailed::new());
        let root = create_shard(ctx, TABLE).await;
        let (ctx, stream) = (&*ctx, &json!({"StreamArn": root["StreamArn"]}));
        write_all(ctx, 0).await;
        let early = tail(ctx, TailFrom::Beginning, 5, &mut tailed).await.expect("the tail succeeds");
        // The second split closes an empty shard.
        result.record(split_while_listing(ctx, stream, Token::MIN).await);
        result.record(split_while_listing(ctx, stream, Token::MIN).await);
        write_all(ctx, 1).await;
        result.record(split_while_listing(ctx, stream, Token::MAX).await);
        write_all(ctx, 2).await;

        let all = shards(ctx, stream, json!({})).await;
        result.record(check_eq("number of shards", all.len(), 7));
        result.record(check_eq("pages of one shard", &shards(ctx, stream, json!({"Limit": 1})).await, &all));
        for shard in &all {
            let found = shards(ctx, stream, with(children_filter(shard), json!({"Limit": 1}))).await;
            result.record(check_eq("CHILD_SHARDS", found, children(&all, shard)));
        }
        result.record(check_eq("values", values(ctx, stream).await, vec![[0, 1, 2].map(number).to_vec(); KEYS]));
        let mut position = early.clone();
        for count in [9, 1, 7, u64::MAX] {
            position = tail(ctx, position, count, &mut tailed).await.expect("the tail succeeds");
        }
        result.record(check_tailed(&tailed, 3));

        let in_root = iterator(ctx, &root, "TRIM_HORIZON", json!({})).await;
        let are_deleted = |catalog: &Catalog| Resizes(catalog).retired(ctx.table).next().is_none();
        ctx.wait_for_catalog("the retired partitions to be deleted", are_deleted).await;
        result.record(check_refused(ctx, Operation::GetRecords, in_root, "TrimmedDataAccess").await);
        let expired = tail(ctx, early, 1, &mut tailed).await;
        result.record((!matches!(expired, Err(TailError::Trimmed))).then(|| format!("an old token gave {expired:?}")));
        let parent = json!({"ShardId": all[6]["ParentShardId"]});
        let found = shards(ctx, stream, children_filter(&parent)).await;
        result.record(check_eq("children of an expired shard", found, children(&all, &parent)));

        // The streams of a deleted table include the shards of its retired partitions.
        write_all(ctx, 3).await;
        result.record(split_while_listing(ctx, stream, Token::MAX).await);
        request_ok(ctx, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        let is_disabled = |answer: &Json| answer["StreamDescription"]["StreamStatus"] == "DISABLED";
        poll_until(ctx, Operation::DescribeStream, stream.clone(), is_disabled).await;
        result.record(check_eq("shards of the deleted table", shards(ctx, stream, json!({})).await.len(), 6));
        let rest = tail(ctx, position, u64::MAX, &mut tailed).await;
        result.record(check_tailed(&tailed, 4).map(|violation| format!("{violation}; the tail gave {rest:?}")));
        result
    })
}

pub(in crate::scenarios) fn merge_stream(seed: u64) -> ScenarioResult {
    run_scenario(seed, one_partition(), async |ctx| {
        let (mut result, mut tailed) = (ScenarioResult::default(), Tailed::new());
        let root = create_shard(ctx, TABLE).await;
        let (ctx, stream) = (&*ctx, &json!({"StreamArn": root["StreamArn"]}));
        // The table gets three partitions, then one, and then two again.
        let steps = [false, false, true, true, false];
        for (v, is_merge) in steps.into_iter().enumerate() {
            let (table, token) = (ctx.table, Token::MIN);
            let is_done = if is_merge { ctx.merge(table, token).await } else { ctx.split(table, token).await };
            assert!(is_done, "timed out resizing the table");
            write_all(ctx, v).await;
        }
        let all = shards(ctx, stream, json!({})).await;
        result.record(check_eq("number of shards", all.len(), 1 + 2 + 2 + 2 + 3 + 3));
        result.record(check_eq("pages of one shard", &shards(ctx, stream, json!({"Limit": 1})).await, &all));
        for shard in &all {
            let found = shards(ctx, stream, with(children_filter(shard), json!({"Limit": 1}))).await;
            let is_open = shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null();
            result.record(check_eq("the shard has no children", found.is_empty(), is_open));
            result.record(check_eq("CHILD_SHARDS", found, children(&all, shard)));
        }
        let expected: Vec<Json> = (0..steps.len()).map(number).collect();
        result.record(check_eq("values", values(ctx, stream).await, vec![expected; KEYS]));
        let mut position = TailFrom::Beginning;
        for _ in 0..KEYS * steps.len() {
            position = tail(ctx, position, 1, &mut tailed).await.expect("the tail succeeds");
        }
        tail(ctx, position, u64::MAX, &mut tailed).await.expect("the tail succeeds");
        result.record(check_tailed(&tailed, steps.len()));
        result
    })
}

pub(in crate::scenarios) fn missed_split(seed: u64) -> ScenarioResult {
    // This node has no replica of the table, so the split does not need it.
    const STALE: NodeId = NodeId(4);
    run_scenario(seed, one_partition(), async |ctx| {
        let mut result = ScenarioResult::default();
        let root = create_shard(ctx, TABLE).await;
        let (ctx, stream) = (&*ctx, &json!({"StreamArn": root["StreamArn"]}));
        ctx.grow_to_five().await;
        write_all(ctx, 0).await;
        ctx.isolate(STALE);
        assert!(ctx.split(ctx.table, Token::MIN).await, "timed out waiting for a split of table {}", ctx.table);
        write_all(ctx, 1).await;

        let all = shards(ctx, stream, json!({})).await;
        let child = with(stream.clone(), json!({"ShardId": children(&all, &root)[0]["ShardId"]}));
        let other_arn = root["StreamArn"].as_str().unwrap_or_default().replace(TABLE, "unknown");
        let requests = [
            (Operation::GetRecords, iterator(ctx, &child, "TRIM_HORIZON", json!({})).await),
            (Operation::GetShardIterator, with(child.clone(), json!({"ShardIteratorType": "TRIM_HORIZON"}))),
            (Operation::DescribeStream, with(stream.clone(), children_filter(&child))),
            (Operation::DescribeStream, json!({"StreamArn": other_arn})),
        ];
        for (operation, body) in requests {
            let answer = ctx.ask(STALE, operation, body, LONG_TIMEOUT).await;
            let is_retryable = answer.as_ref().is_some_and(|(status, _)| *status >= 500);
            result.record((!is_retryable).then(|| format!("{operation:?} with a stale catalog gave {answer:?}")));
        }

        let in_children = tail(ctx, TailFrom::Beginning, u64::MAX, &mut Tailed::new()).await;
        let deps = tail_deps(ctx, STALE);
        let error = Tail::start(&deps, TABLE, in_children.expect("the tail succeeds"), 1).await.err();
        let is_retryable = matches!(error, Some(TailError::StaleCatalog));
        result.record((!is_retryable).then(|| format!("a tail with a stale catalog gave {error:?}")));
        result
    })
}

pub(in crate::scenarios) fn tail_after_expiry(seed: u64) -> ScenarioResult {
    let mut settings = one_partition();
    let second = Duration::from_secs(1);
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_retention) = (second, 5 * second);
    run_scenario(seed, settings, async |ctx| {
        let (mut result, mut tailed) = (ScenarioResult::default(), Tailed::new());
        create_shard(ctx, TABLE).await;
        let ctx = &*ctx;
        write_all(ctx, 0).await;
        let behind = tail(ctx, TailFrom::Beginning, KEYS as u64 - 1, &mut tailed).await.expect("the tail succeeds");
        let at_end = tail(ctx, behind.clone(), 1, &mut tailed).await.expect("the tail succeeds");
        assert!(ctx.split(ctx.table, Token::MIN).await, "timed out waiting for a split of table {}", ctx.table);
        write_all(ctx, 1).await;
        let is_deleted = |catalog: &Catalog| Resizes(catalog).retired(ctx.table).next().is_none();
        ctx.wait_for_catalog("the retired partition to be deleted", is_deleted).await;

        let missed = tail(ctx, behind, 1, &mut tailed).await;
        result.record((!matches!(missed, Err(TailError::Trimmed))).then(|| format!("an old token gave {missed:?}")));
        let rest = tail(ctx, at_end, u64::MAX, &mut tailed).await;
        result.record(check_tailed(&tailed, 2).map(|violation| format!("{violation}; the tail gave {rest:?}")));
        result
    })
}
