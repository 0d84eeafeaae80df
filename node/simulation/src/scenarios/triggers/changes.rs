//! Scenarios in which a trigger must continue reading the stream where it left off, after a change of its settings,
//! leader, shard or stream policy.

use super::{TABLE, calling, calls, create_mapping, received, update, wait_for_calls, write};
use crate::{
    functions::{BROKEN, HEALTHY, SLOW, UNAVAILABLE},
    scenarios::{
        ScenarioResult,
        api_client::{check_eq, create_streamed_table, request_ok},
        consumers::{SINGLE_NODE, backlog, check_drained, check_drained_after_transfers, fill, with_partitions},
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario, run_scenario_on},
    },
};
use serde_json::json;
use stator_catalog::{Change, MappingId, ResourcePolicyChange, StartingPosition::TrimHorizon};
use stator_cluster::Consistency;
use stator_commands::triggers::{TriggerChange, TriggerPosition};
use stator_dynamodb_model::api::Operation;
use stator_item::Token;
use stator_lambda_model::state::{
    FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, LambdaCatalog,
    MappingSettings, ProcessingResult, UploadedCode,
};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

pub(in crate::scenarios) fn changed_trigger(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        let stream = create_streamed_table(ctx, TABLE, "NEW_IMAGE").await["LatestStreamArn"].take();
        // Wait until leadership is balanced, because a new leader repeats a call that was in progress.
        sleep(20 * SECOND).await;
        let id = create_mapping(ctx, 1, TrimHorizon, calling(SLOW)).await;
        write(ctx, 0..2).await;
        update(ctx, id, calling(SLOW), false).await;
        result.record(check_drained(&ctx.cluster).await);
        result.record(check_eq(
            "values delivered by a trigger that was disabled during a call",
            received(ctx, SLOW, 0).await,
            vec![0],
        ));
        result.record(check_drained_after_transfers(&ctx.cluster, ctx.table).await);
        sleep(20 * SECOND).await;
        update(ctx, id, calling(SLOW), true).await;
        let record = wait_for_calls(ctx, SLOW, 2).await[1].event["Records"][0].take();
        result.record(check_eq("the record's event source ARN", &record["eventSourceARN"], &stream));
        result.record(check_eq(
            "the record's stream view type",
            &record["dynamodb"]["StreamViewType"],
            &json!("NEW_IMAGE"),
        ));
        write(ctx, 2..3).await;
        update(ctx, id, calling(HEALTHY), true).await;
        result.record(check_eq("values received by the new function", received(ctx, HEALTHY, 2).await, vec![2]));
        result.record(check_eq("values received by the old function", received(ctx, SLOW, 1).await, vec![0, 1]));

        let filters = vec![json!({"dynamodb": {"NewImage": {"v": {"N": ["4", "6"]}}}}).to_string()];
        update(ctx, id, MappingSettings { filters, batching_window_s: 5, ..calling(HEALTHY) }, true).await;
        write(ctx, 3..8).await;
        result.record(check_eq("values received with a filter", received(ctx, HEALTHY, 6).await, vec![2, 4, 6]));
        result.record(check_eq("calls with a batching window", calls(ctx, HEALTHY).len(), 2));
        update(ctx, id, calling(HEALTHY), true).await;
        for (v, to) in (8..).zip(TABLE_NODES.into_iter().chain(TABLE_NODES)) {
            result.record(check_drained(&ctx.cluster).await);
            ctx.make_leader(ctx.partition_of("a"), to).await;
            write(ctx, v..v + 1).await;
        }
        let expected = [2, 4, 6].into_iter().chain(8..14).collect();
        result.record(check_eq(
            "values received across leadership transfers",
            received(ctx, HEALTHY, 13).await,
            expected,
        ));

        // Simulate a late message with which a former leader claims the delivery of this trigger's records. The current
        // leader can then no longer save its stream checkpoint, and must restart delivery.
        let (node, open) = (
            ctx.cluster.node(TABLE_NODES[0]).expect("the node is running"),
            TriggerChange::Open { mapping: id, session: 1 },
        );
        let opened = node
            .partition_client()
            .ask((ctx.table, Token(0).start()), open, Consistency::Strong, node.deadline(LONG_TIMEOUT))
            .await;
        result.record(check_eq("result of opening another session", opened, Ok(())));
        write(ctx, 14..15).await;
        result.record(check_drained(&ctx.cluster).await);
        result
    })
}

