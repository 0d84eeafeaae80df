//! Runs one attempt at an import or bulk put. The worker claims the job, retries transient failures, and stops when
//! another worker takes over.

use super::Shared;
use crate::ArchiveError;
use stator_aws::arn::Owner;
use stator_backup_model::state::{
    BackupCatalog,
    import::{Failure, ImportChange, Job, Stage, Step, bulk::BulkChange},
};
use stator_catalog::{Catalog, Change, JobId, TableDescription};
use stator_cluster::Deadline;
use stator_commands::Refusal;
use stator_environment::{Backoff, Bucket, ObjectError, Objects};
use stator_item::TableId;
use std::{sync::Arc, time::Duration};

/// Timeout for one partition command or catalog change.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::from_millis(20, 2_000);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Import,
    Bulk,
}

/// The reason why a worker stops working on a job.
#[derive(Clone, Debug)]
pub(crate) enum StopReason {
    /// Another worker has taken over the import or bulk put.
    Superseded,
    Cancelled,
    Failed(Failure),
}

/// A failed request, classified by whether to retry it.
pub(super) enum RequestError {
    /// The table's capacity is exhausted or its indexes are lagging. Retried without a time limit.
    Throttled,
    Transient(Failure),
    Permanent(Failure),
}

impl From<ObjectError> for RequestError {
    fn from(error: ObjectError) -> RequestError {
        let failure = |code| Failure::new(code, &error.to_string());
        match error {
            ObjectError::Unavailable(_) => RequestError::Transient(failure("S3ServiceUnavailable")),
            ObjectError::NoSuchBucket(_) => RequestError::Permanent(failure("S3NoSuchBucket")),
            ObjectError::Denied(_) => RequestError::Permanent(failure("S3AccessDenied")),
            ObjectError::NotFound(_) => RequestError::Permanent(failure("S3NoSuchKey")),
            ObjectError::Changed(_) | ObjectError::AlreadyExists(_) => RequestError::Permanent(failure(INPUT_CHANGED)),
        }
    }
}

/// The failure code for input that changed during the job. S3 uses this name for a read whose ETag does not match.
pub(super) const INPUT_CHANGED: &str = "S3PreconditionFailed";

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> RequestError {
        match refusal {
            Refusal::Throttled(_) => RequestError::Throttled,
            // `NoSuchTable` is transient too, because the partitions of a new table may not have received the table's
            // description yet.
            refusal => RequestError::Transient(Failure::new(
                Failure::INTERNAL,
                &format!("Cannot write to the table: {refusal}"),
            )),
        }
    }
}

impl From<ArchiveError> for RequestError {
    fn from(error: ArchiveError) -> RequestError {
        match error {
            ArchiveError::NotYet(_) => RequestError::Throttled,
            ArchiveError::Partition(refusal) => refusal.into(),
            error => RequestError::Transient(Failure::new(Failure::INTERNAL, &error.to_string())),
        }
    }
}

pub(super) struct Worker {
    pub shared: Arc<Shared>,
    kind: Kind,
    id: JobId,
    table: TableId,
    pub number: u64,
    /// The job's count of attempts when this worker claimed it. A delayed duplicate of the claim can return the job to
    /// this worker after its progress was reset, and only this count shows that.
    attempt: u64,
    /// Whether the job has finished reading. From then on, neither cancellation nor the table's deletion stops it.
    pub is_finalizing: bool,
}

impl Worker {
    pub fn open_bucket(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        crate::archive::open_bucket(&self.shared.archive, bucket, self.id)
    }

    /// Takes ownership of the job in the catalog. Returns the worker and the job's state, which other workers can no
    /// longer change.
    pub async fn claim<S>(
        shared: Arc<Shared>,
        (kind, id): (Kind, JobId),
        find: impl Fn(&Catalog) -> Option<Arc<Job<S>>>,
    ) -> Result<(Worker, Arc<Job<S>>), StopReason> {
        let is_due = |job: &Arc<Job<S>>| job.ended_ms().is_none() && shared.node.leads_catalog();
        let table = find(&shared.node.catalog()).filter(is_due).ok_or(StopReason::Superseded)?.table;
        let number = shared.node.environment().random.next_u64();
        let mut worker = Worker { shared, kind, id, table, number, attempt: 0, is_finalizing: false };
        worker.record_step(Step::Claim { worker: number }).await?;
        let job =
            find(&worker.shared.node.catalog()).filter(|job| job.worker == number).ok_or(StopReason::Superseded)?;
        (worker.attempt, worker.is_finalizing) = (job.attempts, job.stage != Stage::Reading);
        tracing::info!(?kind, %id, table = job.request.table, attempt = job.attempts, "loading files into a table");
        Ok((worker, job))
    }

