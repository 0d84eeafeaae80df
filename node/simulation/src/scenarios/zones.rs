//! Scenarios of a cluster in three distant zones. They measure in simulated time.

use super::{
    ScenarioResult,
    context::{ELECTED_WITHIN, ScenarioContext, TABLE_NODES, run_prepared_scenario},
};
use crate::{
    cluster::{Cluster, NODE_TIMEOUT},
    network::NetworkConditions,
};
use futures::future::join_all;
use serde_json::json;
use stator_assembly::AllSettings;
use stator_catalog::{Catalog, PartitionDescription, decommission::groups_count, placement::Zones};
use stator_dynamodb_model::api::Operation;
use stator_item::{NodeId, PartitionId};
use std::time::Duration;
use tokio::time::sleep;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
/// Time for the leaders to be spread, and the leases to reach their full length.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

fn run_in_zones(
    seed: u64,
    round_trip: Duration,
    settings: AllSettings,
    scenario: impl AsyncFnOnce(&mut ScenarioContext, &mut ScenarioResult),
) -> ScenarioResult {
    let prepare = |cluster: &Cluster| {
        let (delay_max, default) = (Duration::from_millis(1), NetworkConditions::default());
        let conditions = NetworkConditions { delay_max, has_stragglers: false, loss_per_mille: 0, ..default };
        cluster.network.set_conditions(conditions);
        cluster.network.set_zones(round_trip);
    };
    run_prepared_scenario(&TABLE_NODES, seed, settings, prepare, async |ctx| {
        let mut result = ScenarioResult::default();
        sleep(SETTLED_AFTER).await;
        scenario(ctx, &mut result).await;
        result
    })
}

fn combined(results: impl IntoIterator<Item = ScenarioResult>) -> ScenarioResult {
    results.into_iter().fold(ScenarioResult::default(), |sum, result| ScenarioResult {
        checks: sum.checks + result.checks,
        violations: [sum.violations, result.violations].concat(),
    })
}

/// Returns settings under which the balancer never measures, so that leaders do not follow the requests.
fn without_measurements() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.jobs.balancer.interval = Duration::from_secs(3_600);
    settings
}

/// Adds a second node to each zone.
async fn grow_to_six(ctx: &ScenarioContext) {
    ctx.grow_to_five().await;
    assert_eq!(ctx.cluster.add(1.0).await, Ok(NodeId(6)));
    sleep(SETTLED_AFTER).await;
}

/// Returns the sorted latencies of `count` requests from each client. The clients pause, so that they do not keep step.
async fn latencies(
    ctx: &ScenarioContext,
    (through, operation): (NodeId, Operation),
    clients: usize,
    count: usize,
) -> Vec<Duration> {
    let client = async |number: usize| {
        let (pk, mut times) = (ctx.pk(number, true), Vec::new());
        for _ in 0..count {
            // A put that changes nothing is not replicated.
            let item = json!({"pk": {"S": pk}, "n": {"N": ctx.now().as_millis().to_string()}});
            let body = match operation {
                Operation::PutItem => json!({"TableName": ScenarioContext::TABLE, "Item": item}),
                _ => ScenarioContext::get(&pk),
            };
            sleep(ctx.cluster.world.with_rng(|rng| rng.between(Duration::ZERO, ROUND_TRIP))).await;
            let (started, answer) = (ctx.now(), ctx.ask(through, operation, body, NODE_TIMEOUT).await);
            assert!(matches!(answer, Some((200, _))), "{operation:?} through node {through}: {answer:?}");
            times.push(ctx.now() - started);
        }
        times
    };
    let mut times = join_all((0..clients).map(client)).await.concat();
    times.sort_unstable();
    times
}

pub(super) fn latency(seed: u64) -> ScenarioResult {
    combined([ROUND_TRIP, ROUND_TRIP_MAX].map(|round_trip| {
        run_in_zones(seed, round_trip, without_measurements(), async |ctx, result| {
            let pk = ctx.pk(0, true);
            let before = ctx.wait_stable(&pk).await;
            let (near, far) = (before.leader, ctx.others(before.leader)[0]);
            // Every read in the leader's zone must be fast, because the lease has no gaps.
            for (request, clients, count, percentile, round_trips_max) in [
                ((near, Operation::GetItem), 1, 100, 100, 0.1),
                ((near, Operation::PutItem), 1, 9, 50, 1.2),
                ((near, Operation::PutItem), 4, 9, 50, 1.2),
                ((near, Operation::PutItem), 32, 5, 90, 1.3),
                ((far, Operation::GetItem), 1, 5, 50, 1.2),
                ((far, Operation::PutItem), 4, 5, 50, 2.2),
            ] {
                let times = latencies(ctx, request, clients, count).await;
                let time = times[(times.len() - 1) * percentile / 100];
                result.record((time > round_trip.mul_f64(round_trips_max)).then(|| {
                    format!("{round_trip:?} apart, {request:?} from {clients} clients took {time:?} at p{percentile}")
                }));
            }
            let after = ctx.leadership(ctx.partition_of(&pk)).await;
            result.record((after != Some(before)).then(|| format!("a needless election: {before:?}, then {after:?}")));
        })
    }))
}

