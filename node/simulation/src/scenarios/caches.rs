//! Scenarios that check that a node's cache never returns an overwritten item, however late the invalidation arrives.

use super::{
    ScenarioResult,
    api_client::check_eq,
    context::{
        LONG_TIMEOUT, READ_TIMEOUT, ScenarioContext, TABLE_NODES, WRITE_TIMEOUT, key, never_quiescent, number_in,
        run_scenario, run_scenario_on,
    },
};
use crate::{
    network::{NetworkConditions, RequestPhase},
    run::accelerate,
};
use serde_json::json;
use stator_catalog::ConsistencyLevel;
use stator_dynamodb_model::api::Operation;
use stator_environment::Service;
use stator_item::{KeyPart, NodeId, Token};
use stator_partition::resize::successors;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::sleep};

const PK: &str = "key 0";
/// Restarts per cluster. Several are needed, because not every restart is fast enough to hit the race.
const ROUNDS: usize = 6;

/// Warms the cache of a node that does not lead the partition of `PK`. Returns the leader and the caching node.
async fn warm(ctx: &ScenarioContext) -> (NodeId, NodeId) {
    accelerate(&ctx.cluster, ScenarioContext::TABLE.to_owned(), ConsistencyLevel::Strong)
        .await
        .expect("the table exists");
    for _ in 0..20 {
        for node in ctx.cluster.nodes() {
            ctx.read(node, PK, WRITE_TIMEOUT).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
    let leader = ctx
        .leadership(ctx.partition_of(PK))
        .await
        .expect("the partition has a leader, because it just responded")
        .leader;
    (leader, ctx.others(leader)[0])
}

/// Reads the item through the caching node, and reports a failure if it is older than the last acknowledged write.
async fn check_cached_read(ctx: &ScenarioContext, cacher: NodeId) -> ScenarioResult {
    let written = ctx.last();
    let stale = ctx.read(cacher, PK, READ_TIMEOUT).await.filter(|read| *read < written);
    let mut result = ScenarioResult::default();
    result.record(
        stale.map(|read| format!("stale read: node {cacher} returned {read} after {written} was acknowledged")),
    );
    result
}

pub(super) fn late_cache_lease(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        ctx.wait_stable(PK).await;
        let (leader, cacher) = warm(ctx).await;
        let (cluster, paused) = (ctx.cluster.clone(), Arc::new(Notify::new()));
        let notify = paused.clone();
        ctx.cluster.network.observe(Some(Arc::new(move |from, to, service, moment| {
            if (from, to, service, moment) == (cacher, leader, Service::Caches, RequestPhase::Handled) {
                cluster.pause(cacher);
                notify.notify_one();
            }
        })));
        let is_paused = tokio::time::timeout(WRITE_TIMEOUT, paused.notified()).await.is_ok();
        ctx.cluster.network.observe(None);
        // Block messages from the caching node to the leader. The read response in flight still arrives, but the
        // cache's next poll, which would fetch the invalidation, is lost.
        ctx.cluster.network.cut(cacher, leader);
        if !is_paused || !ctx.put_next(leader, PK, WRITE_TIMEOUT).await {
            return ScenarioResult::default();
        }
        ctx.cluster.resume(cacher);
        sleep(Duration::from_millis(10)).await;
        check_cached_read(ctx, cacher).await
    })
}

/// Restarts a leader that has granted another node a lease to serve cached reads. The cluster has two nodes, so the
/// leader is its Raft group's only voter.
pub(super) fn restart_during_cache_lease(seed: u64) -> ScenarioResult {
    run_scenario_on(&TABLE_NODES[..2], seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for _ in 0..ROUNDS {
            let (leader, cacher) = warm(ctx).await;
            // Slow down the caching node's clock, so that its cache lease lasts as long as possible.
            ctx.cluster.set_clock_rate(cacher, 0.5);
            sleep(Duration::from_secs(1)).await;
            ctx.isolate(cacher);
            // Let the cache's pending poll for invalidations finish. Otherwise the poll would fail and reveal to the
            // caching node that the leader has died.
            sleep(Duration::from_millis(55)).await;
            ctx.cluster.kill(leader);
            // Heal the network. Otherwise the restarted leader would wait to compare its clock with the other nodes,
            // and the cache lease would expire meanwhile. The cache's dropped poll for invalidations is still not
            // delivered.
            ctx.cluster.network.heal_all();
            if ctx.restart(leader, &mut result).await && ctx.put_next(leader, PK, 5 * WRITE_TIMEOUT).await {
                result.record(check_cached_read(ctx, cacher).await.violations.pop());
            }
        }
        result
    })
}