    /// Returns an error if the worker must stop because the job was taken over or cancelled, or its table was deleted.
    pub fn check(&self) -> Result<(), StopReason> {
        let catalog = self.shared.node.catalog();
        let job = match self.kind {
            Kind::Import => catalog.imports().by_id(self.id).and_then(|job| self.own_stage(job)),
            Kind::Bulk => catalog.bulk_operations().by_id(self.id).and_then(|job| self.own_stage(job)),
        };
        match job.ok_or(StopReason::Superseded)? {
            _ if self.is_finalizing => Ok(()),
            (Stage::Finalizing | Stage::Ended { .. }, _) => Err(StopReason::Superseded),
            (Stage::Reading, true) => Err(StopReason::Cancelled),
            (Stage::Reading, false) => self.table().map(drop),
        }
    }

    /// Returns the job's stage and whether it is cancelled, unless this worker has lost the job.
    fn own_stage<S>(&self, job: &Job<S>) -> Option<(Stage, bool)> {
        let is_own = (job.worker, job.attempts) == (self.number, self.attempt) && self.shared.node.leads_catalog();
        is_own.then_some((job.stage, job.is_cancelled))
    }

    pub fn table(&self) -> Result<Arc<TableDescription>, StopReason> {
        let table = self.shared.node.catalog().table_by_id(self.table).cloned();
        table.ok_or_else(|| StopReason::Failed(Failure::new("ResourceNotFoundException", "The table was deleted")))
    }

    pub fn owner(&self) -> Result<Owner, StopReason> {
        let catalog = self.shared.node.catalog();
        let identity = catalog.identity().ok_or(StopReason::Superseded)?;
        Ok(Owner::new(&identity.region, &identity.account_id))
    }

    pub fn deadline(&self) -> Deadline {
        self.shared.node.deadline(REQUEST_TIMEOUT)
    }

    pub fn now(&self) -> Duration {
        self.shared.node.environment().clock.elapsed()
    }

    /// Runs CPU-intensive work on a blocking thread, so that it does not stall async tasks.
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, StopReason> {
        self.shared.node.environment().blocking(work).await.ok_or(StopReason::Superseded)
    }

    pub async fn with_retries<T, E, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, StopReason>
    where
        F: Future<Output = Result<T, E>>,
        E: Into<RequestError>,
    {
        let (mut since, mut wait) = (self.now(), BACKOFF.min);
        loop {
            match attempt().await.map_err(Into::into) {
                Ok(done) => return Ok(done),
                Err(RequestError::Throttled) => since = self.now(),
                Err(RequestError::Transient(failure))
                    if self.now() < since + self.shared.archive.settings.stall_timeout =>
                {
                    if wait == BACKOFF.max {
                        tracing::warn!(
                            kind = ?self.kind, id = %self.id, reason = failure.message,
                            "loading files into a table is stalled; still retrying"
                        );
                    }
                }
                Err(RequestError::Transient(failure) | RequestError::Permanent(failure)) => {
                    return Err(StopReason::Failed(failure));
                }
            }
            self.shared.node.environment().sleep(wait).await;
            wait = BACKOFF.after(wait);
            self.check()?;
        }
    }

    /// Records a step of the job in the catalog. If the outcome is unknown, this attempt stops and the next one reads
    /// the catalog's state.
    pub async fn record_step(&self, step: Step) -> Result<(), StopReason> {
        let change: Change = match self.kind {
            Kind::Import => ImportChange::Step(self.id, step).into(),
            Kind::Bulk => BulkChange::Step(self.id, step).into(),
        };
        self.shared.node.change(change, self.deadline()).await.map(drop).map_err(|_| StopReason::Superseded)
    }

    /// Marks the job as ended and logs the outcome. `load_failure` is a failure from reading the input, and `failure`
    /// is one from finalizing the job.
    pub async fn end(&self, load_failure: Option<&Failure>, failure: Option<Failure>) -> Result<(), StopReason> {
        self.record_step(Step::End { worker: self.number, failure: failure.clone() }).await?;
        let (kind, id) = (self.kind, self.id);
        match load_failure.or(failure.as_ref()) {
            None => tracing::info!(?kind, %id, "finished loading files into a table"),
            Some(Failure { code, message: reason }) => {
                self.shared.metrics.failed.inc();
                tracing::warn!(?kind, %id, code, reason, "failed to load files into a table");
            }
        }
        Ok(())
    }
}

/// Converts a worker's outcome to the job's failure, if any. Returns an error if another worker has taken over the job.
pub(super) fn failure_of(outcome: Result<(), StopReason>) -> Result<Option<Failure>, StopReason> {
    match outcome {
        Ok(()) | Err(StopReason::Cancelled) => Ok(None),
        Err(StopReason::Failed(failure)) => Ok(Some(failure)),
        Err(StopReason::Superseded) => Err(StopReason::Superseded),
    }
}
