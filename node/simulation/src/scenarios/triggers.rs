//! Trigger scenarios that go beyond at-least-once delivery: avoiding duplicates, sending failed records to
//! destinations, and stopping delivery.

mod changes;
mod failures;
mod kinesis;
mod leadership;
mod splits;

pub(super) use changes::{
    changed_trigger, denied_trigger, mapping_before_stream, result_at_stream_end, saved_positions, trigger_behind,
};
pub(super) use failures::{denied_destination, destinations, failing_calls, many_calls, own_destination};
pub(super) use kinesis::{kinesis_destinations, kinesis_mapping_behind, kinesis_mapping_lifecycle};
pub(super) use leadership::{call_delays_transfer, call_of_isolated_leader};
pub(super) use splits::{expiry_after_split, merge_trigger, split_trigger, split_window};

use super::{
    ScenarioResult,
    api_client::{change, check_eq, create_streamed_table, number, poll_until, request_ok},
    consumers::check_drained,
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, never_quiescent, run_scenario},
};
use crate::functions::{BROKEN, Call, HEALTHY, arn};
use serde_json::{Value as Json, json};
use stator_catalog::{Change, MappingId, StartingPosition};
use stator_dynamodb_model::api::Operation;
use stator_lambda_model::state::{
    Destination, EventSource, LambdaCatalog, MappingChange, MappingSettings, MappingState,
};
use stator_proto::faults::Rule;
use std::{collections::BTreeSet, ops::Range, time::Duration};
use tokio::time::sleep;

const TABLE: &str = "streamed";
/// Pause between two writes to a lightly loaded table.
const WRITE_PAUSE: Duration = Duration::from_millis(200);

async fn change_mapping(ctx: &ScenarioContext, of_mapping: MappingChange) {
    let node = TABLE_NODES.into_iter().find_map(|id| ctx.cluster.node(id)).expect("a node is up");
    change(&node, Change::from(of_mapping)).await;
}

async fn wait_for_state(ctx: &ScenarioContext, id: MappingId, state: Option<MappingState>) {
    let condition = |catalog: &stator_catalog::Catalog| {
        catalog.mappings().iter().find(|mapping| mapping.id == id).map(|mapping| mapping.state) == state
    };
    ctx.wait_for_catalog("the mapping to reach the expected state", condition).await;
}

async fn create_mapping(
    ctx: &ScenarioContext,
    number: u128,
    starting: StartingPosition,
    settings: MappingSettings,
) -> MappingId {
    let (id, table) = (MappingId::of_random(number), ctx.table);
    let catalog = ctx.cluster.newest_catalog().expect("a node is up");
    let stream = catalog.table(TABLE).and_then(|table| table.stream()).expect("the table has a stream").label;
    change_mapping(
        ctx,
        MappingChange::Create {
            id,
            source: EventSource::table(table, stream, starting),
            settings,
            enabled: true,
            tags: [].into(),
        },
    )
    .await;
    wait_for_state(ctx, id, Some(MappingState::Enabled)).await;
    id
}

async fn update(ctx: &ScenarioContext, id: MappingId, settings: MappingSettings, enabled: bool) {
    change_mapping(ctx, MappingChange::Update { id, expected: None, settings, enabled: Some(enabled) }).await;
    wait_for_state(ctx, id, Some(if enabled { MappingState::Enabled } else { MappingState::Disabled })).await;
}

fn calling(function: &str) -> MappingSettings {
    MappingSettings::new(arn(function))
}

fn calls(ctx: &ScenarioContext, function: &str) -> Vec<Call> {
    ctx.cluster.world.calls(&arn(function))
}

/// Waits until at least `count` calls of the function have started, and returns its calls.
async fn wait_for_calls(ctx: &ScenarioContext, function: &str, count: usize) -> Vec<Call> {
    let is_reached = ctx.wait_until(LONG_TIMEOUT, |ctx| calls(ctx, function).len() >= count).await;
    assert!(is_reached, "timed out waiting for {count} calls of {function}");
    calls(ctx, function)
}

/// Writes each value to the same item, pausing after each write.
async fn write(ctx: &ScenarioContext, values: Range<i64>) {
    for v in values {
        request_ok(ctx, Operation::PutItem, json!({"TableName": TABLE, "Item": {"pk": {"S": "a"}, "v": number(v)}}))
            .await;
        sleep(WRITE_PAUSE).await;
    }
}

/// Waits until the function has received the value `last`, and returns all values that it has received.
async fn received(ctx: &ScenarioContext, function: &str, last: i64) -> Vec<i64> {
    let all = |ctx: &ScenarioContext| {
        ctx.cluster.world.deliveries(&arn(function)).iter().map(|one| one.v).collect::<Vec<_>>()
    };
    assert!(
        ctx.wait_until(LONG_TIMEOUT, |ctx| all(ctx).contains(&last)).await,
        "timed out waiting for {function} to receive {last}"
    );
    all(ctx)
}

pub(super) fn idle_trigger_crash(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, mut next) = (ScenarioResult::default(), 0);
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        create_mapping(ctx, 1, StartingPosition::TrimHorizon, MappingSettings::new(arn(HEALTHY))).await;
        // Crash after a growing number of writes, so that a periodic checkpoint cannot coincide with every crash.
        for count in 3..7 {
            write(ctx, next..next + count).await;
            next += count;
            received(ctx, HEALTHY, next - 1).await;
            sleep(WRITE_PAUSE).await;
            let leader = ctx.crash_leader("a").await;
            ctx.restart(leader, &mut result).await;
        }
        write(ctx, next..next + 1).await;
        result.record(check_eq(
            "values received by the function",
            received(ctx, HEALTHY, next).await,
            (0..=next).collect(),
        ));
        result
    })
}

