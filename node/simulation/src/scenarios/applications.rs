//! Buckets and user pools, with the clients and checks of their workloads.

use super::{
    ScenarioResult,
    context::{TABLE_NODES, run_prepared_scenario},
};
use crate::{
    buckets::{self, Buckets},
    cluster::Cluster,
    faults::{Fault, PlannedFault, inject_faults},
    stores::StoreFault,
    user_pools::{self, UserPools},
};
use stator_assembly::AllSettings;
use stator_item::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const DELETION_RACES: usize = 15;

fn run(
    nodes: &[NodeId],
    seed: u64,
    prepare: impl FnOnce(&Cluster),
    script: impl AsyncFnOnce(&Arc<Cluster>) -> Result<(), String>,
) -> ScenarioResult {
    run_prepared_scenario(nodes, seed, AllSettings::default(), prepare, async |ctx| {
        let mut result = ScenarioResult::default();
        result.record(Box::pin(script(&ctx.cluster)).await.err());
        result
    })
}

/// Injects each fault for its number of seconds, with a second without faults before and after it.
async fn inject(cluster: &Arc<Cluster>, faults: &[(Fault, u64)]) -> Result<(), String> {
    let after = Duration::from_secs(1);
    let plan = |&(fault, seconds): &(Fault, u64)| PlannedFault {
        after,
        fault,
        lasts: Duration::from_secs(seconds),
        overlaps: false,
    };
    inject_faults(cluster.clone(), &Vec::from_iter(faults.iter().map(plan))).await;
    sleep(after).await;
    Ok(())
}

pub(super) fn bucket_deletion(seed: u64) -> ScenarioResult {
    let script = async |cluster: &Arc<Cluster>| {
        let buckets = Buckets::new(cluster);
        for _ in 0..DELETION_RACES {
            buckets.race_bucket_deletion().await?;
        }
        buckets.check_raced_buckets().await
    };
    run(&TABLE_NODES, seed, |cluster| buckets::enable(cluster, buckets::GRACE_PERIOD, false), script)
}

pub(super) fn object_collection(seed: u64) -> ScenarioResult {
    let faults = [(Fault::Store(StoreFault::Flaky, None), 1), (Fault::Crash(seed), 1)];
    let script = async |cluster: &Arc<Cluster>| Buckets::new(cluster).run_during(inject(cluster, &faults)).await;
    // Most of the cost is the idle time of the grace periods, which is cheap on one node.
    run(&[NodeId(1)], seed, |cluster| buckets::enable(cluster, Duration::from_secs(5), true), script)
}

pub(super) fn user_pool_outage(seed: u64) -> ScenarioResult {
    // The outage lasts longer than the deadline of a read.
    let faults = [(Fault::CrashTwo(seed), 7)];
    run(&TABLE_NODES, seed, user_pools::enable, async |cluster| {
        UserPools::new(cluster, true).run_during(inject(cluster, &faults)).await
    })
}
