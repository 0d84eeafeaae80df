//! The state of table exports to buckets: each export's request, progress and result.

mod section;
#[cfg(test)]
mod tests;

pub use section::Exports;

use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, CatalogRefusal, JobId, KeySchema, TableDescription, TableStatus, archive::ChainId};
use stator_item::{Item, TableId};
use std::{collections::BTreeMap, sync::Arc};

const HOUR_MS: u64 = 3_600_000;
/// Maximum number of concurrent exports (DynamoDB's quota).
pub const EXPORTS_IN_PROGRESS_MAX: usize = 300;
/// Maximum total size in bytes of all export records (about 10,000 exports), because every node has a copy of the
/// catalog. Beyond this limit, the oldest finished exports are dropped.
const EXPORTS_BYTES_MAX: usize = 4 << 20;
/// Approximate size of an export record in bytes, without its request.
const EXPORT_BYTES: usize = 200;
/// Maximum number of data files per export. Each takes about 24 bytes in the catalog until the export ends.
pub const DATA_FILES_MAX: usize = 1 << 17;
/// How long the record of a finished export is kept, in milliseconds, as in DynamoDB.
const RETENTION_MS: u64 = 90 * 24 * HOUR_MS;
/// How long an export's client token stays valid after the export ends, in milliseconds, as in DynamoDB.
const TOKEN_VALIDITY_MS: u64 = 8 * HOUR_MS;
/// The allowed length of an incremental export's period in milliseconds, as in DynamoDB.
const PERIOD_MS: std::ops::RangeInclusive<u64> = HOUR_MS / 4..=24 * HOUR_MS;

/// The file format of an export.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ExportFormat {
    /// DynamoDB JSON, one item per line.
    #[default]
    Json,
    /// Amazon Ion.
    Ion,
    /// Apache Parquet. Available only through `stator export`.
    Parquet,
}

impl ExportFormat {
    /// Returns the format's name as used in the API's `ExportFormat`.
    pub fn name(self) -> &'static str {
        match self {
            ExportFormat::Json => "DYNAMODB_JSON",
            ExportFormat::Ion => "ION",
            ExportFormat::Parquet => "PARQUET",
        }
    }
}

/// The images of each changed item that an incremental export includes (`ExportViewType`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ExportView {
    /// Only the item after the change.
    NewImage,
    /// The item both before and after the change.
    #[default]
    NewAndOldImages,
}

impl ExportView {
    /// Returns the view's name as used in the API's `ExportViewType`.
    pub fn name(self) -> &'static str {
        match self {
            ExportView::NewImage => "NEW_IMAGE",
            ExportView::NewAndOldImages => "NEW_AND_OLD_IMAGES",
        }
    }
}

/// The `FilterSpecification` of an export request, with its expressions unparsed.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ExportFilter {
    /// The key condition expression that selects items.
    pub key_condition: Option<String>,
    /// The filter expression that items must satisfy.
    pub condition: Option<String>,
    /// The projection expression that selects attributes.
    pub projection: Option<String>,
    /// The expression attribute names, by placeholder.
    pub names: BTreeMap<String, String>,
    /// The expression attribute values, by placeholder.
    pub values: Item,
}

/// The start time and view type of an incremental export.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Incremental {
    /// The inclusive start of the export period, in milliseconds since 1970.
    pub from_ms: u64,
    /// The images of each changed item to include.
    pub view: ExportView,
}

/// An ExportTableToPointInTime request. Two requests with the same client token must be equal.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ExportRequest {
    /// The name of the table to export.
    pub table: String,
    /// The `ClientToken` that makes the request idempotent.
    pub token: String,
    /// The destination bucket (`S3Bucket`).
    pub bucket: String,
    /// The account id of the bucket's owner (`S3BucketOwner`).
    pub bucket_owner: Option<String>,
    /// The prefix of all object keys (`S3Prefix`).
    pub prefix: Option<String>,
    /// `Some` if objects are encrypted with KMS. The inner value is the key id, or `None` for the bucket's default key.
    pub kms: Option<Option<String>>,
    /// The format of the data files.
    pub format: ExportFormat,
    /// Whether the request specified `ExportType`. Responses include the type only if it did.
    pub has_type: bool,
    /// `ExportTime` or `ExportToTime`, in milliseconds since 1970. `None` means the current time.
    pub time_ms: Option<u64>,
    /// The settings of an incremental export, or `None` for a full export.
    pub incremental: Option<Incremental>,
    /// The filter that selects items and attributes, if any.
    pub filter: Option<ExportFilter>,
}