pub(in crate::scenarios) fn mapping_before_stream(seed: u64) -> ScenarioResult {
    run_scenario_on(&SINGLE_NODE, seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let node = ctx.cluster.node(SINGLE_NODE[0]).expect("the node is running");
        let stream =
            node.catalog().table(TABLE).and_then(|table| table.stream()).expect("the table has a stream").label;
        // Store a position that names no shard. A partition does this if it learns of the event source mapping before
        // it learns of the stream.
        let position = Box::new(TriggerPosition::at(None, Default::default()));
        let begin = TriggerChange::Begin { mapping: MappingId::of_random(1), stream, position, is_disabled: false };
        let stored = node
            .partition_client()
            .ask((ctx.table, Token(0).start()), begin, Consistency::Strong, node.deadline(LONG_TIMEOUT))
            .await;
        result.record(check_eq("result of storing the position", stored, Ok(())));
        write(ctx, 0..2).await;
        create_mapping(ctx, 1, TrimHorizon, calling(HEALTHY)).await;
        write(ctx, 2..4).await;
        result.record(check_eq("delivered records", received(ctx, HEALTHY, 3).await, vec![0, 1, 2, 3]));
        result
    })
}

pub(in crate::scenarios) fn saved_positions(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    settings.replica.mailbox_commands_max = 1;
    run_scenario(seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        sleep(20 * SECOND).await;
        write(ctx, 0..4).await;
        create_mapping(ctx, 1, TrimHorizon, MappingSettings { batch_size: 1, ..calling(SLOW) }).await;
        wait_for_calls(ctx, SLOW, 3).await;
        sleep(SECOND + SECOND / 2).await;
        let leader = ctx.crash_leader("a").await;
        ctx.restart(leader, &mut result).await;
        result.record(check_eq(
            "values received with a crash during the third call",
            received(ctx, SLOW, 3).await,
            vec![0, 1, 2, 3],
        ));
        // These triggers filter out every record, so they all save their stream checkpoints at the same time. Saves
        // that are rejected because the partition's command queue is full must be retried.
        for number in 2..20 {
            let filters = vec![json!({"eventName": ["REMOVE"]}).to_string()];
            create_mapping(
                ctx,
                number,
                TrimHorizon,
                MappingSettings { filters, ..calling(&format!("{number}-{HEALTHY}")) },
            )
            .await;
        }
        write(ctx, 4..5).await;
        result.record(check_drained(&ctx.cluster).await);
        result
    })
}

pub(in crate::scenarios) fn trigger_behind(seed: u64) -> ScenarioResult {
    /// More records than a single stream read returns.
    const RECORDS: i64 = 1_100;
    let mut settings = with_partitions(1);
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_rollover_age) = (SECOND, 10 * SECOND);
    run_scenario_on(&SINGLE_NODE, seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let id = create_mapping(ctx, 1, TrimHorizon, calling(UNAVAILABLE)).await;
        fill(ctx, TABLE, 0..3, 0).await;
        sleep(SECOND).await;
        let behind = backlog(&ctx.cluster, "triggers");
        result.record(check_eq(
            "(records in the backlog, backlog has an age)",
            (behind.count, behind.oldest_ms.is_some()),
            (3, true),
        ));
        fill(ctx, TABLE, 3..RECORDS, 0).await;
        for v in RECORDS..RECORDS + 3 {
            sleep(15 * SECOND).await;
            write(ctx, v..v + 1).await;
        }
        let pending = backlog(&ctx.cluster, "triggers").count;
        result.record(check_eq("records in the backlog, including the unread ones", pending, RECORDS as u64 + 3));
        request_ok(ctx, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        ctx.wait_for_catalog("the deletion of the table", |catalog| catalog.table(TABLE).is_none()).await;
        update(ctx, id, MappingSettings { batch_size: 400, parallelization: 3, ..calling(SLOW) }, true).await;
        let mut all = received(ctx, SLOW, RECORDS + 2).await;
        // Sort the first shard's records, because order is guaranteed only per item and from a shard to its child.
        let first = all.len().min(RECORDS as usize);
        all[..first].sort_unstable();
        result.record(
            (all != Vec::from_iter(0..RECORDS + 3))
                .then(|| format!("the function did not receive each value once and in order: {all:?}")),
        );
        result.record(check_drained(&ctx.cluster).await);
        result
    })
}

