//! Scenarios that check that a deposed leader serves nothing stale: its lease must expire before a new leader can be
//! elected.

use super::{
    ScenarioResult,
    context::{
        ELECTED_WITHIN, Leadership, READ_TIMEOUT, ScenarioContext, WRITE_TIMEOUT, is_condition_refused,
        never_quiescent, number_in, run_scenario,
    },
};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use std::time::Duration;

const PK: &str = "key 0";
/// Number of times that a scenario repeats its steps on the same cluster.
const ROUNDS: usize = 6;

/// Heals the network and resets all clocks to normal speed.
fn heal_all(ctx: &ScenarioContext) {
    ctx.cluster.network.heal_all();
    for node in ctx.cluster.nodes() {
        ctx.cluster.set_clock_rate(node, 1.0);
    }
}

/// Runs the leader's clock at half speed, so that its 325 ms lease lasts 650 ms of real time. Followers refuse to
/// vote for 650 ms by their own clocks (667 ms of real time), so the lease still ends before an election.
pub(super) fn slow_clock(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for _ in 0..ROUNDS {
            let leadership = ctx.wait_stable(PK).await;
            ctx.cluster.set_clock_rate(leadership.leader, 0.5);
            ctx.others(leadership.leader).into_iter().for_each(|other| ctx.cluster.set_clock_rate(other, 0.975));
            // Wait until all timers that were started at the previous clock rates have expired.
            tokio::time::sleep(Duration::from_secs(4)).await;
            if ctx.leadership(ctx.partition_of(PK)).await == Some(leadership) {
                ctx.isolate(leadership.leader);
                if let Some(stale) = ctx.stale_read(PK, leadership, ELECTED_WITHIN).await {
                    result.record(stale);
                }
            }
            heal_all(ctx);
        }
        result
    })
}

pub(super) fn paused_leader(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        let leadership = ctx.wait_stable(PK).await;
        // Isolate the leader too, so that after the pause it receives the read before any message from its successor.
        ctx.isolate(leadership.leader);
        ctx.cluster.pause(leadership.leader);
        let Some(next) = ctx.successor(PK, leadership, ELECTED_WITHIN).await else { return result };
        if !ctx.put_next(next.leader, PK, WRITE_TIMEOUT).await {
            return result;
        }
        let Some(reading) = ctx.start_request(leadership.leader, Operation::GetItem, ScenarioContext::get(PK)) else {
            return result;
        };
        ctx.cluster.resume(leadership.leader);
        let read = ctx.await_response(reading, READ_TIMEOUT).await.and_then(number_in);
        let written = ctx.last();
        let stale = read.filter(|read| *read < written);
        result
            .record(stale.map(|read| format!("stale read after a pause: got {read} after {written} was acknowledged")));
        result
    })
}

/// Delays in milliseconds between starting a leadership transfer and isolating the leader. With one of these delays,
/// the leader is isolated just after it has notified its successor.
const ISOLATE_AFTER_MS: std::ops::Range<u64> = 2..16;

pub(super) fn leadership_transfer(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for ms in ISOLATE_AFTER_MS {
            let leadership = ctx.wait_stable(PK).await;
            let Some(node) = ctx.cluster.node(leadership.leader) else { return result };
            // Shut the node down gracefully, as SIGTERM does.
            let closing = tokio::spawn(async move { node.close().await });
            tokio::time::sleep(Duration::from_millis(ms)).await;
            ctx.isolate(leadership.leader);
            // Only a leadership transfer can produce a new leader before the old lease expires.
            if let Some(stale) = ctx.stale_read(PK, leadership, Duration::from_millis(600)).await {
                result.record(stale);
            }
            closing.abort();
            ctx.cluster.kill(leadership.leader);
            heal_all(ctx);
            if !ctx.restart(leadership.leader, &mut result).await {
                return result;
            }
        }
        result
    })
}

pub(super) fn quiescent_group(seed: u64) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.consensus.quiesce_after_ms = Some(500);
    run_scenario(seed, settings, async |ctx| {
        let mut result = ScenarioResult::default();
        let partition = ctx.partition_of(PK);
        for _ in 0..3 {
            let leadership = ctx.wait_stable(PK).await;
            for _ in 0..100 {
                if ctx.is_quiescent(leadership.leader, partition).await {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            if ctx.is_quiescent(leadership.leader, partition).await {
                ctx.isolate(leadership.leader);
                if let Some(stale) = ctx.stale_read(PK, leadership, ELECTED_WITHIN).await {
                    result.record(stale);
                }
                heal_all(ctx);
            }
        }
        result
    })
}

/// Restarts a follower while the third node, which has long been isolated from the leader, keeps requesting that
/// follower's vote.
pub(super) fn restarted_voter(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for _ in 0..ROUNDS {
            let leadership = ctx.wait_stable(PK).await;
            let others = ctx.others(leadership.leader);
            let [follower, third] = others[..] else { unreachable!("there are three nodes") };
            cut_both(ctx, leadership, third);
            tokio::time::sleep(Duration::from_secs(4)).await;
            if ctx.leadership(ctx.partition_of(PK)).await == Some(leadership) {
                cut_both(ctx, leadership, follower);
                ctx.cluster.kill(follower);
                let _starts_in_background = ctx.cluster.launch(follower);
                // The follower refuses to vote for 1,250 ms after its restart. A legitimate successor is elected only
                // after that.
                if let Some(stale) = ctx.stale_read(PK, leadership, ELECTED_WITHIN).await {
                    result.record(stale);
                }
            }
            heal_all(ctx);
        }
        result
    })
}

fn cut_both(ctx: &ScenarioContext, leadership: Leadership, other: NodeId) {
    ctx.cluster.network.cut(leadership.leader, other);
    ctx.cluster.network.cut(other, leadership.leader);
}

pub(super) fn stale_refusal(seed: u64) -> ScenarioResult {
    run_scenario(seed, never_quiescent(), async |ctx| {
        let mut result = ScenarioResult::default();
        for number in 1..=2 {
            let leadership = ctx.wait_stable(PK).await;
            let pk = ctx.pk(number, true);
            // A leader stops evaluating commands after its no-vote period. Make that outlast the election.
            ctx.cluster.set_clock_rate(leadership.leader, 0.5);
            ctx.isolate(leadership.leader);
            let Some(next) = ctx.successor(PK, leadership, ELECTED_WITHIN).await else { continue };
            if ctx.put_next(next.leader, &pk, WRITE_TIMEOUT).await {
                let answer = ctx.put_if_exists(leadership.leader, &pk).await;
                let refused = answer.filter(is_condition_refused);
                result.record(
                    refused.map(|answer| format!("{pk} exists, but a former leader failed the condition: {answer:?}")),
                );
            }
            heal_all(ctx);
        }
        result
    })
}
