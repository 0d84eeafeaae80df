//! Combines a membership or leadership change with another fault, which is harder to survive than either one alone.

use super::Fault;
use crate::{cluster::Cluster, error::Error, rng::SharedRng};
use stator_workloads::client::BoxFuture;
use std::time::Duration;

pub(super) struct Pair {
    placement: Box<dyn Fault>,
    other: Box<dyn Fault>,
}

impl Pair {
    pub fn of(placement: Box<dyn Fault>, other: Box<dyn Fault>) -> Pair {
        Pair { placement, other }
    }
}

impl Fault for Pair {
    fn describe(&self) -> String {
        format!("{}; meanwhile: {}", self.placement.describe(), self.other.describe())
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // The first fault (a membership or leadership change) makes replicas start moving between nodes, so the
            // second fault is injected while they move.
            self.placement.inject(cluster, rng).await?;
            tokio::time::sleep(rng.between(Duration::ZERO, Duration::from_secs(1))).await;
            self.other.inject(cluster, rng).await
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.other.heal(cluster).await?;
            self.placement.heal(cluster).await
        })
    }

    fn evidence(&self) -> Option<String> {
        Some(format!("{}; {}", self.placement.evidence()?, self.other.evidence()?))
    }

    fn findings(&self) -> Vec<String> {
        [self.placement.findings(), self.other.findings()].concat()
    }

    fn active_duration(&self, rng: &SharedRng) -> Duration {
        self.other.active_duration(rng)
    }
}
