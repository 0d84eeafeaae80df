//! Bulk operations, which put the records of files in a bucket into an existing table.

use super::{Failure, ImportRefusal, Job, Jobs, RECOVERED, Request, Step};
use crate::state::{BackupCatalog, JOB_ABORTED};
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, IndexStatus, JobId, Outcome, Stamp, TableStatus,
    section::{Backup, Event, ListedResource, Section, Unused},
};

/// Maximum number of concurrent bulk operations per performance tier (DynamoDB's quota).
pub const BULK_OPERATIONS_MAX: usize = 5;
/// How long a bulk operation's client token stays valid after its start, in milliseconds.
const TOKEN_VALIDITY_MS: u64 = 8 * 3_600_000;

/// A running or finished bulk operation.
pub type BulkOperation = Job<BulkSettings>;
/// The running and recently finished bulk operations, as stored in the catalog.
pub type BulkOperations = Jobs<BulkSettings>;

/// The settings that are specific to bulk operations.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BulkSettings {
    /// Where the bulk operation writes its output manifest and its error reports.
    pub output: Output,
    /// The maximum number of write units per second, or `None` for no limit.
    pub write_units_max: Option<u64>,
    /// Whether the performance tier is `ACCELERATED`.
    pub is_accelerated: bool,
}

/// Where a bulk operation writes its output files, and which kinds of failed records those files list.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Output {
    /// The name of the destination bucket.
    pub bucket: String,
    /// The account id of the bucket's owner.
    pub owner: Option<String>,
    /// The prefix of the object keys.
    pub prefix: Option<String>,
    /// The server-side encryption of the objects, if requested.
    pub encryption: Option<Encryption>,
    /// Whether to report invalid records.
    pub has_errors: bool,
    /// Whether to report records whose condition failed.
    pub has_failed_conditions: bool,
}

/// The server-side encryption of a bulk operation's output objects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Encryption {
    /// Encryption with keys that the object store manages (`AES256`).
    Aes256,
    /// Encryption with KMS, optionally with a specific key.
    Kms {
        /// The key id, or `None` for the bucket's default key.
        key: Option<String>,
    },
}

impl BulkOperation {
    /// Returns the API's `BulkOperationStatus` for this operation.
    pub fn status(&self) -> &'static str {
        match self.ended_ms() {
            None if self.is_cancelled => "CANCELLING",
            None => "IN_PROGRESS",
            Some(_) if self.is_cancelled => "CANCELLED",
            Some(_) if self.failure.is_some() => "FAILED",
            Some(_) if self.progress.errors > 0 => "COMPLETED_WITH_ERRORS",
            Some(_) => "COMPLETED",
        }
    }
}

/// A catalog change that starts, cancels or advances a bulk operation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BulkChange {
    /// Starts a bulk operation, unless a recent one has the same client token.
    Start {
        /// The client's request.
        request: Request<BulkSettings>,
        /// The random part of the operation's id.
        number: u32,
    },
    /// Requests cancellation of a running operation.
    Cancel(JobId),
    /// Applies a progress update from the worker that runs the bulk operation.
    Step(JobId, Step),
}

stator_catalog::section_from!(BulkOperations: BulkChange => Change);

stator_format::first_version!(1, BulkOperations => "catalog's bulk operations");

impl Section for BulkOperations {
    const NUMBER: u8 = 108;
    const BACKUP: Backup = Backup::Excluded("a job belongs to the cluster that runs it");
    type Change = BulkChange;
    type Outcome = Unused;
    type Refusal = Unused;

    fn apply(change: BulkChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match change {
            BulkChange::Start { request, number } => start(catalog, request, number, at),
            BulkChange::Step(id, step) => Ok(catalog.section_mut::<BulkOperations>().step(id, step, at)),
            BulkChange::Cancel(id) => {
                let operation = catalog.bulk_operations().get(id, at.now_ms).ok_or(ImportRefusal::NoSuchBulk)?;
                if operation.ended_ms().is_some() {
                    let text = format!("The bulk operation is already in terminal state: {}", operation.status());
                    return Err(CatalogRefusal::Invalid(text));
                }
                let cancelled = Job { is_cancelled: true, ..Job::clone(operation) };
                Ok(catalog.section_mut::<BulkOperations>().put(cancelled))
            }
        }
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    stator_catalog::section_vtable!();

    fn needs_once(change: &BulkChange) -> bool {
        !matches!(change, BulkChange::Step(..))
    }

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        let operations = catalog.section_mut::<BulkOperations>();
        match event {
            Event::Recovered => drop(operations.fail_all(&Failure::new(Failure::INTERNAL, RECOVERED))),
            Event::Cloned(at) => {
                let failure = Failure::new(Failure::INTERNAL, JOB_ABORTED);
                operations.fail_all(&failure);
                // In a cloned cluster, end the bulk operations immediately. If that were left to a worker, it would
                // first write a manifest to the output bucket.
                for (id, worker) in operations.in_progress().map(|job| (job.id, job.worker)).collect::<Vec<_>>() {
                    operations.step(id, Step::End { worker, failure: Some(failure.clone()) }, at);
                }
            }
            _ => {}
        }
    }
}

fn start(
    catalog: &mut Catalog,
    request: Request<BulkSettings>,
    number: u32,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let operations = catalog.bulk_operations();
    let mut recent =
        operations.newest_first(at.now_ms).take_while(|recent| at.now_ms < recent.id.created_ms + TOKEN_VALIDITY_MS);
    if let Some(first) = recent.find(|recent| recent.request.token == request.token) {
        let is_same = first.request == Request { bytes: first.request.bytes, ..request };
        return if is_same { Ok(Outcome::Job(first.id)) } else { Err(ImportRefusal::TokenMismatch.into()) };
    }
    drop(recent);
    let table = catalog
        .table(&request.table)
        .filter(|table| matches!(table.status, TableStatus::Active | TableStatus::Updating));
    let table = table.cloned().ok_or_else(|| CatalogRefusal::NoSuchTable(request.table.clone()))?;
    let invalid = |text: &str| Err(CatalogRefusal::Invalid(text.to_owned()));
    if catalog.regions().replicas(table.id).is_some() {
        return invalid("Bulk operations are not supported for global tables");
    }
    if request.settings.is_accelerated && table.vector_indexes().next().is_some() {
        return invalid("The performance tier ACCELERATED is not supported for tables with vector indexes");
    }
    if operations.in_progress().any(|other| other.table == table.id) {
        return Err(ImportRefusal::BulkOngoing.into());
    }
    if table.global_indexes.iter().any(|index| index.status != IndexStatus::Active) {
        return Err(ImportRefusal::IndexOngoing.into());
    }
    let tier = request.settings.is_accelerated;
    if operations.in_progress().filter(|other| other.request.settings.is_accelerated == tier).count()
        >= BULK_OPERATIONS_MAX
    {
        let text =
            format!("Only {BULK_OPERATIONS_MAX} bulk operations of a performance tier can be done simultaneously");
        return Err(CatalogRefusal::LimitExceeded(text));
    }
    Ok(Outcome::Job(catalog.section_mut::<BulkOperations>().add(request, &table, number, at)))
}