pub(super) fn missing_item(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (leader, cacher) = warm(ctx).await;
        if ctx.put_next(leader, PK, WRITE_TIMEOUT).await {
            check_cached_read(ctx, cacher).await
        } else {
            ScenarioResult::default()
        }
    })
}

pub(super) fn split_under_cache(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for value in 1..4 {
            let (leader, cacher) = warm(ctx).await;
            let (source, token) = (ctx.partition_of(PK), Token::of(&KeyPart::String(PK.to_owned())));
            let has_retired = || {
                let replica = ctx.cluster.node(leader).and_then(|node| node.locator().replica(source));
                replica.and_then(|replica| replica.applied(|state| !successors(state).is_empty())).unwrap_or(true)
            };
            let race = async {
                ctx.wait_until(LONG_TIMEOUT, |_| has_retired()).await;
                let put = ctx.ask(
                    leader,
                    Operation::TransactWriteItems,
                    ScenarioContext::put_all(&[PK], value),
                    LONG_TIMEOUT,
                );
                (put.await.map(|(status, _)| status), ctx.read(cacher, PK, LONG_TIMEOUT).await)
            };
            let found = tokio::join!(ctx.split(ctx.table, token), race);
            result.record(check_eq("(split, (write, cached read))", found, (true, (Some(200), Some(value)))));
        }
        result
    })
}

pub(super) fn slow_load(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        let (leader, cacher) = warm(ctx).await;
        write_during_load(ctx, (leader, cacher), ConsistencyLevel::Strong, &mut result).await;
        accelerate(&ctx.cluster, ScenarioContext::TABLE.to_owned(), ConsistencyLevel::Dax)
            .await
            .expect("the table exists");
        sleep(Duration::from_secs(2)).await;
        write_during_load(ctx, (leader, cacher), ConsistencyLevel::Dax, &mut result).await;
        result
    })
}

/// Overwrites the item while the response to a cache miss is delayed, and checks that the next read sees the write.
async fn write_during_load(
    ctx: &mut ScenarioContext,
    (leader, cacher): (NodeId, NodeId),
    level: ConsistencyLevel,
    result: &mut ScenarioResult,
) {
    // At the level `dax`, a cache learns only of the writes through its own node.
    let is_strong = level == ConsistencyLevel::Strong;
    let writer = if is_strong { leader } else { cacher };
    let get = json!({"TableName": ScenarioContext::TABLE, "Key": key(PK), "ConsistentRead": is_strong});
    for _ in 0..3 {
        // This write evicts the item, so that the next read misses.
        ctx.put_next(writer, PK, WRITE_TIMEOUT).await;
        let _miss = ctx.start_request(cacher, Operation::GetItem, get.clone());
        if delay_next_response(ctx, cacher, leader).await && ctx.put_next(writer, PK, WRITE_TIMEOUT).await {
            let read = ctx.ask(cacher, Operation::GetItem, get.clone(), LONG_TIMEOUT).await.and_then(number_in);
            result.record(check_eq("the cached read after a write", read, Some(ctx.last())));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Waits until `leader` has handled a command from `sender`, and delays its response. Returns `false` on timeout.
async fn delay_next_response(ctx: &ScenarioContext, sender: NodeId, leader: NodeId) -> bool {
    let reliable = NetworkConditions { loss_per_mille: 0, has_stragglers: false, ..NetworkConditions::default() };
    let delay = Duration::from_millis(200);
    let slow = NetworkConditions { delay_min: delay, delay_max: delay + reliable.delay_max, ..reliable.clone() };
    let (cluster, handled) = (ctx.cluster.clone(), Arc::new(Notify::new()));
    let notify = handled.clone();
    ctx.cluster.network.observe(Some(Arc::new(move |from, to, service, phase| {
        if (from, to, service, phase) == (sender, leader, Service::Forward, RequestPhase::Handled) {
            cluster.network.set_conditions(slow.clone());
            notify.notify_one();
        }
    })));
    let is_delayed = tokio::time::timeout(READ_TIMEOUT, handled.notified()).await.is_ok();
    ctx.cluster.network.observe(None);
    ctx.cluster.network.set_conditions(reliable);
    is_delayed
}
