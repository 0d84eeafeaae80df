//! Scenarios for the consumers of a partition's change log. They must catch up even without new writes, report their
//! backlog, and become idle.

use super::{
    ScenarioResult,
    api_client::{
        attributes, check_eq, create_streamed_table, create_test_table, keys, number, poll_until, request_ok,
    },
    context::{ELECTED_WITHIN, LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario, run_scenario_on},
    sweep::{abandon_intent, location_of},
};
use crate::cluster::Cluster;
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_dynamodb_model::api::Operation;
use stator_item::{NodeId, TableId};
use stator_replica::{Backlog, Replica};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};
use tokio::time::sleep;

/// The nodes of a single-node cluster, in which hours of simulated time pass quickly.
pub const SINGLE_NODE: [NodeId; 1] = [NodeId(1)];
pub const DAY_MS: i64 = 24 * 3_600_000;
const TABLE: &str = "consumed";
const SECOND: Duration = Duration::from_secs(1);

pub fn with_partitions(count: u64) -> AllSettings {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(count);
    settings
}

pub fn replicas(cluster: &Cluster) -> impl Iterator<Item = Arc<Replica>> {
    cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).flat_map(|node| node.replicas())
}

/// Returns the backlog of `consumer`, summed over all nodes.
pub fn backlog(cluster: &Cluster, consumer: &'static str) -> Backlog {
    let all = replicas(cluster).flat_map(|replica| replica.backlogs.of(consumer));
    all.fold(Backlog::default(), |sum, (_, backlog)| sum.merge(backlog))
}

/// Waits until every partition's change log has been fully consumed, no leader reports a backlog, and followers do not
/// track a backlog at all. Returns a failure message on timeout.
pub async fn check_drained(cluster: &Cluster) -> Option<String> {
    check_drained_within(cluster, LONG_TIMEOUT).await
}

async fn check_drained_within(cluster: &Cluster, time: Duration) -> Option<String> {
    let of_replica = |replica: Arc<Replica>| {
        let (leads, backlogs) = (replica.leadership().leads, replica.backlogs.by_consumer());
        let has_changes = leads && replica.applied(|state| state.has_unconsumed_changes()) == Some(true);
        let is_behind = backlogs.values().any(|backlog| !leads || *backlog != Backlog::default());
        let partition = replica.description().id;
        (has_changes || is_behind).then(|| {
            format!(
                "partition {partition} did not become idle: leader: {leads}, unconsumed changes: \
                {has_changes}, backlogs: {backlogs:?}"
            )
        })
    };
    let deadline = cluster.world.now() + time;
    loop {
        let found = replicas(cluster).find_map(of_replica);
        if found.is_none() || cluster.world.now() >= deadline {
            return found;
        }
        sleep(SECOND / 10).await;
    }
}

/// Transfers the leadership of each of the table's partitions, and then runs the same check as [`check_drained`]. A
/// former leader must stop tracking the backlog of its change log, even if no further write arrives.
pub async fn check_drained_after_transfers(cluster: &Cluster, table: TableId) -> Option<String> {
    let mut leaders = Vec::new();
    for (id, node) in TABLE_NODES.into_iter().filter_map(|id| Some((id, cluster.node(id)?))) {
        let led =
            node.replicas().into_iter().filter(|replica| replica.table_id() == table && replica.leadership().leads);
        leaders.extend(led.map(|replica| (node.clone(), id, replica.description().id)));
    }
    for (node, from, partition) in leaders {
        // Ignore a failed leadership transfer, because the check does not require every transfer to succeed.
        node.transfer_leadership(partition, from, NodeId(from.0 % 3 + 1)).await;
    }
    sleep(SECOND).await;
    check_drained_within(cluster, SECOND).await
}

/// Writes one item for each of `values`, with the value in attribute `v` and `bytes` bytes of padding.
pub async fn fill(ctx: &ScenarioContext, table: &str, values: Range<i64>, bytes: usize) {
    let item = |v: i64| json!({"pk": {"S": v.to_string()}, "v": number(v), "more": {"S": "x".repeat(bytes)}});
    let puts: Vec<Json> = values.map(|v| json!({"PutRequest": {"Item": item(v)}})).collect();
    for batch in puts.chunks(25) {
        let is_complete = |answer: &Json| answer["UnprocessedItems"] == json!({});
        poll_until(ctx, Operation::BatchWriteItem, json!({"RequestItems": {table: batch}}), is_complete).await;
    }
}