impl ExportRequest {
    /// Returns the API's `ExportType` for this request.
    pub fn type_name(&self) -> &'static str {
        if self.incremental.is_some() { "INCREMENTAL_EXPORT" } else { "FULL_EXPORT" }
    }

    /// Returns the key of an object in a folder under `AWSDynamoDB/`. A slash is added after the request's prefix
    /// unless it already ends in one.
    pub fn object_key(&self, folder: impl std::fmt::Display, name: &str) -> String {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
        format!("{prefix}{slash}AWSDynamoDB/{folder}/{name}")
    }

    /// Returns the encoded size of this request in the catalog, in bytes.
    pub fn bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).unwrap_or(usize::MAX)
    }
}

/// A data file that an export has written to the bucket. Its object key is derived from its index in the export's file
/// list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DataFile {
    /// The number of items in the file.
    pub items: u64,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// The MD5 checksum of the file.
    pub md5: [u8; 16],
}

/// The point in the table (a partition and an item key) from which an export resumes reading.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct ExportPosition {
    /// The number of partitions that are fully exported.
    pub partition: u64,
    /// The key of the last item read from the current partition, in the archive's encoding. `None` at the start of a
    /// partition.
    pub after: Option<Vec<u8>>,
}

/// A progress report: one batch of the table's items has been exported.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExportStep {
    /// The position in the table at which the exported batch starts.
    pub from: ExportPosition,
    /// The position in the table at which the next batch starts, or `None` if this was the last batch.
    pub to: Option<ExportPosition>,
    /// The data file that was written, or `None` if the batch had no items to write.
    pub file: Option<DataFile>,
    /// The total size of the items read in bytes, by DynamoDB's size rules.
    pub read_bytes: u64,
}

/// The lifecycle state of an export.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExportState {
    /// The export is writing data files, and resumes from the given position.
    Data(ExportPosition),
    /// The export is writing its manifests.
    Manifests {
        /// The export's end time in milliseconds since 1970. It is fixed before the manifests are written, so that any
        /// node writes identical ones.
        ended_ms: u64,
    },
    /// The export has succeeded.
    Completed {
        /// The end time, in milliseconds since 1970.
        ended_ms: u64,
    },
    /// The export has failed.
    Failed {
        /// The time of the failure, in milliseconds since 1970.
        ended_ms: u64,
        /// The API's `FailureCode`.
        code: String,
        /// The API's `FailureMessage`.
        message: String,
    },
}

/// A running or finished table export.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Export {
    /// The export's id, which includes its start time.
    pub id: JobId,
    /// The request that started the export.
    pub request: ExportRequest,
    /// The id of the exported table.
    pub table: TableId,
    /// The exported table's creation time, in milliseconds since 1970.
    pub table_created_ms: u64,
    /// The exported table's primary key.
    pub key: KeySchema,
    /// The point in time of a full export, or the exclusive end of an incremental export's period, in milliseconds
    /// since 1970.
    pub time_ms: u64,
    /// The backup chains that the export reads, each with the point in time up to which it is read. They are retained
    /// while the export is in progress.
    pub chains: Vec<(ChainId, u64)>,
    /// The number of equal token ranges that [`ExportPosition::partition`] counts. It is the number of the table's
    /// partitions when the export started, because those in the archive may change while it runs.
    pub partitions: u64,
    /// The export's lifecycle state.
    pub state: ExportState,
    /// The data files written so far. Cleared when the export ends, because the manifest then lists them.
    pub files: Vec<DataFile>,
    /// The number of items written so far (`ItemCount`).
    pub items: u64,
    /// The total size of the items read so far, in bytes (`BilledSizeBytes`).
    pub read_bytes: u64,
}

