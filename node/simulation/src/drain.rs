//! Checks that all background work finishes once the faults have ended, using the reports that `stator status` shows.

use crate::{cluster::Cluster, faults::heal};
use stator_cluster::progress::{WorkKind, WorkReport, WorkState, merge};
use stator_jobs::MONITOR_INTERVAL;
use std::{sync::Arc, time::Duration};

/// Timeout for background work to finish. It is generous, because simulated functions keep failing at random and their
/// retries back off. A passing run does not wait this long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the reports of unfinished background work from all running nodes.
pub fn reports(cluster: &Cluster) -> Vec<WorkReport> {
    let nodes = cluster.nodes().into_iter().filter_map(|id| cluster.node(id));
    merge(nodes.flat_map(|node| node.progress.reports()))
}

/// Waits until no node reports unfinished background work. Ignores paused work, and anti-entropy (the comparison of
/// global tables between regions), which runs continuously in the simulation and is checked by `regions::anti_entropy`.
pub async fn await_drained(cluster: &Arc<Cluster>) -> Result<(), String> {
    let deadline = cluster.world.now() + DRAIN_TIMEOUT;
    loop {
        // Heal the cluster again, because a node whose disk failed in the last fault may have stopped only now and need
        // a restart.
        heal(cluster);
        // Wait long enough that even a node with a slow clock refreshes its report of unfinished background work.
        tokio::time::sleep(2 * MONITOR_INTERVAL).await;
        let mut left = reports(cluster);
        left.retain(|work| work.state != WorkState::Paused && work.kind != WorkKind::AntiEntropy);
        if left.is_empty() {
            return Ok(());
        }
        if cluster.world.now() > deadline {
            return Err(format!(
                "background work is still unfinished {DRAIN_TIMEOUT:?} after the faults ended: {left:#?}"
            ));
        }
    }
}
