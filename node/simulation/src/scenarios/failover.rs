//! Scenarios that measure, in simulated time, how long clients wait when a node that leads everything fails.

use super::{
    ScenarioResult,
    context::{ScenarioContext, TABLE_NODES, run_scenario},
};
use crate::cluster::NODE_TIMEOUT;
use stator_assembly::AllSettings;
use stator_item::{NodeId, PartitionId};
use std::time::Duration;

/// The node that gets the requests. It has no replica, not even of the catalog, so no election tells it of a leader.
const CLIENT: NodeId = NodeId(6);
/// Idle time after which the partitions are quiescent.
const QUIESCENT_AFTER: Duration = Duration::from_secs(15);
/// The bound of every wait. Split votes may take this long.
const SERVED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// The node is killed and starts again at once, so it is never silent for long.
    Restart,
    Pause,
    Isolate,
}

impl Fault {
    async fn inject(self, ctx: &ScenarioContext, node: NodeId, result: &mut ScenarioResult) {
        match self {
            Fault::Kill | Fault::Restart => ctx.cluster.kill(node),
            Fault::Pause => ctx.cluster.pause(node),
            Fault::Isolate => ctx.isolate(node),
        }
        if matches!(self, Fault::Restart) {
            ctx.restart(node, result).await;
        }
    }

    async fn heal(self, ctx: &ScenarioContext, node: NodeId, result: &mut ScenarioResult) {
        match self {
            Fault::Kill => drop(ctx.restart(node, result).await),
            Fault::Restart => {}
            Fault::Pause => ctx.cluster.resume(node),
            Fault::Isolate => ctx.cluster.network.heal_all(),
        }
    }
}

/// Returns the time until a write of `pk` is acknowledged, or a time above `SERVED_WITHIN`.
async fn time_write(ctx: &mut ScenarioContext, pk: &str) -> Duration {
    let started = ctx.now();
    ctx.check_writable(CLIENT, pk, NODE_TIMEOUT).await;
    ctx.now() - started
}

/// Returns the time until a new table is in the client's catalog, or a time above `SERVED_WITHIN`. The response can
/// come seconds later, because it waits for the table to become active.
async fn time_catalog_change(ctx: &ScenarioContext) -> Duration {
    let (started, client) = (ctx.now(), ctx.cluster.node(CLIENT).expect("the node is running"));
    let name = format!("at-{}", started.as_millis());
    let _response = ctx.start_create_table(CLIENT, &name);
    ctx.wait_until(NODE_TIMEOUT, |_| client.catalog().table(&name).is_some()).await;
    ctx.now() - started
}

/// Makes each node in turn the leader of the catalog and of both partitions, and injects the fault after `idle`. Then
/// writes to one partition, writes to the other, and creates a table. `bounds_ms` hold for the fastest of each.
fn check_waits(seed: u64, faults: &[Fault], idle: Duration, bounds_ms: [u128; 3]) -> ScenarioResult {
    run_scenario(seed, AllSettings::default(), async |ctx| {
        ctx.grow_to_five().await;
        assert_eq!(ctx.cluster.add(1.0).await, Ok(CLIENT));
        let (mut result, pks) = (ScenarioResult::default(), [true, false].map(|is_first| ctx.pk(0, is_first)));
        for fault in faults {
            let mut rounds = Vec::new();
            for leader in TABLE_NODES {
                ctx.make_leader(PartitionId::CATALOG, leader).await;
                for pk in &pks {
                    ctx.make_leader(ctx.partition_of(pk), leader).await;
                    time_write(ctx, pk).await;
                }
                tokio::time::sleep(idle).await;
                fault.inject(ctx, leader, &mut result).await;
                let writes = [time_write(ctx, &pks[0]).await, time_write(ctx, &pks[1]).await];
                rounds.push([writes[0], writes[1], time_catalog_change(ctx).await]);
                fault.heal(ctx, leader, &mut result).await;
                tokio::time::sleep(SERVED_WITHIN).await;
            }
            for (at, request) in ["the first write", "the second write", "the catalog change"].into_iter().enumerate() {
                let waits = Vec::from_iter(rounds.iter().map(|round| round[at]));
                let is_late = waits.iter().any(|wait| *wait > SERVED_WITHIN)
                    || waits.iter().all(|wait| wait.as_millis() > bounds_ms[at]);
                result.record(is_late.then(|| format!("{fault:?}: {request} waited {waits:?}")));
            }
        }
        result
    })
}

pub(super) fn active_groups(seed: u64) -> ScenarioResult {
    let faults = [Fault::Kill, Fault::Restart, Fault::Pause, Fault::Isolate];
    check_waits(seed, &faults, Duration::from_secs(1), [950, 300, 600])
}

/// The second partition must not wait another whole period for a node that the first has found silent.
pub(super) fn quiescent_groups(seed: u64) -> ScenarioResult {
    check_waits(seed, &[Fault::Kill, Fault::Pause, Fault::Isolate], QUIESCENT_AFTER, [950, 450, 950])
}
