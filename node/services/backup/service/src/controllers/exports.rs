//! Drives table exports to completion (`docs/services/export.md`). Each data file is recorded in the catalog, so at
//! most one is written again after a crash.
//!
//! Guarantee: an export is COMPLETED only if every upload has succeeded and a bucket listing has confirmed all files.

mod exporter;
mod reader;

pub use exporter::{Batch, Batches, Continuation, ExportStepError, Exporter};
pub use reader::batches;

use crate::Archive;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_aws::arn::Owner;
use stator_backup_model::{
    export::LinesEncoder,
    state::{
        BackupCatalog,
        export::{Export, ExportChange, ExportProgress, ExportRequest, ExportState},
    },
};
use stator_catalog::{Catalog, Change, JobId, Outcome};
use stator_cluster::Node;
use stator_environment::{Bucket, ObjectError, Register};
use stator_jobs::{Job, Jobs};
use std::{sync::Arc, time::Duration};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of the failure message stored in the catalog, which may quote the object store's error.
const MESSAGE_CHARS_MAX: usize = 1_024;

pub(crate) fn start(jobs: &Jobs, archive: &Arc<Archive>, registry: &mut Registry) {
    let node = &jobs.node;
    let registry = registry.sub_registry_with_prefix("stator_archive");
    let exports = Exports {
        node: node.clone(),
        archive: archive.clone(),
        running: registry.metric("exports_running", "Exports that this node is writing"),
        completed: registry.metric("exports_completed", "Exports that completed successfully"),
        failed: registry.metric("exports_failed", "Exports that failed"),
        bytes: registry.metric("exported_bytes", "Bytes of data files written by exports"),
    };
    jobs.run_controller(exports);
}

struct Exports {
    node: Arc<Node>,
    archive: Arc<Archive>,
    running: Gauge,
    completed: Counter,
    failed: Counter,
    bytes: Counter,
}

/// Decrements the gauge of running exports on drop, because an attempt can be cancelled at any await point.
struct RunningGuard<'a>(&'a Gauge);

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn in_progress(catalog: &Catalog, id: JobId) -> Option<Arc<Export>> {
    catalog.exports().get(id, 0).filter(|export| export.ended_ms().is_none()).cloned()
}

impl Exports {
    fn exporter(&self, export: &Export) -> Result<Exporter, ExportStepError> {
        let ExportRequest { bucket, bucket_owner, kms, .. } = export.request.clone();
        let bucket =
            crate::archive::open_bucket(&self.archive, &Bucket { name: bucket, owner: bucket_owner, kms }, export.id)?;
        let catalog = self.node.catalog();
        let identity = catalog
            .identity()
            .ok_or_else(|| ExportStepError::Unavailable("the cluster is not bootstrapped yet".to_owned()))?;
        let (owner, batches) =
            (Owner::new(&identity.region, &identity.account_id), batches(&self.node, &self.archive, export));
        let exporter = Exporter::new(self.node.environment().clone(), bucket, owner, batches);
        Ok(exporter.with_file_bytes(self.archive.settings.export_file_bytes))
    }

    /// Saves the export's progress in the catalog. Returns `false` if the catalog already had this or later progress.
    async fn save_progress(&self, id: JobId, progress: ExportProgress) -> Result<bool, ExportStepError> {
        let change = Change::from(ExportChange::Advance { id, progress });
        let outcome = self.node.change(change, self.node.deadline(CHANGE_TIMEOUT)).await;
        Ok(outcome.map_err(|error| ExportStepError::Unavailable(error.to_string()))? != Outcome::Unchanged)
    }
}

impl Job for Exports {
    const NAME: &'static str = "exports";
    /// The number of concurrent exports is limited because each holds a buffer of change log records and a data file in
    /// memory.
    const CONCURRENCY: usize = stator_cluster::progress::CONCURRENT_EXPORTS_MAX;
    type Id = JobId;
    type Error = ExportStepError;

    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        catalog.exports().in_turns()
    }

    async fn work(&self, &id: &JobId) -> Result<(), ExportStepError> {
        let Some(mut export) = in_progress(&self.node.catalog(), id) else { return Ok(()) };
        self.running.inc();
        let (_running, mut exporter) = (RunningGuard(&self.running), self.exporter(&export)?);
        loop {
            let progress = exporter.step(&export, Box::new(LinesEncoder::new(&export)?)).await?;
            let is_new = self.save_progress(id, progress.clone()).await?;
            let ExportProgress::Step(step) = progress else {
                self.completed.inc_by(is_new.into());
                let (table, bucket) = (&export.request.table, &export.request.bucket);
                tracing::info!(table, bucket, %id, items = export.items, "table exported");
                return Ok(());
            };
            self.bytes.inc_by(step.file.map_or(0, |file| file.bytes));
            // Continue only if the catalog's saved resume position equals the position that this exporter has reached
            // in the table. Otherwise the next attempt resumes from the saved position.
            let follows = |now: &Arc<Export>| match &now.state {
                ExportState::Data(position) => step.to.as_ref() == Some(position),
                _ => true,
            };
            let Some(now) = in_progress(&self.node.catalog(), id).filter(follows) else { return Ok(()) };
            export = now;
        }
    }

    /// Returns a number that grows as the export advances. While a base snapshot is incomplete, returns the current
    /// time instead, so that the wait does not count as a stall.
    fn progress(&self, catalog: &Catalog, &id: &JobId) -> u64 {
        let Some(export) = in_progress(catalog, id) else { return 0 };
        let mut chains = export.chains.iter().filter_map(|(chain, _)| catalog.archive.chain(export.table, *chain));
        if chains.any(|chain| !chain.has_base_snapshot()) {
            return self.node.environment().clock.wall_ms();
        }
        export.read_bytes.saturating_add(export.files.len() as u64)
    }

    async fn failed(&self, &id: &JobId, error: ExportStepError, stalled: Duration) {
        let Some(export) = in_progress(&self.node.catalog(), id) else { return };
        let (table, bucket) = (&export.request.table, &export.request.bucket);
        if !error.is_permanent() && stalled < self.archive.settings.stall_timeout {
            return tracing::warn!(table, bucket, %id, %error, "export attempt failed; will retry");
        }
        let code = match &error {
            ExportStepError::Bucket(ObjectError::NoSuchBucket(_)) => "S3NoSuchBucket",
            ExportStepError::Bucket(ObjectError::Denied(text)) if text.contains("KMS.NotFoundException") => {
                "KmsNotFoundException"
            }
            ExportStepError::Bucket(ObjectError::Denied(_)) => "S3AccessDenied",
            _ => "InternalServerError",
        };
        let message = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        if self.save_progress(id, ExportProgress::Failed { code: code.to_owned(), message }).await == Ok(true) {
            self.failed.inc();
            tracing::error!(table, bucket, %id, code, %error, "export failed");
        }
    }
}
