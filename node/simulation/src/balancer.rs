//! Runs the balancer with tiny thresholds, so that it splits, merges, moves and replaces replicas among the faults.

use crate::{
    cluster::Cluster,
    faults::{MONTH_MS, while_healing},
    resize::propose,
    world::Rng,
};
use stator_balancer::Settings;
use stator_catalog::{Catalog, Change, hold::held_until};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// The number of partitions of a table or index at which the balancer is suspended, because each costs simulation time.
const PARTITIONS_MAX: usize = 8;
/// Long enough that no clock fault ends the hold.
const HOLD_MS: u64 = 12 * MONTH_MS.unsigned_abs();
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns settings whose thresholds the workloads reach within seconds. The higher ones leave room for merges.
pub(crate) fn random_settings(rng: &mut Rng) -> Settings {
    Settings {
        interval: rng.between(Duration::from_millis(100), Duration::from_millis(400)),
        replace_after: Some(rng.between(Duration::from_millis(200), Duration::from_secs(2))),
        // Simulated nodes report no CPU use, so the load would otherwise never count.
        busy_cpu_percent: 0,
        split_bytes: 512 << rng.below(8),
        split_load: 10 << rng.below(8),
        merge_after: rng.between(Duration::from_millis(500), Duration::from_secs(3)),
        ..Settings::automatic()
    }
}

/// Suspends the balancer once a table or index has too many partitions.
pub(crate) async fn limit_partitions(cluster: Arc<Cluster>) {
    while !cluster.newest_catalog().is_some_and(|catalog| has_too_many_partitions(&catalog)) {
        sleep(POLL_INTERVAL).await;
    }
    hold(&cluster).await;
}

/// Suspends the balancer after the faults have ended, because the final checks need the partitions to stop changing.
pub(crate) async fn suspend(cluster: &Arc<Cluster>) -> Result<(), String> {
    let held = async {
        hold(cluster).await;
        Ok(())
    };
    while_healing(cluster, held).await.map_err(|error| format!("could not suspend the balancer: {error}"))
}

fn has_too_many_partitions(catalog: &Catalog) -> bool {
    catalog.partitions().any(|partition| catalog.routing().partitions(partition.table).count() >= PARTITIONS_MAX)
}

/// Proposes a maintenance hold until the catalog has one. The hold is never released, because a delayed release could
/// take effect during the final checks.
async fn hold(cluster: &Cluster) {
    let mut attempts = 0;
    while cluster.newest_catalog().is_none_or(|catalog| held_until(&catalog, 0).is_none()) {
        let nodes: Vec<_> = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).collect();
        if let Some(node) = nodes.get(attempts % nodes.len().max(1)) {
            cluster.world.trace_event(|| "suspending the balancer".to_owned());
            propose(node.clone(), Change::Hold { until_ms: Some(node.environment().clock.wall_ms() + HOLD_MS) });
        }
        attempts += 1;
        sleep(POLL_INTERVAL).await;
    }
}