/// Counts the items in the first scan page of a table or index.
pub async fn count(ctx: &ScenarioContext, table: &str, index: Option<&str>) -> u64 {
    let scan = json!({"TableName": table, "IndexName": index, "Select": "COUNT", "ConsistentRead": index.is_none()});
    request_ok(ctx, Operation::Scan, scan).await["Count"].as_u64().expect("the value is a number")
}

/// Adds a global index and waits until its backfill is done. `key` is the name and type of its hash key.
pub async fn add_index(ctx: &ScenarioContext, table: &str, index: &str, key: (&str, &str)) {
    let create =
        json!({"IndexName": index, "KeySchema": keys(&[key.0]), "Projection": {"ProjectionType": "KEYS_ONLY"}});
    let update = json!({
        "TableName": table, "AttributeDefinitions": attributes(&[key]),
        "GlobalSecondaryIndexUpdates": [{"Create": create}],
    });
    request_ok(ctx, Operation::UpdateTable, update).await;
    let is_filled = |answer: &Json| !answer.to_string().contains("CREATING");
    poll_until(ctx, Operation::DescribeTable, json!({"TableName": table}), is_filled).await;
    ctx.wait_for_catalog("the index's replicas", |_| true).await;
}

pub async fn delete_index(ctx: &ScenarioContext, table: &str, index: &str) {
    let update = json!({"TableName": table, "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": index}}]});
    request_ok(ctx, Operation::UpdateTable, update).await;
    let is_gone = |answer: &Json| !answer.to_string().contains(index);
    poll_until(ctx, Operation::DescribeTable, json!({"TableName": table}), is_gone).await;
}

/// Creates a table whose time-to-live attribute is `v`. Items with very small values, as [`fill`] usually writes them,
/// do not expire.
async fn create_ttl_table(ctx: &mut ScenarioContext) {
    let table =
        json!({"TableName": TABLE, "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")])});
    create_test_table(ctx, table).await;
    let time_to_live = json!({"TableName": TABLE, "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "v"}});
    request_ok(ctx, Operation::UpdateTimeToLive, time_to_live).await;
}

pub(super) fn index_behind(seed: u64) -> ScenarioResult {
    const INDEXES: [&str; 2] = ["hindered", "sound"];
    /// Item size at which two items fill a page.
    const BYTES: usize = 150_000;
    run_scenario(seed, with_partitions(2), async |ctx| {
        let (mut result, victims) = (ScenarioResult::default(), [NodeId(4), NodeId(5)]);
        create_ttl_table(ctx).await;
        fill(ctx, TABLE, 0..20, BYTES).await;
        for index in INDEXES {
            add_index(ctx, TABLE, index, ("v", "N")).await;
            result.record(check_eq(index, count(ctx, TABLE, Some(index)).await, 20));
        }
        // This write changes only one partition of each index. The other index partition must still learn that the
        // table's change log has advanced.
        fill(ctx, TABLE, 20..21, 0).await;
        result.record(check_drained(&ctx.cluster).await);

        ctx.grow_to_five().await;
        let table = ctx
            .cluster
            .newest_catalog()
            .and_then(|catalog| catalog.table(TABLE).cloned())
            .expect("the table was created");
        ctx.table = table.global_indexes.iter().find(|index| index.name == INDEXES[0]).expect("the index was added").id;
        for same_partition in [true, false] {
            ctx.move_to(&ctx.pk(0, same_partition), [3, 4, 5]).await;
        }
        victims.into_iter().for_each(|victim| ctx.cluster.kill(victim));
        sleep(ELECTED_WITHIN).await;
        fill(ctx, TABLE, 21..33, BYTES).await;
        sleep(3 * ELECTED_WITHIN).await;
        result.record(check_eq(
            "items in the healthy index while the other index has no quorum",
            count(ctx, TABLE, Some(INDEXES[1])).await,
            33,
        ));
        let behind = backlog(&ctx.cluster, "indexes");
        result.record(check_eq(
            "(changes in the backlog, backlog has an age)",
            (behind.count, behind.oldest_ms.is_some()),
            (12, true),
        ));
        for victim in victims {
            ctx.restart(victim, &mut result).await;
        }
        result.record(check_drained(&ctx.cluster).await);
        let has_all = |page: &Json| page["Count"] == 33;
        poll_until(ctx, Operation::Scan, json!({"TableName": TABLE, "IndexName": INDEXES[0]}), has_all).await;

        ctx.table = table.id;
        result.record(check_drained_after_transfers(&ctx.cluster, table.id).await);
        delete_index(ctx, TABLE, INDEXES[0]).await;
        fill(ctx, TABLE, 33..34, 0).await;
        result.record(check_drained(&ctx.cluster).await);
        let fed: usize = replicas(&ctx.cluster).map(|replica| replica.backlogs.of("indexes").len()).sum();
        result.record(check_eq("number of backlogs when two partitions feed one index", fed, 2));
        result
    })
}

pub(super) fn locked_expired_items(seed: u64) -> ScenarioResult {
    const PARTITIONS: usize = 16;
    const HELD_FOR: Duration = Duration::from_secs(30);
    let mut settings = with_partitions(PARTITIONS as u64);
    settings.transactions.abandoned_after = HELD_FOR;
    run_scenario_on(&SINGLE_NODE, seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        create_ttl_table(ctx).await;
        let one_of_each: BTreeMap<_, _> =
            (0..500).map(|pk| (ctx.partition_of(&pk.to_string()), pk.to_string())).collect();
        let now_s = ctx.cluster.environment(SINGLE_NODE[0]).expect("the node is running").clock.wall_ms() / 1_000;
        let put =
            |pk: &str, in_s: u64| json!({"TableName": TABLE, "Item": {"pk": {"S": pk}, "v": number(now_s + in_s)}});
        for (at, pk) in one_of_each.values().enumerate() {
            request_ok(ctx, Operation::PutItem, put(pk, 5)).await;
            if at + 1 < PARTITIONS {
                abandon_intent(&ctx.cluster, location_of(ctx.table, pk), (ctx.table, pk)).await;
            }
        }
        request_ok(ctx, Operation::PutItem, put("in an hour", 3_600)).await;
        ctx.cluster.jump(SINGLE_NODE[0], DAY_MS);
        result.record(check_eq("items before any expires", count(ctx, TABLE, None).await, PARTITIONS as u64 + 1));
        sleep(10 * SECOND).await;
        result.record(check_eq(
            "items after the only unlocked item has expired",
            count(ctx, TABLE, None).await,
            PARTITIONS as u64,
        ));
        let held = Backlog { count: PARTITIONS as u64 - 1, oldest_ms: Some((now_s + 5) * 1_000) };
        result.record(check_eq("backlog of expired items", backlog(&ctx.cluster, "expiry"), held));
        sleep(HELD_FOR).await;
        result.record(check_eq("items after all transaction locks are released", count(ctx, TABLE, None).await, 1));
        result.record(check_drained(&ctx.cluster).await);
        result
    })
}

