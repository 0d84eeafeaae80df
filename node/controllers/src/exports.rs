//! Leads exports to their ends: `docs/export.md`. The catalog is told of each data file, so at most one is made twice after a crash.
//!
//! Guarantee: an export is COMPLETED only if every upload has succeeded and a listing has shown all files.

mod exporter;
mod reading;

pub use exporter::{Batch, Batches, Exporter, Failure, Next};
pub use reading::batches;

use crate::{
    Settings,
    job::{self, Job},
};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_api::arn::Owner;
use stator_backups::Archive;
use stator_catalog::{
    Catalog, Change, JobId, Outcome,
    export::{Export, ExportChange, ExportProgress, ExportRequest, ExportState},
};
use stator_cluster::Node;
use stator_environment::{Bucket, ObjectError, Register};
use stator_export::Lines;
use std::{sync::Arc, time::Duration};

const CHANGE_MAX: Duration = Duration::from_secs(5);
/// Of a store's own words, which the catalog keeps.
const MESSAGE_CHARS_MAX: usize = 1_024;

pub(crate) fn start(node: &Arc<Node>, settings: &Settings, archive: &Arc<Archive>, registry: &mut Registry) {
    let registry = registry.sub_registry_with_prefix("stator_archive");
    let exports = Exports {
        node: node.clone(),
        archive: archive.clone(),
        running: registry.metric("exports_running", "Exports that this node is writing"),
        completed: registry.metric("exports_made", "Exports that ended with all files"),
        failed: registry.metric("exports_failed", "Exports that were given up"),
        bytes: registry.metric("exported_bytes", "Bytes of the data files of exports"),
    };
    job::start(node, settings.look_every, exports);
}

struct Exports {
    node: Arc<Node>,
    archive: Arc<Archive>,
    running: Gauge,
    completed: Counter,
    failed: Counter,
    bytes: Counter,
}

/// An attempt may be stopped at any await.
struct Running<'a>(&'a Gauge);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn in_progress(catalog: &Catalog, id: JobId) -> Option<Arc<Export>> {
    catalog.exports.get(id, 0).filter(|export| export.ended_ms().is_none()).cloned()
}

impl Exports {
    fn exporter(&self, export: &Export) -> Result<Exporter, Failure> {
        let ExportRequest { bucket, bucket_owner, kms, .. } = export.request.clone();
        let bucket = self.archive.buckets.open(&Bucket { name: bucket, owner: bucket_owner, kms })?;
        let catalog = self.node.catalog();
        let identity = catalog.identity().ok_or_else(|| Failure::Unavailable("the cluster is not made".to_owned()))?;
        let (owner, batches) = (Owner::from(identity), batches(&self.node, &self.archive, export));
        let exporter = Exporter::new(self.node.environment().clone(), bucket, owner, batches);
        Ok(exporter.with_file_bytes(self.archive.settings.export_file_bytes))
    }

    /// `false`: the catalog knew it, or more, already.
    async fn tell(&self, id: JobId, progress: ExportProgress) -> Result<bool, Failure> {
        let change = Change::Export(Box::new(ExportChange::Advance { id, progress }));
        let outcome = self.node.change(change, self.node.deadline(CHANGE_MAX)).await;
        Ok(outcome.map_err(|error| Failure::Unavailable(error.to_string()))? != Outcome::Unchanged)
    }
}

impl Job for Exports {
    const NAME: &'static str = "exports";
    /// Each holds a fold of changes and a data file in memory.
    const AT_ONCE: usize = stator_cluster::progress::EXPORTS_AT_ONCE;
    type Id = JobId;
    type Error = Failure;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.exports.in_progress().map(|export| export.id).collect()
    }

    async fn work(&self, &id: &JobId) -> Result<(), Failure> {
        let Some(mut export) = in_progress(&self.node.catalog(), id) else { return Ok(()) };
        self.running.inc();
        let (_running, mut exporter) = (Running(&self.running), self.exporter(&export)?);
        loop {
            let progress = exporter.step(&export, Box::new(Lines::new(&export)?)).await?;
            let is_news = self.tell(id, progress.clone()).await?;
            let ExportProgress::Step(step) = progress else {
                self.completed.inc_by(is_news.into());
                let (table, bucket) = (&export.request.table, &export.request.bucket);
                tracing::info!(table, bucket, %id, items = export.items, "a table is exported");
                return Ok(());
            };
            self.bytes.inc_by(step.file.map_or(0, |file| file.bytes));
            // The exporter has read up to there. If the catalog says otherwise, the next attempt begins where it says.
            let follows = |now: &Arc<Export>| match &now.state {
                ExportState::Data(position) => step.to.as_ref() == Some(position),
                _ => true,
            };
            let Some(now) = in_progress(&self.node.catalog(), id).filter(follows) else { return Ok(()) };
            export = now;
        }
    }

    /// While the table is still being copied, no time counts.
    fn progress(&self, catalog: &Catalog, &id: &JobId) -> u64 {
        let Some(export) = in_progress(catalog, id) else { return 0 };
        let mut chains = export.chains.iter().filter_map(|(chain, _)| catalog.archive.chain(export.table, *chain));
        if chains.any(|chain| !chain.is_copied()) {
            return self.node.environment().clock.wall_ms();
        }
        export.read_bytes.saturating_add(export.files.len() as u64)
    }

    async fn failed(&self, &id: &JobId, error: Failure, stalled: Duration) {
        let Some(export) = in_progress(&self.node.catalog(), id) else { return };
        let (table, bucket) = (&export.request.table, &export.request.bucket);
        if !error.is_lasting() && stalled < self.archive.settings.stalled_max {
            return tracing::warn!(table, bucket, %id, %error, "an export is held up, and will be tried again");
        }
        let code = match &error {
            Failure::Bucket(ObjectError::NoSuchBucket(_)) => "S3NoSuchBucket",
            Failure::Bucket(ObjectError::Denied(text)) if text.contains("KMS.NotFoundException") => {
                "KmsNotFoundException"
            }
            Failure::Bucket(ObjectError::Denied(_)) => "S3AccessDenied",
            _ => "InternalServerError",
        };
        let message = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        if self.tell(id, ExportProgress::Failed { code: code.to_owned(), message }).await == Ok(true) {
            self.failed.inc();
            tracing::error!(table, bucket, %id, code, %error, "an export has failed");
        }
    }
}
