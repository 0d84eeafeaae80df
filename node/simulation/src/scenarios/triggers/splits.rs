//! Scenarios in which a trigger's partition splits or merges.

use super::{
    TABLE, calling, calls, change_mapping, create_mapping, received, update, wait_for_calls, wait_for_state, write,
};
use crate::{
    functions::{BROKEN, HEALTHY, SLOW},
    scenarios::{
        ScenarioResult,
        api_client::{check_eq, create_streamed_table},
        consumers::{backlog, check_drained, replicas, with_partitions},
        context::{LONG_TIMEOUT, ScenarioContext, run_scenario},
    },
};
use stator_catalog::{Catalog, Resizes, StartingPosition};
use stator_item::{KeyPart, Token};
use stator_lambda_model::state::{MappingChange, MappingSettings};
use stator_partition::cursors;
use std::time::Duration;
use tokio::time::sleep;

/// Splits the partition of the item that the scenarios write.
async fn split(ctx: &ScenarioContext) {
    let token = Token::of(&KeyPart::String("a".to_owned()));
    assert!(ctx.split(ctx.table, token).await, "timed out waiting for a split of table {}", ctx.table);
}

/// Waits for the value `last`, and returns the received values in the order of their first deliveries.
async fn first_deliveries(ctx: &ScenarioContext, function: &str, last: i64) -> Vec<i64> {
    let all = received(ctx, function, last).await;
    all.iter().enumerate().filter(|(at, value)| !all[..*at].contains(value)).map(|(_, value)| *value).collect()
}

pub(in crate::scenarios) fn split_trigger(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let one_by_one = MappingSettings { batch_size: 1, ..calling(SLOW) };
        let slow = create_mapping(ctx, 1, StartingPosition::TrimHorizon, one_by_one.clone()).await;
        write(ctx, 0..8).await;
        // The second split retires a partition with an empty shard, and the third one whose records are waiting.
        split(ctx).await;
        split(ctx).await;
        write(ctx, 8..10).await;
        split(ctx).await;
        write(ctx, 10..12).await;
        let counts = |ctx: &ScenarioContext| (calls(ctx, SLOW).len() as u64, backlog(&ctx.cluster, "triggers").count);
        let has_all = |(started, pending): (u64, u64)| started < 8 && started + pending >= 12;
        let is_reported = ctx.wait_until(LONG_TIMEOUT, |ctx| has_all(counts(ctx))).await;
        result.record((!is_reported).then(|| "the lag leaves out the records that wait for a predecessor".to_owned()));
        update(ctx, slow, one_by_one.clone(), false).await;
        update(ctx, slow, one_by_one, true).await;

        let [oldest, latest] = ["oldest", "latest"].map(|name| format!("{name}-{HEALTHY}"));
        create_mapping(ctx, 2, StartingPosition::TrimHorizon, calling(&oldest)).await;
        create_mapping(ctx, 3, StartingPosition::Latest, calling(&latest)).await;
        write(ctx, 12..14).await;
        for (function, first) in [(SLOW, 0), (oldest.as_str(), 0), (latest.as_str(), 12)] {
            result.record(check_eq(function, first_deliveries(ctx, function, 13).await, (first..14).collect()));
        }
        result.record(check_drained(&ctx.cluster).await);

        change_mapping(ctx, MappingChange::Delete { id: slow }).await;
        wait_for_state(ctx, slow, None).await;
        sleep(Duration::from_secs(1)).await;
        let keeps =
            replicas(&ctx.cluster).filter(|one| one.applied(|state| cursors::has_session(state, slow)) == Some(true));
        result.record(check_eq("replicas that still have the deleted mapping", keeps.count(), 0));
        result
    })
}

pub(in crate::scenarios) fn merge_trigger(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(2), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        create_mapping(ctx, 1, StartingPosition::TrimHorizon, MappingSettings { batch_size: 1, ..calling(SLOW) }).await;
        write(ctx, 0..8).await;
        assert!(ctx.merge(ctx.table, Token::MIN).await, "timed out waiting for a merge of table {}", ctx.table);
        write(ctx, 8..12).await;
        result.record(check_eq("deliveries", first_deliveries(ctx, SLOW, 11).await, (0..12).collect()));
        result.record(check_drained(&ctx.cluster).await);
        result
    })
}

pub(in crate::scenarios) fn split_window(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let settings = MappingSettings { tumbling_window_s: 900, ..calling(HEALTHY) };
        create_mapping(ctx, 1, StartingPosition::TrimHorizon, settings).await;
        write(ctx, 0..1).await;
        wait_for_calls(ctx, HEALTHY, 1).await;
        split(ctx).await;
        write(ctx, 1..2).await;
        let calls = wait_for_calls(ctx, HEALTHY, 3).await;
        let is_in_parent = |at: usize| calls[at].event["shardId"] == calls[0].event["shardId"];
        let found = [0, 1, 2].map(|at| (is_in_parent(at), calls[at].event["isFinalInvokeForWindow"] == true));
        result.record(check_eq(
            "(in the parent shard, final call)",
            found,
            [(true, false), (true, true), (false, false)],
        ));
        result
    })
}

pub(in crate::scenarios) fn expiry_after_split(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    let second = Duration::from_secs(1);
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_retention) = (second, 20 * second);
    run_scenario(seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
        let disabled = create_mapping(ctx, 1, StartingPosition::TrimHorizon, calling(HEALTHY)).await;
        update(ctx, disabled, calling(HEALTHY), false).await;
        create_mapping(ctx, 2, StartingPosition::TrimHorizon, calling(BROKEN)).await;
        write(ctx, 0..3).await;
        split(ctx).await;
        write(ctx, 3..4).await;
        let is_deleted = |catalog: &Catalog| Resizes(catalog).retired(ctx.table).next().is_none();
        ctx.wait_for_catalog("the retired partition to be deleted", is_deleted).await;
        update(ctx, disabled, calling(HEALTHY), true).await;
        result.record(check_eq("delivered records", received(ctx, HEALTHY, 3).await, vec![3]));
        let lost_on = |node| ctx.cluster.metric(node, "stator_triggers_records_lost_total");
        let lost: f64 = ctx.cluster.nodes().into_iter().filter_map(lost_on).sum();
        result.record(check_eq("records that the two mappings have lost", lost, 6.0));
        result
    })
}
