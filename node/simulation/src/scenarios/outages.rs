//! Scenarios with a single kind of node or network failure.

use super::{
    ScenarioResult,
    api_client::create_streamed_table,
    context::{
        ELECTED_WITHIN, LONG_TIMEOUT, READ_TIMEOUT, ScenarioContext, TABLE_NODES, WRITE_TIMEOUT, is_condition_refused,
        never_quiescent, run_scenario,
    },
};
use crate::{cluster::NODE_TIMEOUT, replicas::log_errors};
use stator_cluster::erasure;
use stator_item::NodeId;
use std::{sync::Arc, time::Duration};

const PK: &str = "key 0";

/// Time after the start of a network partition within which the nodes other than the leader must serve requests again.
const SERVED_WITHIN: Duration = Duration::from_secs(3);

/// The same if the votes are not split. It is below the timeout of a forwarded command.
const SERVED_AT_BEST_WITHIN: Duration = Duration::from_millis(950);

/// Like `SERVED_WITHIN`, but longer, for scenarios in which the leader must first notice that it receives no responses.
const SERVED_AFTER_SILENCE_WITHIN: Duration = Duration::from_secs(4);

/// Duration of a disk sync. It is so long that data acknowledged without a sync is almost never synced by accident.
const SLOW_SYNC: Duration = Duration::from_millis(400);

pub(super) fn lost_power(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for _ in 0..6 {
            let leadership = ctx.wait_stable(PK).await;
            TABLE_NODES.into_iter().for_each(|node| ctx.cluster.set_disk_speed(node, SLOW_SYNC));
            let is_acknowledged = ctx.put_next(leadership.leader, PK, WRITE_TIMEOUT).await;
            let written = ctx.last();
            TABLE_NODES.into_iter().for_each(|node| ctx.cluster.crash(node));
            for node in TABLE_NODES {
                result.violations.extend(log_errors(&ctx.cluster, node));
                ctx.cluster.set_disk_speed(node, Duration::from_millis(5));
                let _starts_in_background = ctx.cluster.launch(node);
            }
            if !is_acknowledged {
                continue;
            }
            let read = read_again(ctx).await;
            let is_lost = read.is_none_or(|read| read < written);
            result.record(is_lost.then(|| {
                format!("the write of {written} was acknowledged, but after a power loss a read returned {read:?}")
            }));
        }
        result
    })
}

/// The third node can then get the new table only from a snapshot, and the others only from their own.
pub(super) fn discarded_catalog_history(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let (mut result, [first, second, behind]) = (ScenarioResult::default(), TABLE_NODES);
        ctx.cluster.crash(behind);
        create_streamed_table(ctx, "later", "KEYS_ONLY").await;
        tokio::time::sleep(ELECTED_WITHIN).await;
        for node in [first, second].into_iter().filter_map(|id| ctx.cluster.node(id)) {
            let discarded = erasure::discard_history(&node, node.catalog().revision()).await;
            result.record(discarded.err().map(|error| format!("node {} kept the history: {error}", node.id())));
        }
        [first, second].into_iter().for_each(|node| ctx.cluster.crash(node));
        for node in TABLE_NODES {
            let _starts_in_background = ctx.cluster.launch(node);
        }
        for id in TABLE_NODES {
            let has_table =
                |ctx: &ScenarioContext| ctx.cluster.node(id).is_some_and(|it| it.catalog().table("later").is_some());
            let is_missing = !ctx.wait_until(LONG_TIMEOUT, has_table).await;
            result.record(is_missing.then(|| format!("node {id} lacks the new table")));
        }
        result
    })
}

