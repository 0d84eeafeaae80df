//! Membership faults: nodes join and leave. After healing, the cluster has its original size.

use super::{Fault, Target};
use crate::{
    cluster::{Cluster, HEALTHY_TIMEOUT},
    error::Error,
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds a node to the cluster, and removes it again.
#[derive(Default)]
pub(super) struct Join {
    node_index: usize,
    /// Whether the node stays until the balancer has moved a table's replica to it.
    waits_for_replicas: bool,
    replicas: usize,
}

impl Join {
    pub fn until_filled() -> Join {
        Join { waits_for_replicas: true, ..Join::default() }
    }

    /// Returns the number of partitions of tables that the new node is a member of.
    fn count_replicas(&self, cluster: &Cluster) -> Option<usize> {
        let (node, status) = (cluster.node_status(self.node_index)?, cluster.status()?);
        let replicas = status["partitions"].as_array()?.iter().filter_map(|one| one["replicas"].as_array()).flatten();
        Some(replicas.filter(|replica| replica["node"] == node["id"]).count())
    }
}

/// Kills a node and permanently removes it from the cluster.
pub(super) async fn kill_and_remove(cluster: &mut Cluster, node_index: usize) -> Result<(), Error> {
    cluster.kill(node_index);
    cluster.remove(node_index).await
}

/// Adds a new node and waits until the cluster is fully replicated.
pub(super) async fn add_node(cluster: &mut Cluster) -> Result<usize, Error> {
    let new = cluster.add().await?;
    cluster.start(new).await?;
    cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
    Ok(new)
}

impl Fault for Join {
    fn describe(&self) -> String {
        format!("node {} joins and is removed again", self.node_index + 1)
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, _rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
            self.node_index = cluster.add().await?;
            cluster.start(self.node_index).await
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + HEALTHY_TIMEOUT;
            loop {
                self.replicas = self.count_replicas(cluster).unwrap_or(0);
                if self.evidence().is_some() || Instant::now() >= deadline {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
            // Remove the node before killing it, because it should exit on its own when it learns of its removal.
            cluster.remove(self.node_index).await?;
            cluster.nodes[self.node_index].process.wait(Duration::from_secs(5)).await;
            cluster.kill(self.node_index);
            cluster.wait_healthy(HEALTHY_TIMEOUT).await
        })
    }

    fn evidence(&self) -> Option<String> {
        (self.replicas > 0 || !self.waits_for_replicas)
            .then(|| format!("the node was a member, with {} replicas before its removal", self.replicas))
    }
}

/// Permanently removes a node and replaces it with a new one.
#[derive(Default)]
pub(super) struct Remove {
    node_index: usize,
    new: Option<usize>,
}

impl Fault for Remove {
    fn describe(&self) -> String {
        format!("node {} is killed and removed, and a new node joins", self.node_index + 1)
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
            self.node_index = Target::One.choose_one(cluster, rng);
            kill_and_remove(cluster, self.node_index).await
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.new = Some(add_node(cluster).await?);
            Ok(())
        })
    }

    fn evidence(&self) -> Option<String> {
        self.new.map(|new| format!("node {} took over the removed node's replicas", new + 1))
    }
}
