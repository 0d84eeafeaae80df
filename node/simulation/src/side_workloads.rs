//! Runs the workloads that have clients and checks of their own beside the ordinary ones.

use crate::{
    buckets::{self, Buckets},
    cluster::Cluster,
    cross_feature::CrossFeature,
    events::Events,
    faults::while_healing,
    mix::Mix,
    regions::strong::StrongTable,
    user_pools::{self, UserPools},
    workflows::Workflows,
};
use futures::{FutureExt, future::LocalBoxFuture};
use stator_workloads::Counts;
use std::{cell::Cell, sync::Arc};
use tokio::sync::Barrier;

/// Starts `faults` once all workloads have created their resources. Each stops its clients when `faults` completes,
/// and does not wait for the others' checks.
pub(crate) async fn run_during(
    faults: LocalBoxFuture<'_, Result<(), String>>,
    events: Option<&Arc<Events>>,
    workflows: Option<&Arc<Workflows>>,
    (cross, strong): (Option<&CrossFeature>, Option<&StrongTable>),
) -> Result<(), String> {
    let (faults, prepared) = (faults.shared(), Barrier::new(4));
    let faults = async || {
        prepared.wait().await;
        faults.clone().await
    };
    let events = events.map_or_else(|| faults().boxed_local(), |events| events.run_during(faults()).boxed_local());
    let cross = cross.map_or_else(|| faults().boxed_local(), |cross| cross.run_during(faults()).boxed_local());
    let workflows = workflows.map_or_else(|| faults().boxed_local(), |it| it.run_during(faults()).boxed_local());
    let strong = strong.map_or_else(|| faults().boxed_local(), |strong| strong.run_during(faults()).boxed_local());
    futures::future::try_join4(events, cross, workflows, strong).await.map(drop)
}

/// Runs `clients` during `faults`, then sets `is_over`, and heals the cluster until `clients` has ended.
pub(crate) async fn run_during_and_after(
    cluster: &Arc<Cluster>,
    faults: impl Future<Output = Result<(), String>>,
    is_over: &Cell<bool>,
    clients: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let mut clients = Box::pin(clients);
    tokio::select! {
        biased;
        result = &mut clients => return result,
        result = faults => result?,
    }
    is_over.set(true);
    while_healing(cluster, clients).await
}

/// The workloads of the [optional services](crate::world::OptionalServices).
pub(crate) struct OptionalWorkloads(Option<Buckets>, Option<UserPools>);

impl OptionalWorkloads {
    /// Enables the services that `mix` needs. No node may have started.
    pub fn new(cluster: &Arc<Cluster>, mix: &Mix) -> OptionalWorkloads {
        let buckets = mix.has(buckets::NAME).then(|| {
            // The checks of the other workloads that use the archive do not know the files of cluster backups.
            let has_backups = mix.archive.is_none() && cluster.world.with_rng(|rng| rng.chance(500));
            buckets::enable(cluster, buckets::GRACE_PERIOD, has_backups);
            Buckets::new(cluster)
        });
        let pools = mix.has(user_pools::NAME).then(|| {
            user_pools::enable(cluster);
            UserPools::new(cluster, mix.is_time_steady())
        });
        OptionalWorkloads(buckets, pools)
    }

    /// Returns a future that runs the workloads' clients during `faults`, and then their checks.
    pub fn around<'a>(
        &'a self,
        mut faults: LocalBoxFuture<'a, Result<(), String>>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        if let Some(pools) = &self.1 {
            faults = pools.run_during(faults).boxed_local();
        }
        if let Some(buckets) = &self.0 {
            faults = buckets.run_during(faults).boxed_local();
        }
        faults
    }

    pub fn counts(&self) -> impl Iterator<Item = Counts> {
        self.0.iter().map(|buckets| buckets.api.counts()).chain(self.1.iter().map(|pools| pools.api.counts()))
    }
}