stator_format::first_version!(1, Export => "export");

impl Export {
    /// Creates an export that has not written anything yet. Fails unless the archive covers the requested times. If the
    /// request has no time, the table is exported as of `barrier_ms`. All future writes to the table get a timestamp
    /// after `barrier_ms`.
    pub fn new(
        catalog: &Catalog,
        id: JobId,
        request: ExportRequest,
        barrier_ms: u64,
    ) -> Result<Export, CatalogRefusal> {
        let serves =
            |table: &&Arc<TableDescription>| matches!(table.status, TableStatus::Active | TableStatus::Updating);
        let table = catalog.table(&request.table).filter(serves);
        let table = table.ok_or_else(|| CatalogRefusal::NoSuchTable(request.table.clone()))?;
        let time_ms = request.time_ms.unwrap_or(barrier_ms.saturating_add(request.incremental.is_some().into()));
        Ok(Export {
            id,
            table: table.id,
            table_created_ms: table.created_ms,
            key: table.key.clone(),
            time_ms,
            chains: chains(catalog, table, &request, (time_ms, id.created_ms))?,
            partitions: catalog.routing().partitions(table.id).count() as u64,
            request,
            state: ExportState::Data(ExportPosition::default()),
            files: Vec::new(),
            items: 0,
            read_bytes: 0,
        })
    }

    /// Returns the export's end time in milliseconds since 1970, or `None` while it is in progress.
    pub fn ended_ms(&self) -> Option<u64> {
        match self.state {
            ExportState::Data(_) | ExportState::Manifests { .. } => None,
            ExportState::Completed { ended_ms } | ExportState::Failed { ended_ms, .. } => Some(ended_ms),
        }
    }

    fn has_ended_before(&self, age_ms: u64, now_ms: u64) -> bool {
        self.ended_ms().is_some_and(|ended_ms| ended_ms.saturating_add(age_ms) < now_ms)
    }

    /// Returns the key of an object in this export's folder.
    pub fn object_key(&self, name: &str) -> String {
        self.request.object_key(self.id, name)
    }

    /// Returns the key of the summary manifest (`ExportManifest`).
    pub fn summary_key(&self) -> String {
        self.object_key("manifest-summary.json")
    }

    /// Applies a progress report. Returns `false` if the report does not follow from the current state, because it is a
    /// duplicate or comes from a former leader.
    pub fn advance(&mut self, progress: ExportProgress, now_ms: u64) -> bool {
        let ended_ms = now_ms.max(self.id.created_ms);
        self.state = match (progress, &self.state) {
            (ExportProgress::Step(step), ExportState::Data(position)) if step.from == *position => {
                self.files.extend(step.file);
                self.items = self.items.saturating_add(step.file.map_or(0, |file| file.items));
                self.read_bytes = self.read_bytes.saturating_add(step.read_bytes);
                step.to.map_or(ExportState::Manifests { ended_ms }, ExportState::Data)
            }
            (ExportProgress::Completed, &ExportState::Manifests { ended_ms }) => ExportState::Completed { ended_ms },
            (ExportProgress::Failed { code, message }, ExportState::Data(_) | ExportState::Manifests { .. }) => {
                ExportState::Failed { ended_ms, code, message }
            }
            _ => return false,
        };
        if self.ended_ms().is_some() {
            self.files = Vec::new();
        }
        true
    }
}