/// Returns the catalog change that creates the function `name` with an execution role.
fn function(name: &str, now_ms: u64) -> Change {
    let configuration = FunctionConfiguration::new("python3.12", "arn:aws:iam::000000000000:role/reader", "app.handle");
    let spec = Box::new(FunctionSpec { name: name.into(), configuration, is_arm: false, tags: [].into() });
    let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms: now_ms };
    let kind = FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None };
    Change::from(FunctionChange { function: name.into(), kind, revision: 1, expected_revision: None })
}

/// Creates the function `name` and sets a stream policy that denies all access for the duration `time`.
async fn deny(ctx: &ScenarioContext, name: &str, time: Duration) {
    let node = ctx.cluster.node(SINGLE_NODE[0]).expect("the node is running");
    let now_ms = node.environment().clock.wall_ms();
    let until = json!({"DateLessThan": {"aws:EpochTime": (now_ms / 1_000 + time.as_secs()).to_string()}});
    let statement = json!({"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*", "Condition": until});
    let policy = ResourcePolicyChange {
        table: TABLE.to_owned(),
        stream: node.catalog().table(TABLE).and_then(|table| table.stream()).map(|stream| stream.label),
        expected: None,
        document: Some(json!({"Statement": statement}).to_string().into()),
    };
    for change in [function(name, now_ms), Change::ResourcePolicy(Box::new(policy))] {
        node.change(change, node.deadline(LONG_TIMEOUT)).await.expect("the catalog accepts the change");
    }
}

pub(super) fn mapping_result(ctx: &ScenarioContext, id: MappingId) -> Option<ProcessingResult> {
    Some(ctx.cluster.newest_catalog()?.mappings().get(id)?.result)
}

pub(in crate::scenarios) fn denied_trigger(seed: u64) -> ScenarioResult {
    let (mut settings, is_enforced) = (with_partitions(1), !seed.is_multiple_of(3));
    settings.lambda.policies_are_enforced = is_enforced;
    run_scenario_on(&SINGLE_NODE, seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let id = create_mapping(ctx, 1, TrimHorizon, calling(HEALTHY)).await;
        result.record(check_eq(
            "initial processing result",
            mapping_result(ctx, id),
            Some(ProcessingResult::NoRecords),
        ));
        deny(ctx, HEALTHY, 5 * SECOND).await;
        write(ctx, 0..1).await;
        sleep(2 * SECOND).await;
        let expected = if is_enforced { (0, Some(ProcessingResult::Denied)) } else { (1, Some(ProcessingResult::Ok)) };
        result.record(check_eq(
            "(calls, processing result) while access is denied",
            (calls(ctx, HEALTHY).len(), mapping_result(ctx, id)),
            expected,
        ));
        // Without sending any request, wait until the stream policy stops denying access, and then until the event
        // source mapping may next update its `LastProcessingResult`.
        sleep(5 * SECOND).await;
        result.record(check_eq(
            "(calls, processing result) soon after the denial has expired",
            (calls(ctx, HEALTHY).len(), mapping_result(ctx, id)),
            (1, expected.1),
        ));
        sleep(5 * SECOND).await;
        result.record(check_eq(
            "processing result some time after the denial has expired",
            mapping_result(ctx, id),
            Some(ProcessingResult::Ok),
        ));
        update(ctx, id, calling(BROKEN), true).await;
        write(ctx, 1..2).await;
        sleep(SECOND).await;
        result.record(check_eq(
            "processing result after a failed call",
            mapping_result(ctx, id),
            Some(ProcessingResult::Problem),
        ));
        result
    })
}

pub(in crate::scenarios) fn result_at_stream_end(seed: u64) -> ScenarioResult {
    run_scenario_on(&SINGLE_NODE, seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let id = create_mapping(ctx, 1, TrimHorizon, calling(BROKEN)).await;
        write(ctx, 0..1).await;
        sleep(SECOND).await;
        result.record(check_eq(
            "the result of the failed call",
            mapping_result(ctx, id),
            Some(ProcessingResult::Problem),
        ));
        request_ok(ctx, Operation::DeleteTable, json!({"TableName": TABLE})).await;
        ctx.wait_for_catalog("the end of the table", |catalog| catalog.table(TABLE).is_none()).await;
        update(ctx, id, calling(HEALTHY), true).await;
        result.record(check_eq("delivered records", received(ctx, HEALTHY, 0).await, vec![0]));
        sleep(SECOND).await;
        result.record(check_eq("the result of the last call", mapping_result(ctx, id), Some(ProcessingResult::Ok)));
        result
    })
}