/// Takes down the zone of a partition's leader after `idle`. Returns how long a write from another zone waits.
async fn time_zone_loss(
    ctx: &mut ScenarioContext,
    idle: Duration,
    is_killed: bool,
    result: &mut ScenarioResult,
) -> Duration {
    let (pk, network) = (ctx.pk(0, true), ctx.cluster.network.clone());
    ctx.wait_stable(&pk).await;
    let written = ctx.last();
    sleep(idle).await;
    let leader = ctx.leadership(ctx.partition_of(&pk)).await.expect("the partition has a leader").leader;
    let (lost, left): (Vec<_>, Vec<_>) =
        ctx.cluster.nodes().into_iter().partition(|node| network.zone_of(*node) == network.zone_of(leader));
    lost.iter().for_each(|node| if is_killed { ctx.cluster.crash(*node) } else { ctx.isolate(*node) });
    let (started, client, other_pk) = (ctx.now(), left[left.len() - 1], ctx.pk(1, true));
    result.record(ctx.check_writable(client, &other_pk, ELECTED_WITHIN).await);
    let (waited, read) = (ctx.now() - started, ctx.read(client, &pk, NODE_TIMEOUT).await);
    result.record((read != Some(written)).then(|| format!("read {read:?} instead of {written}")));
    network.heal_all();
    for node in lost.into_iter().filter(|_| is_killed) {
        ctx.restart(node, result).await;
    }
    sleep(SETTLED_AFTER).await;
    waited
}

pub(super) fn loss(seed: u64) -> ScenarioResult {
    let cases = [(ROUND_TRIP, false, 3), (ROUND_TRIP, true, 3), (ROUND_TRIP_MAX, false, 5)];
    combined(cases.map(|(round_trip, has_six_nodes, seconds_max)| {
        let mut settings = without_measurements();
        settings.consensus.quiesce_after_ms = Some(3_000);
        run_in_zones(seed, round_trip, settings, async |ctx, result| {
            if has_six_nodes {
                grow_to_six(ctx).await;
            }
            for (idle_seconds, is_killed) in [(0, false), (6, false), (6 * (seed % 2), true)] {
                let waited = time_zone_loss(ctx, Duration::from_secs(idle_seconds), is_killed, result).await;
                result.record((waited > Duration::from_secs(seconds_max)).then(|| {
                    format!("{round_trip:?} apart and after {idle_seconds} idle seconds, a write waited {waited:?}")
                }));
            }
        })
    }))
}

pub(super) fn keeps_votes(seed: u64) -> ScenarioResult {
    let (mut settings, replace_after) = (AllSettings::default(), Duration::from_secs(2));
    settings.jobs.balancer.replace_after = Some(replace_after);
    run_in_zones(seed, ROUND_TRIP, settings, async |ctx, result| {
        grow_to_six(ctx).await;
        let catalog = |ctx: &ScenarioContext| ctx.cluster.newest_catalog().expect("a node is up");
        let members = |catalog: &Catalog| Vec::from_iter(catalog.partitions().map(|group| group.members.clone()));
        let (before, pk) = (members(&catalog(ctx)), ctx.pk(0, true));
        [3, 6].into_iter().for_each(|node| ctx.cluster.crash(NodeId(node)));
        sleep(5 * replace_after).await;
        let after = members(&catalog(ctx));
        result.record((after != before).then(|| format!("votes moved from {before:?} to {after:?}")));
        result.record(ctx.check_writable(NodeId(1), &pk, NODE_TIMEOUT).await);

        ctx.restart(NodeId(6), result).await;
        ctx.wait_for_catalog("the repair", |catalog| groups_count(catalog, NodeId(3)) == 0).await;
        let repaired = catalog(ctx);
        let is_spread = |group: &PartitionDescription| {
            Zones::of(&repaired).with_majority(&group.members).is_none()
                && group.members.len() == if group.id == PartitionId::CATALOG { 5 } else { 3 }
        };
        result.record(repaired.partitions().find(|group| !is_spread(group)).map(|group| format!("{group:?}")));
    })
}

pub(super) fn leader_follows_client(seed: u64) -> ScenarioResult {
    run_in_zones(seed, ROUND_TRIP, AllSettings::default(), async |ctx, result| {
        let pks = [true, false].map(|is_first| ctx.pk(0, is_first));
        for client in [NodeId(2), NodeId(3)] {
            // Both leaders must arrive, and then stay although the other nodes lead fewer partitions.
            let mut leaderships = Vec::new();
            for seconds in [40, 15] {
                let until = ctx.now() + Duration::from_secs(seconds);
                while ctx.now() < until {
                    for pk in &pks {
                        result.violations.extend(ctx.check_writable(client, pk, NODE_TIMEOUT).await);
                        sleep(Duration::from_millis(300)).await;
                    }
                }
                leaderships.push(join_all(pks.iter().map(|pk| ctx.leadership(ctx.partition_of(pk)))).await);
            }
            let has_followed = leaderships[0].iter().all(|now| now.is_some_and(|now| now.leader == client));
            let is_right = has_followed && leaderships[0] == leaderships[1];
            result.record((!is_right).then(|| format!("the client uses node {client}, but {leaderships:?}")));
        }
    })
}
