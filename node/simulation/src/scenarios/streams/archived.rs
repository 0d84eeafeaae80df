//! Scenarios in which stream records move to the archive.

use super::{
    create_shard, iterator, one_partition,
    splits::{Tailed, shards, tail},
};
use crate::{
    scenarios::{
        ScenarioResult,
        api_client::{change, check_eq, number, request_ok},
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_prepared_scenario},
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_catalog::{
    Change,
    encryption::{EncryptedNodes, EncryptionReport, EncryptionStatus},
};
use stator_dynamodb_model::api::Operation;
use stator_dynamodb_service::tail::TailFrom;
use stator_environment::Objects;
use stator_item::Token;
use std::{ops::Range, time::Duration};
use tokio::time::sleep;

/// The stream's view type, which is also the table's name.
const TABLE: &str = "NEW_IMAGE";
const SECOND: Duration = Duration::from_secs(1);
const RETENTION: Duration = Duration::from_secs(200);
const WRITES: usize = 90;
/// A file that another history of the cluster has written, and that has not expired.
const FOREIGN_FILE: &str = "streams/99999999999999-999-1-1-1-index-00";

fn run(
    seed: u64,
    is_encrypted: bool,
    script: impl AsyncFnOnce(&mut ScenarioContext) -> ScenarioResult,
) -> ScenarioResult {
    let mut settings = one_partition();
    let (jobs, archive) = (&mut settings.dynamodb, &mut settings.stream_archive);
    (jobs.streams_poll_interval, jobs.shard_rollover_age, jobs.shard_retention) = (SECOND, 8 * SECOND, RETENTION);
    (archive.kept_bytes_min, archive.kept_bytes_max, archive.file_bytes) = (200, 200, 100);
    let prepare = |cluster: &crate::cluster::Cluster| {
        let mut setup = cluster.stores.setup.lock();
        (setup.settings.interval, setup.is_encrypted) = (SECOND, is_encrypted);
    };
    run_prepared_scenario(&TABLE_NODES, seed, settings, prepare, script)
}

/// Writes the values to one item. Returns a time shortly before each write, in seconds since 1970.
async fn write(ctx: &ScenarioContext, values: Range<usize>) -> Vec<f64> {
    let mut times = Vec::new();
    for v in values {
        let node = TABLE_NODES.iter().find_map(|id| ctx.cluster.node(*id)).expect("a node is up");
        times.push(node.environment().clock.wall_ms() as f64 / 1e3 + 0.1);
        sleep(SECOND / 5).await;
        let item = json!({"pk": {"S": "a"}, "v": number(v)});
        request_ok(ctx, Operation::PutItem, json!({"TableName": TABLE, "Item": item})).await;
    }
    times
}

fn files(ctx: &ScenarioContext) -> Vec<String> {
    ctx.cluster.stores.archive.contents().into_keys().filter(|key| key.starts_with("streams/")).collect()
}

/// Returns the most change records that any node has of the table.
fn local_records(ctx: &ScenarioContext) -> u64 {
    let nodes = TABLE_NODES.iter().filter_map(|id| ctx.cluster.node(*id));
    let on_node = nodes.map(|node| {
        let replicas = node.replicas().into_iter().filter(|replica| replica.table_id() == ctx.table);
        let logs = replicas.filter_map(|replica| replica.applied(|state| state.changes()).flatten());
        logs.map(|(first, last)| last.0 + 1 - first.0).sum()
    });
    on_node.max().unwrap_or(0)
}

/// Reads all shards in order, each from `position`. Returns the values, or the first error of the archive.
async fn read(ctx: &ScenarioContext, stream: &Json, kind: &str, position: Json) -> Result<Vec<usize>, String> {
    let mut values = Vec::new();
    for shard in shards(ctx, stream, json!({})).await {
        let mut start = position.clone();
        start["ShardId"] = shard["ShardId"].clone();
        let mut at = iterator(ctx, stream, kind, start).await["ShardIterator"].take();
        while at.is_string() {
            let request = json!({"ShardIterator": at});
            let answer = ctx.ask(TABLE_NODES[0], Operation::GetRecords, request, LONG_TIMEOUT).await;
            let (status, mut page) = answer.expect("the node responds");
            if status != 200 {
                return Err(page.to_string());
            }
            let value = |record: &Json| record["dynamodb"]["NewImage"]["v"]["N"].as_str()?.parse::<usize>().ok();
            let found: Vec<usize> = page["Records"].as_array().into_iter().flatten().filter_map(value).collect();
            at = if found.is_empty() { Json::Null } else { page["NextShardIterator"].take() };
            values.extend(found);
        }
    }
    Ok(values)
}

fn check_names_archive(case: &str, outcome: Result<Vec<usize>, String>) -> Option<String> {
    let is_clear = outcome.as_ref().is_err_and(|error| error.contains("in the cluster's archive"));
    (!is_clear).then(|| format!("{case}, a read of archived records got {outcome:?}"))
}

pub(in crate::scenarios) fn archived_records(seed: u64) -> ScenarioResult {
    run(seed, seed % 2 == 1, async |ctx| {
        let mut result = ScenarioResult::default();
        let stream = json!({"StreamArn": create_shard(ctx, TABLE).await["StreamArn"]});
        let mut times = write(ctx, 0..30).await;
        ctx.cluster.stores.inject_faults(|call| call.key.starts_with("streams/").then_some(StoreFault::Flaky));
        times.extend(write(ctx, 30..45).await);
        let crashed = ctx.crash_leader("a").await;
        times.extend(write(ctx, 45..60).await);
        ctx.restart(crashed, &mut result).await;
        ctx.cluster.stores.heal();
        result.record(check_eq("the split has finished", ctx.split(ctx.table, Token(0)).await, true));
        times.extend(write(ctx, 60..WRITES).await);
        let has_moved = ctx.wait_until(RETENTION / 4, |ctx| local_records(ctx) < 20).await;
        result.record(check_eq("most records have left the nodes", has_moved, true));

        let from = |first: usize| Ok((first..WRITES).collect::<Vec<_>>());
        result.record(check_eq("all records", read(ctx, &stream, "TRIM_HORIZON", json!({})).await, from(0)));
        for first in [1, 2, 29, 70, WRITES - 1] {
            let found = read(ctx, &stream, "AT_TIMESTAMP", json!({"Timestamp": times[first]})).await;
            result.record(check_eq("AT_TIMESTAMP", found, from(first)));
        }
        let mut tailed = Tailed::new();
        let is_tailed = tail(ctx, TailFrom::Beginning, WRITES as u64, &mut tailed).await.is_ok();
        result.record(check_eq("tail", (is_tailed, tailed.values().flatten().count()), (true, WRITES)));

        ctx.cluster.stores.inject_faults(|_| Some(StoreFault::Unavailable));
        let outcome = read(ctx, &stream, "TRIM_HORIZON", json!({})).await;
        result.record(check_names_archive("during an outage", outcome));
        let later = write(ctx, WRITES..WRITES + 20).await;
        let found = read(ctx, &stream, "AT_TIMESTAMP", json!({"Timestamp": later[0]})).await;
        result.record(check_eq("records written during an outage", found, Ok((WRITES..WRITES + 20).collect())));
        ctx.cluster.stores.heal();

        let (archive, oldest) = (ctx.cluster.stores.archive.clone(), files(ctx));
        let damaged = oldest.iter().find(|key| key.contains("-1-records-")).expect("the first records have a file");
        for key in [damaged, FOREIGN_FILE] {
            archive.put(key, "other bytes".into()).await.expect("the store works");
        }
        result.record(check_names_archive("after damage", read(ctx, &stream, "TRIM_HORIZON", json!({})).await));
        let found = read(ctx, &stream, "AT_TIMESTAMP", json!({"Timestamp": times[70]})).await;
        result.record(check_eq("records in other files", found, Ok((70..WRITES + 20).collect())));

        request_ok(ctx, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        sleep(RETENTION + 30 * SECOND).await;
        result.record(check_eq("the files after the retention", files(ctx), vec![FOREIGN_FILE.to_owned()]));
        archive.delete(FOREIGN_FILE).await.expect("the store works");
        ctx.wait_for_catalog("the archive to be unused", |catalog| !catalog.archive.has_files()).await;
        result
    })
}

pub(in crate::scenarios) fn encrypted_without_archive_key(seed: u64) -> ScenarioResult {
    run(seed, false, async |ctx| {
        let mut result = ScenarioResult::default();
        let node = ctx.cluster.node(TABLE_NODES[0]).expect("the node is running");
        let report = |status| Change::of::<EncryptedNodes>(EncryptionReport { node: TABLE_NODES[0], status });
        change(&node, report(Some(EncryptionStatus::Enabled))).await;
        create_shard(ctx, TABLE).await;
        write(ctx, 0..40).await;
        result.record(check_eq("(files, local records)", (files(ctx).len(), local_records(ctx)), (0, 40)));
        change(&node, report(None)).await;
        let has_moved = ctx.wait_until(LONG_TIMEOUT, |ctx| local_records(ctx) < 20).await;
        result.record(check_eq("the records move once no node is encrypted", has_moved, true));
        result
    })
}