pub(super) fn expiry_without_majority(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let (mut result, victims) = (ScenarioResult::default(), [3, 4, 5].map(NodeId));
        create_ttl_table(ctx).await;
        ctx.grow_to_five().await;
        let soon_s =
            ctx.cluster.environment(TABLE_NODES[0]).expect("the node is running").clock.wall_ms() as i64 / 1_000 + 30;
        fill(ctx, TABLE, soon_s..soon_s + 1, 0).await;
        victims.into_iter().for_each(|victim| ctx.cluster.kill(victim));
        sleep(60 * SECOND).await;
        result.record(check_eq("items while only two of five clocks are known", count(ctx, TABLE, None).await, 1));
        ctx.restart(victims[0], &mut result).await;
        poll_until(ctx, Operation::Scan, json!({"TableName": TABLE}), |page| page["Count"] == 0).await;
        result
    })
}

pub(super) fn shard_lifetimes(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(2);
    let streams = &mut settings.dynamodb;
    (streams.streams_poll_interval, streams.shard_rollover_age, streams.shard_retention) =
        (SECOND, 20 * SECOND, 60 * SECOND);
    run_scenario_on(&SINGLE_NODE, seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        let stream = json!({"StreamArn": create_streamed_table(ctx, TABLE, "KEYS_ONLY").await["LatestStreamArn"]});
        let started = ctx.now();
        fill(ctx, TABLE, 0..20, 0).await;
        // Each partition's first stream shard is closed after 20 seconds and dropped after 80. Its child shard has no
        // records, so it stays open.
        for (at_s, jump_ms, expected) in [(15, 0, (2, 0)), (25, DAY_MS, (2, 2)), (75, -DAY_MS, (2, 2)), (85, 0, (2, 0))]
        {
            sleep((started + at_s * SECOND).saturating_sub(ctx.now())).await;
            let described = request_ok(ctx, Operation::DescribeStream, stream.clone()).await;
            let shards = described["StreamDescription"]["Shards"].as_array().into_iter().flatten();
            let (open, closed): (Vec<_>, Vec<_>) =
                shards.partition(|shard| shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null());
            result.record(check_eq(
                &format!("open and closed shards after {at_s} s"),
                (open.len(), closed.len()),
                expected,
            ));
            ctx.cluster.jump(SINGLE_NODE[0], jump_ms);
        }
        result
    })
}