pub(super) fn repeated_batch(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        create_mapping(ctx, 1, StartingPosition::TrimHorizon, calling(HEALTHY)).await;
        // The rule hits every batch, because each node counts its own matches and the leader may change.
        let rule = Rule { kind: "repeated-batch".to_owned(), ..Rule::default() };
        ctx.cluster.restart_with_fault_rules(vec![rule]).await.expect("the rule is valid");
        for value in 0..3 {
            write(ctx, value..value + 1).await;
            received(ctx, HEALTHY, value).await;
            sleep(WRITE_PAUSE).await;
        }
        let values = received(ctx, HEALTHY, 2).await;
        result.record(check_eq("values received by the function", values, vec![0, 0, 1, 1, 2, 2]));
        result
    })
}

pub(super) fn discarded_records(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let destinations = [
            Destination::Table(ScenarioContext::TABLE.to_owned()),
            Destination::Function(arn(HEALTHY)),
            // These on-failure destinations reject every report. That must not block the triggers that use them.
            Destination::Function(arn(BROKEN)),
            Destination::Table("missing".to_owned()),
            Destination::Bucket("missing".to_owned()),
        ];
        for (number, destination) in (1..).zip(destinations) {
            let function = MappingSettings::new(arn(&format!("{number}-{BROKEN}")));
            let settings = MappingSettings { retries_max: Some(1), on_failure: Some(destination), ..function };
            create_mapping(ctx, number, StartingPosition::TrimHorizon, settings).await;
        }
        write(ctx, 0..5).await;
        ctx.crash_leader("a").await;
        write(ctx, 5..10).await;
        let reported = BTreeSet::from_iter(received(ctx, HEALTHY, 9).await);
        result.record(check_eq("values reported to the destination", reported, (0..10).collect()));
        // The destination table must have one item per record, even if a record is reported twice.
        let values = |page: &Json| {
            let records =
                page["Items"].as_array().into_iter().flatten().filter_map(|item| item["payload"]["S"].as_str());
            let records = records.filter_map(|text| serde_json::from_str::<Json>(text).ok());
            records.map(|record| record["dynamodb"]["NewImage"]["v"].clone()).collect::<Vec<_>>()
        };
        let scan = json!({"TableName": ScenarioContext::TABLE, "ConsistentRead": true});
        let kept = values(&poll_until(ctx, Operation::Scan, scan, |page| values(page).contains(&number(9))).await);
        result
            .record((kept.len() != 10).then(|| format!("expected 10 records in the destination table, got {kept:?}")));
        // A trigger whose on-failure destination keeps failing must drop the report and move on to the next record.
        write(ctx, 10..11).await;
        for function in [3, 4, 5].map(|number| format!("{number}-{BROKEN}")) {
            let is_called =
                |ctx: &ScenarioContext| ctx.cluster.world.deliveries(&arn(&function)).iter().any(|one| one.v == 10);
            let has_gone_on = ctx.wait_until(10 * LONG_TIMEOUT, is_called).await;
            result.record((!has_gone_on).then(|| format!("{function} is blocked by its failing destination")));
        }
        result
    })
}

pub(super) fn trigger_lifecycle(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, settings) = (ScenarioResult::default(), MappingSettings::new(arn(HEALTHY)));
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        write(ctx, 0..2).await;
        let id = create_mapping(ctx, 1, StartingPosition::Latest, settings.clone()).await;
        write(ctx, 2..4).await;
        update(ctx, id, settings.clone(), false).await;
        write(ctx, 4..6).await;
        result.record(check_eq(
            "values delivered before the trigger was disabled",
            received(ctx, HEALTHY, 3).await,
            vec![2, 3],
        ));
        change_mapping(
            ctx,
            MappingChange::Update { id, expected: None, settings: settings.clone(), enabled: Some(true) },
        )
        .await;
        result.record(check_eq(
            "values delivered after the trigger was enabled again",
            received(ctx, HEALTHY, 5).await,
            vec![2, 3, 4, 5],
        ));
        change_mapping(ctx, MappingChange::Delete { id }).await;
        wait_for_state(ctx, id, None).await;
        write(ctx, 6..8).await;
        // The second trigger starts at the stream position that is current when the trigger is created, and stops at
        // the end of the stream.
        create_mapping(ctx, 2, StartingPosition::Latest, settings).await;
        write(ctx, 8..9).await;
        request_ok(
            ctx,
            Operation::UpdateTable,
            json!({"TableName": TABLE, "StreamSpecification": {"StreamEnabled": false}}),
        )
        .await;
        let is_active = |answer: &Json| answer["Table"]["TableStatus"] == "ACTIVE";
        poll_until(ctx, Operation::DescribeTable, json!({"TableName": TABLE}), is_active).await;
        write(ctx, 9..15).await;
        // Records of the table's next stream must neither reach the old trigger nor be retained for it.
        let next = json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"});
        request_ok(ctx, Operation::UpdateTable, json!({"TableName": TABLE, "StreamSpecification": next})).await;
        write(ctx, 15..20).await;
        result.record(check_drained(&ctx.cluster).await);
        result.record(check_eq(
            "values delivered by both triggers",
            received(ctx, HEALTHY, 8).await,
            vec![2, 3, 4, 5, 8],
        ));
        result
    })
}
