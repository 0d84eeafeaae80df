//! Imports and bulk puts: the catalog's leader reads their files, a batch at a time, and notes checkpoints in the catalog.
//!
//! Guarantees: all that a checkpoint counts is written. A new leader goes on from the last one, so counts are exact, and the records
//! behind it may be written twice, in their order.

mod bulk;
mod input;
mod manifest;
mod new_table;
mod worker;

use crate::{
    job::{self, Job},
    settings::Settings,
};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_backups::Archive;
use stator_catalog::{Catalog, JobId, import::bulk::BULK_OPERATIONS_MAX};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Register};
use std::{sync::Arc, time::Duration};
use worker::Stop;

/// Where clients read the errors of imports.
pub trait ErrorLog: Send + Sync + 'static {
    /// Returns when the lines are stored, or after a few seconds.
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
    log: Arc<dyn ErrorLog>,
    metrics: Metrics,
}

pub(crate) fn start(
    node: &Arc<Node>,
    settings: &Settings,
    archive: &Arc<Archive>,
    log: Arc<dyn ErrorLog>,
    registry: &mut Registry,
) {
    let registry = registry.sub_registry_with_prefix("stator_imports");
    let metrics = Metrics {
        items: registry.metric("items", "Valid records that imports and bulk puts on this node have processed"),
        errors: registry.metric("errors", "Invalid records, and objects whose rest was unreadable"),
        read_bytes: registry.metric("read_bytes", "Bytes that were read from buckets"),
        failed: registry.metric("failed", "Imports and bulk operations that ended as FAILED on this node"),
    };
    let shared = Arc::new(Shared { node: node.clone(), archive: archive.clone(), log, metrics });
    job::start(node, settings.look_every, Imports(shared.clone()));
    job::start(node, settings.look_every, BulkOperations(shared));
}

struct Imports(Arc<Shared>);

impl Job for Imports {
    const NAME: &'static str = "imports";
    /// Each holds some 20 MB, and the window of zstd.
    const AT_ONCE: usize = 4;
    type Id = JobId;
    type Error = Stop;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.imports.in_progress().map(|import| import.id).collect()
    }

    async fn work(&self, id: &JobId) -> Result<(), Stop> {
        new_table::attempt(self.0.clone(), *id).await
    }

    async fn failed(&self, id: &JobId, stop: Stop, _: Duration) {
        tracing::debug!(%id, ?stop, "an attempt at an import has ended");
    }
}

struct BulkOperations(Arc<Shared>);

impl Job for BulkOperations {
    const NAME: &'static str = "bulk operations";
    /// All, of both tiers: one that waited could not be cancelled.
    const AT_ONCE: usize = 2 * BULK_OPERATIONS_MAX;
    type Id = JobId;
    type Error = Stop;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.bulk_operations.in_progress().map(|operation| operation.id).collect()
    }

    async fn work(&self, id: &JobId) -> Result<(), Stop> {
        bulk::attempt(self.0.clone(), *id).await
    }

    async fn failed(&self, id: &JobId, stop: Stop, _: Duration) {
        tracing::debug!(%id, ?stop, "an attempt at a bulk operation has ended");
    }
}