/// Retries a strong read for up to a minute until the nodes serve again, and returns the value read.
async fn read_again(ctx: &ScenarioContext) -> Option<u32> {
    for attempt in 0..120 {
        let node = TABLE_NODES[attempt % TABLE_NODES.len()];
        if let Some(read) = ctx.read(node, PK, Duration::from_millis(400)).await {
            return Some(read);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    None
}

/// Kills the leader right after a write. The new leader has the write in its log but does not yet know that it is
/// committed.
pub(super) fn new_leader(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for number in 1..=6 {
            let leadership = ctx.wait_stable(PK).await;
            let pk = ctx.pk(number, true);
            let is_acknowledged = ctx.put_next(leadership.leader, &pk, WRITE_TIMEOUT).await;
            ctx.cluster.kill(leadership.leader);
            ctx.cluster.network.delay_appends(Arc::new(|_| Some(Duration::from_millis(800))));
            if is_acknowledged && let Some(next) = ctx.successor(PK, leadership, ELECTED_WITHIN).await {
                // In half of the rounds, heartbeats confirm the leader while its first entry is still delayed.
                tokio::time::sleep(Duration::from_millis(if number % 2 == 0 { 300 } else { 0 })).await;
                if let Some(answer) = ctx.put_if_exists(next.leader, &pk).await {
                    let is_refused = is_condition_refused(&answer);
                    result.record(
                        is_refused.then(|| format!("{pk} exists, but the new leader failed the condition: {answer:?}")),
                    );
                }
            }
            ctx.cluster.network.heal_all();
            if !ctx.restart(leadership.leader, &mut result).await {
                return result;
            }
        }
        result
    })
}

/// A leader crashes right after acknowledging a write. Its successor gets a lease from heartbeats while its first log
/// entry is delayed, so it has not applied that write yet. It must not serve a strongly consistent read.
pub(super) fn new_leader_read(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for _ in 0..4 {
            let leadership = ctx.wait_stable(PK).await;
            let is_acknowledged = ctx.put_next(leadership.leader, PK, WRITE_TIMEOUT).await;
            ctx.cluster.kill(leadership.leader);
            ctx.cluster.network.delay_appends(Arc::new(|_| Some(Duration::from_millis(800))));
            if is_acknowledged && let Some(next) = ctx.successor(PK, leadership, ELECTED_WITHIN).await {
                let mut stale = None;
                for _ in 0..12 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    stale = stale.or(ctx.read(next.leader, PK, READ_TIMEOUT).await.filter(|read| *read < ctx.last()));
                }
                result.record(stale.map(|read| format!("the new leader returned {read} instead of {}", ctx.last())));
            }
            ctx.cluster.network.heal_all();
            if !ctx.restart(leadership.leader, &mut result).await {
                return result;
            }
        }
        result
    })
}

pub(super) fn leader_cannot_receive(seed: u64) -> ScenarioResult {
    one_way(seed, [SERVED_AFTER_SILENCE_WITHIN; 2], |ctx, leader, other| ctx.cluster.network.cut(other, leader))
}

pub(super) fn leader_cannot_send(seed: u64) -> ScenarioResult {
    one_way(seed, [SERVED_AT_BEST_WITHIN, SERVED_WITHIN], |ctx, leader, other| ctx.cluster.network.cut(leader, other))
}

/// Blocks one direction of traffic between the leader and all other nodes, and measures how soon a write through
/// another node succeeds: in the fastest of three rounds, and in each.
fn one_way(
    seed: u64,
    [at_best_within, served_within]: [Duration; 2],
    cut: impl Fn(&ScenarioContext, NodeId, NodeId),
) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        let mut fastest = Duration::MAX;
        for _ in 0..3 {
            let leadership = ctx.wait_stable(PK).await;
            let others = ctx.others(leadership.leader);
            others.iter().for_each(|other| cut(ctx, leadership.leader, *other));
            let started = ctx.now();
            // Wait for each request until the node that handles it times out, and only then send the next one.
            let mut is_served = false;
            while !is_served && ctx.now() - started < Duration::from_secs(20) {
                is_served = ctx.put_next(others[0], PK, NODE_TIMEOUT).await;
            }
            let took = ctx.now() - started;
            let is_late = took > served_within;
            result.record(is_late.then(|| format!("no write succeeded for {took:?}")));
            fastest = fastest.min(took);
            ctx.cluster.network.heal_all();
        }
        result.record((fastest > at_best_within).then(|| format!("even the fastest failover took {fastest:?}")));
        result
    })
}