/// Returns the backup chains that cover the requested time or period, each with the point in time up to which it must
/// be read.
fn chains(
    catalog: &Catalog,
    table: &TableDescription,
    request: &ExportRequest,
    (time_ms, now_ms): (u64, u64),
) -> Result<Vec<(ChainId, u64)>, ExportRefusal> {
    let earliest_ms = catalog.archive.earliest_ms(table.id, now_ms);
    let earliest_ms = earliest_ms.ok_or_else(|| ExportRefusal::NoRecovery(table.name.clone()))?;
    let named_ms = request.time_ms.into_iter().chain(request.incremental.map(|incremental| incremental.from_ms));
    if let Some(skew) = named_ms.filter_map(|at_ms| catalog.archive_clocks.skew_at(table.id, at_ms)).next() {
        return Err(ExportRefusal::ClockSkew { from_ms: skew.from_ms, until_ms: skew.until_ms });
    }
    let is_in_future = request.time_ms.is_some_and(|time_ms| time_ms > now_ms);
    let found = match request.incremental.map(|incremental| incremental.from_ms) {
        None if is_in_future || time_ms < earliest_ms => None,
        None => catalog.archive.chain_at(table.id, time_ms).map(|chain| vec![(chain.id, time_ms)]),
        Some(from_ms) if from_ms >= time_ms => return Err(ExportRefusal::PeriodTooShort),
        Some(from_ms) if from_ms < table.created_ms => {
            return Err(ExportRefusal::BeforeCreation { created_ms: table.created_ms });
        }
        Some(_) if is_in_future => return Err(ExportRefusal::InFuture { now_ms }),
        Some(from_ms) if from_ms < earliest_ms => return Err(ExportRefusal::BeforeWindow { earliest_ms }),
        Some(from_ms) => {
            catalog.archive.chains_between(table.id, from_ms.saturating_sub(1).max(earliest_ms), time_ms - 1)
        }
    };
    found.ok_or(ExportRefusal::OutsideWindow)
}

/// A progress report from the node that runs an export.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExportProgress {
    /// One batch of the table's items has been exported.
    Step(ExportStep),
    /// The export's manifests are written, so the export is complete.
    Completed,
    /// The export has failed.
    Failed {
        /// The API's `FailureCode`.
        code: String,
        /// The API's `FailureMessage`.
        message: String,
    },
}

/// A catalog change that starts or advances an export.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExportChange {
    /// Starts an export, unless one with the same client token exists.
    Start {
        /// The client's request.
        request: ExportRequest,
        /// The random part of the export's id.
        number: u32,
        /// The point in time as of which the table is exported if the request specifies none. See [`Export::new`].
        barrier_ms: u64,
    },
    /// Records an export's progress.
    Advance {
        /// The export's id.
        id: JobId,
        /// The progress report.
        progress: ExportProgress,
    },
}

/// The reason why an export cannot start. All times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ExportRefusal {
    /// The client token was already used for a different request.
    #[error("the client token was already used for a different request")]
    Conflict,
    /// The named table has no point-in-time recovery window.
    #[error("table {0} does not have point-in-time recovery enabled")]
    NoRecovery(String),
    /// The archive does not cover the requested time.
    #[error("the export time is outside the point-in-time recovery window")]
    OutsideWindow,
    /// The incremental export's period is empty or shorter than 15 minutes.
    #[error("an incremental export must cover at least 15 minutes: choose a longer period")]
    PeriodTooShort,
    /// The incremental export's period is longer than 24 hours.
    #[error("an incremental export can cover at most 24 hours: choose a shorter period")]
    PeriodTooLong,
    /// The incremental export's period starts before the table was created.
    #[error("the export period starts before the table was created")]
    BeforeCreation {
        /// The table's creation time.
        created_ms: u64,
    },
    /// The incremental export's period starts before the earliest restorable time.
    #[error("the export period starts before the point-in-time recovery window")]
    BeforeWindow {
        /// The earliest restorable time.
        earliest_ms: u64,
    },
    /// The incremental export's period ends after the current time.
    #[error("the export period ends in the future")]
    InFuture {
        /// The current time.
        now_ms: u64,
    },
    /// A requested time lies in a period in which clock skew gave writes wrong timestamps.
    #[error("the requested time cannot be exported because a node's clock was wrong at that time")]
    ClockSkew {
        /// The start of the period with wrong timestamps.
        from_ms: u64,
        /// The end of the period with wrong timestamps.
        until_ms: u64,
    },
}
