//! Counts the conflicts of an eventually consistent global table. Clients cannot see them, but the nodes' metrics do.

use crate::cluster::{Cluster, probe};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet};

const METRIC: &str = "stator_regions_conflicts_total";

/// The conflicts of all nodes in each second since the sampler started.
pub type Conflicts = BTreeMap<usize, f64>;

/// Samples all nodes once a second.
pub struct Sampler {
    tasks: JoinSet<Conflicts>,
    stop: watch::Sender<bool>,
}

impl Sampler {
    pub fn start(clusters: &[Cluster]) -> Sampler {
        let (mut tasks, stop) = (JoinSet::new(), watch::Sender::new(false));
        for node in clusters.iter().flat_map(|cluster| &cluster.nodes) {
            tasks.spawn(sample(node.listen.clone(), stop.subscribe()));
        }
        Sampler { tasks, stop }
    }

    /// Takes a last sample, and returns all.
    pub async fn end(self) -> Conflicts {
        self.stop.send_replace(true);
        let mut all = Conflicts::new();
        for (second, count) in self.tasks.join_all().await.into_iter().flatten() {
            *all.entry(second).or_default() += count;
        }
        all
    }
}

async fn sample(address: String, mut stop: watch::Receiver<bool>) -> Conflicts {
    let (started, mut before, mut conflicts) = (Instant::now(), None, Conflicts::new());
    loop {
        let (second, is_last) = (started.elapsed().as_secs(), *stop.borrow());
        if let Some(page) = probe(&address, "/metrics").await.filter(|page| page.starts_with("HTTP/1.1 200")) {
            let series = page.lines().filter(|line| line.starts_with(METRIC));
            let total: f64 = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
            if let Some(before) = before.replace(total) {
                let counted_in = if is_last { second } else { second.saturating_sub(1) };
                // The counter starts at 0 again when the node restarts.
                *conflicts.entry(counted_in as usize).or_default() +=
                    if total < before { total } else { total - before };
            }
        }
        if is_last {
            return conflicts;
        }
        let next = started + Duration::from_secs(second + 1);
        _ = tokio::time::timeout_at(next.into(), stop.changed()).await;
    }
}
