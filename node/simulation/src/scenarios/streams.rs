//! Scenarios for stream features that the workloads do not cover: other view types, other starting positions, and
//! waiting for a record.

mod archived;
mod splits;

pub(super) use archived::{archived_records, encrypted_without_archive_key};
pub(super) use splits::{merge_stream, missed_split, split_stream, tail_after_expiry, values};

use super::{
    ScenarioResult,
    api_client::{check_eq, check_refused, create_streamed_table, number, poll_until, request_ok, with},
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario},
};
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_cluster::{Consistency, RECORD_WAIT_MAX};
use stator_commands::streams::{DescribeShards, ReadShard};
use stator_dynamodb_model::api::Operation;
use stator_item::KeyPosition;
use std::time::Duration;
use tokio::time::sleep;

/// Each stream view type (also used as the table name), and whether it includes the old image and the new image.
const VIEWS: [(&str, bool, bool); 4] = [
    ("KEYS_ONLY", false, false),
    ("OLD_IMAGE", true, false),
    ("NEW_IMAGE", false, true),
    ("NEW_AND_OLD_IMAGES", true, true),
];

fn one_partition() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(1);
    settings
}

/// Creates a table with a stream. Returns the `StreamArn` and `ShardId` fields for requests to its first shard.
async fn create_shard(ctx: &mut ScenarioContext, view: &str) -> Json {
    let stream = json!({"StreamArn": create_streamed_table(ctx, view, view).await["LatestStreamArn"]});
    let shard = |described: &Json| described["StreamDescription"]["Shards"][0]["ShardId"].clone();
    let described =
        poll_until(ctx, Operation::DescribeStream, stream.clone(), |answer| shard(answer).is_string()).await;
    with(stream, json!({"ShardId": shard(&described)}))
}

fn item(v: usize) -> Json {
    json!({"pk": {"S": "a"}, "v": number(v)})
}

async fn put(ctx: &ScenarioContext, table: &str, v: usize) {
    request_ok(ctx, Operation::PutItem, json!({"TableName": table, "Item": item(v)})).await;
}

async fn iterator(ctx: &ScenarioContext, shard: &Json, kind: &str, more: Json) -> Json {
    let request = with(with(shard.clone(), more), json!({"ShardIteratorType": kind}));
    request_ok(ctx, Operation::GetShardIterator, request).await
}

async fn changes(ctx: &ScenarioContext, iterator: Json) -> Vec<Json> {
    let answer = request_ok(ctx, Operation::GetRecords, iterator).await;
    answer["Records"].as_array().into_iter().flatten().map(|record| record["dynamodb"].clone()).collect()
}

pub(super) fn stream_positions(seed: u64) -> ScenarioResult {
    run_scenario(seed, one_partition(), async |ctx| {
        let mut result = ScenarioResult::default();
        let (view, has_old, has_new) = VIEWS[seed as usize % 3];
        let shard = create_shard(ctx, view).await;
        let mut times_ms = Vec::new();
        for v in 0..5 {
            sleep(Duration::from_secs(2)).await;
            times_ms.push(
                ctx.cluster.node(TABLE_NODES[0]).expect("the node is running").environment().clock.wall_ms() - 1_000,
            );
            put(ctx, view, v).await;
        }
        let latest = iterator(ctx, &shard, "LATEST", json!({})).await;
        // Crash the leader, so that the reads are served by a different node than the one that issued their starting
        // positions in the stream.
        ctx.crash_leader("a").await;
        put(ctx, view, 5).await;
        let all = changes(ctx, iterator(ctx, &shard, "TRIM_HORIZON", json!({})).await).await;
        let images: Vec<_> =
            all.iter().map(|change| (change.get("OldImage").cloned(), change.get("NewImage").cloned())).collect();
        let expected = (0..6).map(|v| ((has_old && v > 0).then(|| item(v - 1)), has_new.then(|| item(v))));
        result.record(check_eq(view, images, expected.collect()));
        result.record(check_eq("LATEST", &changes(ctx, latest).await[..], &all[5..]));
        for (at, ms) in times_ms.into_iter().enumerate() {
            let sequence = json!({"SequenceNumber": all[at]["SequenceNumber"]});
            for (kind, position, first) in [
                ("AT_SEQUENCE_NUMBER", sequence.clone(), at),
                ("AFTER_SEQUENCE_NUMBER", sequence, at + 1),
                ("AT_TIMESTAMP", json!({"Timestamp": ms as f64 / 1e3}), at),
            ] {
                let found = changes(ctx, iterator(ctx, &shard, kind, position).await).await;
                result.record(check_eq(kind, &found[..], &all[first..]));
            }
        }
        let last: u128 =
            all[5]["SequenceNumber"].as_str().and_then(|text| text.parse().ok()).expect("the value is a number");
        let beyond = json!({"ShardIteratorType": "AT_SEQUENCE_NUMBER", "SequenceNumber": (last + 1).to_string()});
        result.record(check_refused(ctx, Operation::GetShardIterator, with(shard, beyond), "not in the shard").await);
        result
    })
}

pub(super) fn waiting_reader(seed: u64) -> ScenarioResult {
    run_scenario(seed, one_partition(), async |ctx| {
        let (mut result, (view, ..)) = (ScenarioResult::default(), VIEWS[3]);
        create_shard(ctx, view).await;
        // Wait until leadership is balanced, because a waiting read returns immediately when the leader changes.
        sleep(Duration::from_secs(10)).await;
        let node = ctx.cluster.node(TABLE_NODES[seed as usize % 3]).expect("the node is running");
        let (partition_client, target) = (node.partition_client(), (ctx.table, KeyPosition::MIN));
        let catalog = ctx.cluster.newest_catalog().expect("a node is up");
        let stream = catalog.table(view).and_then(|table| table.stream()).expect("the table has a stream").label;
        let shards = DescribeShards { stream, after: None, shards_max: 1 };
        let shard = partition_client
            .ask(target, shards, Consistency::Strong, node.deadline(LONG_TIMEOUT))
            .await
            .expect("listing the shards succeeds")
            .remove(0);
        let wait_ms = RECORD_WAIT_MAX.as_millis() as u64;
        let read = ReadShard { stream, shard: shard.id, from: shard.starting, records_max: 10, wait_ms };
        let ctx = &*ctx;
        let timed = async || {
            let started = ctx.now();
            let answer =
                partition_client.ask(target, read.clone(), Consistency::Strong, node.deadline(LONG_TIMEOUT)).await;
            (answer.map(|read| read.records.len()), ctx.now() - started >= RECORD_WAIT_MAX)
        };
        result.record(check_eq("(records, waited until the timeout) without a write", timed().await, (Ok(0), true)));
        let writing = async {
            sleep(RECORD_WAIT_MAX / 2).await;
            put(ctx, view, 0).await;
        };
        result.record(check_eq(
            "(records, waited until the timeout) with a write",
            tokio::join!(timed(), writing).0,
            (Ok(1), false),
        ));
        result
    })
}
