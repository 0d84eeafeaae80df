//! Runs imports and bulk puts. The catalog leader reads their input files in batches and saves checkpoints in the
//! catalog.
//!
//! Guarantees: every record that a checkpoint counts has been written. A new leader resumes from the last checkpoint,
//! so counts are exact. Records after the checkpoint may be written twice, in their original order.

mod builder;
mod builds;
mod bulk;
mod input;
mod lost_builds;
mod manifest;
mod new_table;
mod worker;

use crate::Archive;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_backup_model::state::{BackupCatalog, import::bulk::BULK_OPERATIONS_MAX};
use stator_catalog::{Catalog, JobId};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Network, Register, Service};
use stator_jobs::{Job, Jobs};
use std::{sync::Arc, time::Duration};
use worker::StopReason;

/// The log from which clients read the errors of imports.
pub trait ErrorLog: Send + Sync + 'static {
    /// Appends lines to a log stream. Returns once they are stored, or after a timeout of a few seconds.
    fn write<'a>(&'a self, group: &'a str, stream: &'a str, lines: Vec<String>) -> BoxFuture<'a, ()>;
}

struct Metrics {
    items: Counter,
    errors: Counter,
    read_bytes: Counter,
    failed: Counter,
}

struct Shared {
    node: Arc<Node>,
    archive: Arc<Archive>,
    network: Arc<dyn Network>,
    log: Arc<dyn ErrorLog>,
    metrics: Metrics,
}

pub(crate) fn start(
    jobs: &Jobs,
    archive: &Arc<Archive>,
    network: Arc<dyn Network>,
    log: Arc<dyn ErrorLog>,
    registry: &mut Registry,
) {
    let node = &jobs.node;
    let registry = registry.sub_registry_with_prefix("stator_imports");
    let metrics = Metrics {
        items: registry.metric("items", "Valid records that imports and bulk puts on this node have processed"),
        errors: registry.metric("errors", "Invalid records, plus objects that could not be read to the end"),
        read_bytes: registry.metric("read_bytes", "Bytes that were read from buckets"),
        failed: registry.metric("failed", "Imports and bulk operations that ended as FAILED on this node"),
    };
    network.serve(Service::Imports, Arc::new(builder::BuilderHandler::new(node, archive)));
    let shared = Arc::new(Shared { node: node.clone(), archive: archive.clone(), network, log, metrics });
    jobs.run_consumer(Arc::new(lost_builds::LostBuilds(node.clone())));
    jobs.run_controller(Imports(shared.clone()));
    jobs.run_controller(BulkOperations(shared));
}

struct Imports(Arc<Shared>);

impl Job for Imports {
    const NAME: &'static str = "imports";
    /// The number of concurrent imports is limited because each uses about 40 MB of memory plus the zstd window.
    const CONCURRENCY: usize = 4;
    type Id = JobId;
    type Error = StopReason;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.imports().in_progress().map(|import| import.id).collect()
    }

    async fn work(&self, id: &JobId) -> Result<(), StopReason> {
        new_table::attempt(self.0.clone(), *id).await
    }

    async fn failed(&self, id: &JobId, stop: StopReason, _: Duration) {
        tracing::debug!(%id, ?stop, "import attempt stopped");
    }
}

struct BulkOperations(Arc<Shared>);

impl Job for BulkOperations {
    const NAME: &'static str = "bulk operations";
    /// Maximum number of concurrent bulk operations. It is the sum of the quotas of the two performance tiers, so an
    /// accepted operation never has to wait in a queue. A queued operation could not be cancelled.
    const CONCURRENCY: usize = 2 * BULK_OPERATIONS_MAX;
    type Id = JobId;
    type Error = StopReason;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.bulk_operations().in_progress().map(|operation| operation.id).collect()
    }

    async fn work(&self, id: &JobId) -> Result<(), StopReason> {
        bulk::attempt(self.0.clone(), *id).await
    }

    async fn failed(&self, id: &JobId, stop: StopReason, _: Duration) {
        tracing::debug!(%id, ?stop, "bulk operation attempt stopped");
    }
}
