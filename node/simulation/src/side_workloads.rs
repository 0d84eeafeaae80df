//! Runs the workloads that have clients and checks of their own beside the ordinary ones.

use crate::{cross_feature::CrossFeature, events::Events, regions::strong::StrongTable, workflows::Workflows};
use futures::{FutureExt, future::LocalBoxFuture};
use std::sync::Arc;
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
