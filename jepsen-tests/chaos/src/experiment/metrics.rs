//! Counts the conflicts of an eventually consistent global table. Clients cannot see them, but the nodes' metrics do.

use crate::cluster::{Cluster, probe};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const METRIC: &str = "stator_regions_conflicts_total";

/// The conflicts of all nodes in each second since the sampler started.
pub type Conflicts = BTreeMap<usize, f64>;

/// Samples all nodes once a second, until it is dropped.
pub struct Sampler {
    _tasks: JoinSet<()>,
    conflicts: Arc<Mutex<Conflicts>>,
}

impl Sampler {
    pub fn start(clusters: &[Cluster]) -> Sampler {
        let (mut tasks, conflicts) = (JoinSet::new(), Arc::default());
        for node in clusters.iter().flat_map(|cluster| &cluster.nodes) {
            tasks.spawn(sample(node.listen.clone(), Arc::clone(&conflicts)));
        }
        Sampler { _tasks: tasks, conflicts }
    }

    pub fn end(self) -> Conflicts {
        self.conflicts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

async fn sample(address: String, conflicts: Arc<Mutex<Conflicts>>) {
    let (started, mut before) = (Instant::now(), None);
    loop {
        let second = started.elapsed().as_secs();
        if let Some(page) = probe(&address, "/metrics").await.filter(|page| page.starts_with("HTTP/1.1 200")) {
            let series = page.lines().filter(|line| line.starts_with(METRIC));
            let total: f64 = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
            if let Some(before) = before.replace(total) {
                let mut conflicts = conflicts.lock().unwrap_or_else(PoisonError::into_inner);
                // The counter starts at 0 again when the node restarts.
                *conflicts.entry(second as usize - 1).or_default() +=
                    if total < before { total } else { total - before };
            }
        }
        tokio::time::sleep_until((started + Duration::from_secs(second + 1)).into()).await;
    }
}
