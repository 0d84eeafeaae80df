//! Checks that all background work finishes once the faults have ended, by the reports that `stator status` shows.

use crate::{cluster::Cluster, faults::heal};
use stator_cluster::progress::{WorkKind, WorkReport, WorkState, merge};
use stator_jobs::MONITOR_INTERVAL;
use std::{sync::Arc, time::Duration};

/// Generous, because simulated functions keep failing at random and their retries back off. A run that passes does not
/// wait for it.
const DRAINED_WITHIN: Duration = Duration::from_secs(600);

/// The unfinished work of all running nodes.
pub fn reports(cluster: &Cluster) -> Vec<WorkReport> {
    let nodes = cluster.nodes().into_iter().filter_map(|id| cluster.node(id));
    merge(nodes.flat_map(|node| node.progress.reports()))
}

/// Waits until no node reports unfinished work, except for paused work and anti-entropy passes. Those run all the time
/// in the simulation, and `regions::anti_entropy` checks that they complete.
pub async fn drained(cluster: &Arc<Cluster>) -> Result<(), String> {
    let deadline = cluster.world.now() + DRAINED_WITHIN;
    loop {
        // A node whose disk failed last may have stopped only now.
        heal(cluster);
        // Long enough for a new report from a node with a slow clock.
        tokio::time::sleep(2 * MONITOR_INTERVAL).await;
        let mut left = reports(cluster);
        left.retain(|work| work.state != WorkState::Paused && work.kind != WorkKind::AntiEntropy);
        if left.is_empty() {
            return Ok(());
        }
        if cluster.world.now() > deadline {
            return Err(format!("background work has not finished {DRAINED_WITHIN:?} after the faults: {left:#?}"));
        }
    }
}
