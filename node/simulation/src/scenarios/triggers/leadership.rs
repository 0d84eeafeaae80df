//! Scenarios that check that the function calls of an old and a new partition leader do not overlap.

use super::{TABLE, calling, calls, create_mapping, received, wait_for_calls, write};
use crate::{
    functions::SLOW,
    scenarios::{
        ScenarioResult,
        api_client::{check_eq, create_streamed_table},
        consumers::with_partitions,
        context::{ScenarioContext, run_scenario},
    },
};
use stator_catalog::StartingPosition::TrimHorizon;
use stator_item::NodeId;
use stator_lambda_model::state::MappingSettings;
use std::time::Duration;
use tokio::time::sleep;

/// Starts the first of three slow function calls, and returns the partition leader that makes the call.
async fn start_slow_calls(ctx: &mut ScenarioContext) -> NodeId {
    create_streamed_table(ctx, TABLE, "NEW_IMAGE").await;
    // Wait until leadership is balanced across the nodes.
    sleep(Duration::from_secs(20)).await;
    write(ctx, 0..3).await;
    create_mapping(ctx, 1, TrimHorizon, MappingSettings { batch_size: 1, ..calling(SLOW) }).await;
    wait_for_calls(ctx, SLOW, 1).await;
    // Let all nodes learn that the mapping is enabled.
    sleep(Duration::from_millis(300)).await;
    ctx.leadership(ctx.partition_of("a")).await.expect("the partition has a leader").leader
}

pub(in crate::scenarios) fn call_delays_transfer(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        let leader = start_slow_calls(ctx).await;
        ctx.make_leader(ctx.partition_of("a"), ctx.others(leader)[0]).await;
        result.record(check_eq("delivered records", received(ctx, SLOW, 2).await, vec![0, 1, 2]));
        result.record(check_eq("calls", calls(ctx, SLOW).len(), 3));
        result
    })
}

pub(in crate::scenarios) fn call_of_isolated_leader(seed: u64) -> ScenarioResult {
    run_scenario(seed, with_partitions(1), async |ctx| {
        let mut result = ScenarioResult::default();
        let leader = start_slow_calls(ctx).await;
        ctx.isolate(leader);
        result.record(check_eq("delivered records", received(ctx, SLOW, 2).await, vec![0, 1, 2]));
        result
    })
}
