//! Exports of tables into buckets: what was asked for, how far it has come, and how it ended.

#[cfg(test)]
mod tests;

use crate::{
    Catalog, CatalogRefusal, JobId, KeySchema, Outcome, Stamp, TableDescription, TableStatus, archive::ChainId,
};
use serde::{Deserialize, Serialize};
use stator_item::{Item, TableId};
use std::{collections::BTreeMap, sync::Arc};

const HOUR_MS: u64 = 3_600_000;
/// Most exports in progress, DynamoDB's quota.
pub const EXPORTS_IN_PROGRESS_MAX: usize = 300;
/// Most bytes of all requests together, as every node has a copy of the catalog: some 10,000 exports. Beyond that the oldest are forgotten.
const EXPORTS_BYTES_MAX: usize = 4 << 20;
/// What an export takes beside its request, about.
const EXPORT_BYTES: usize = 200;
/// Most data files of one export. Each takes some 24 bytes here until the export ends.
pub const DATA_FILES_MAX: usize = 1 << 17;
/// How long an export that has ended is remembered, as by DynamoDB.
const REMEMBERED_MS: u64 = 90 * 24 * HOUR_MS;
/// How long after its export's end a client token stands for it, as with DynamoDB.
const TOKEN_MS: u64 = 8 * HOUR_MS;
/// Shortest and longest period of an incremental export, DynamoDB's.
const PERIOD_MS: std::ops::RangeInclusive<u64> = HOUR_MS / 4..=24 * HOUR_MS;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ExportFormat {
    #[default]
    Json,
    Ion,
    /// Only `stator export` writes it.
    Parquet,
}

impl ExportFormat {
    pub fn name(self) -> &'static str {
        match self {
            ExportFormat::Json => "DYNAMODB_JSON",
            ExportFormat::Ion => "ION",
            ExportFormat::Parquet => "PARQUET",
        }
    }
}

/// Which images of a changed item an incremental export shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ExportView {
    NewImage,
    #[default]
    NewAndOldImages,
}

impl ExportView {
    pub fn name(self) -> &'static str {
        match self {
            ExportView::NewImage => "NEW_IMAGE",
            ExportView::NewAndOldImages => "NEW_AND_OLD_IMAGES",
        }
    }
}

/// `FilterSpecification` as it was given.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ExportFilter {
    pub key_condition: Option<String>,
    pub condition: Option<String>,
    pub projection: Option<String>,
    pub names: BTreeMap<String, String>,
    pub values: Item,
}

/// Where an incremental export begins, and what it shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Incremental {
    /// Milliseconds since 1970; belongs to the period.
    pub from_ms: u64,
    pub view: ExportView,
}

/// An ExportTableToPointInTime request. Two with one token must be equal.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ExportRequest {
    pub table: String,
    pub token: String,
    pub bucket: String,
    pub bucket_owner: Option<String>,
    pub prefix: Option<String>,
    /// Objects are encrypted by KMS, with the key that is named or else the bucket's own.
    pub kms: Option<Option<String>>,
    pub format: ExportFormat,
    /// Whether it had `ExportType`: only then is that told.
    pub has_type: bool,
    /// `ExportTime` or `ExportToTime`, in milliseconds since 1970. `None`: now.
    pub time_ms: Option<u64>,
    /// `None`: a full export.
    pub incremental: Option<Incremental>,
    pub filter: Option<ExportFilter>,
}

impl ExportRequest {
    /// `ExportType`
    pub fn type_name(&self) -> &'static str {
        if self.incremental.is_some() { "INCREMENTAL_EXPORT" } else { "FULL_EXPORT" }
    }

    /// The key of an object in a folder of `AWSDynamoDB/`. A prefix that ends in `/` gets no second one.
    pub fn object_key(&self, folder: impl std::fmt::Display, name: &str) -> String {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
        format!("{prefix}{slash}AWSDynamoDB/{folder}/{name}")
    }

    /// How much of the catalog it takes.
    pub fn bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).unwrap_or(usize::MAX)
    }
}

/// A data file that is in the bucket. Its key follows from its place among the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DataFile {
    pub items: u64,
    pub bytes: u64,
    pub md5: [u8; 16],
}

/// Where an export goes on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct ExportPosition {
    /// How many partitions are done.
    pub partition: u64,
    /// The key of the last item that was read of the next one, as the archive has it.
    pub after: Option<Vec<u8>>,
}

/// One stretch of a table is exported.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExportStep {
    pub from: ExportPosition,
    /// `None`: it was the last one.
    pub to: Option<ExportPosition>,
    /// `None`: nothing of it was to be written.
    pub file: Option<DataFile>,
    /// Of the items that were read, as DynamoDB counts.
    pub read_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExportState {
    /// Data files are being written.
    Data(ExportPosition),
    /// Manifests are being written. Their time is fixed here, so that two nodes would write the same bytes.
    Manifests {
        ended_ms: u64,
    },
    Completed {
        ended_ms: u64,
    },
    Failed {
        ended_ms: u64,
        code: String,
        message: String,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Export {
    pub id: JobId,
    pub request: ExportRequest,
    pub table: TableId,
    /// Milliseconds since 1970.
    pub table_created_ms: u64,
    pub key: KeySchema,
    /// The moment that a full export shows, or before which an incremental one ends; milliseconds since 1970.
    pub time_ms: u64,
    /// Those that are read, each with the last moment that is taken from it. They are kept while the export is in progress.
    pub chains: Vec<(ChainId, u64)>,
    pub state: ExportState,
    /// Emptied at the end, when the manifest has them.
    pub files: Vec<DataFile>,
    pub items: u64,
    /// `BilledSizeBytes`
    pub read_bytes: u64,
}

stator_format::first_version!(1, Export => "export");

impl Export {
    /// One that has written nothing yet, if the archive has its times. `cut_ms`: the moment that stands for now, if the request names none.
    pub fn new(catalog: &Catalog, id: JobId, request: ExportRequest, cut_ms: u64) -> Result<Export, CatalogRefusal> {
        let serves =
            |table: &&Arc<TableDescription>| matches!(table.status, TableStatus::Active | TableStatus::Updating);
        let table = catalog.table(&request.table).filter(serves);
        let table = table.ok_or_else(|| CatalogRefusal::NoSuchTable(request.table.clone()))?;
        let time_ms = request.time_ms.unwrap_or(cut_ms.saturating_add(request.incremental.is_some().into()));
        Ok(Export {
            id,
            table: table.id,
            table_created_ms: table.created_ms,
            key: table.key.clone(),
            time_ms,
            chains: chains(catalog, table, &request, (time_ms, id.created_ms))?,
            request,
            state: ExportState::Data(ExportPosition::default()),
            files: Vec::new(),
            items: 0,
            read_bytes: 0,
        })
    }

    /// Milliseconds since 1970; `None`: it is in progress.
    pub fn ended_ms(&self) -> Option<u64> {
        match self.state {
            ExportState::Data(_) | ExportState::Manifests { .. } => None,
            ExportState::Completed { ended_ms } | ExportState::Failed { ended_ms, .. } => Some(ended_ms),
        }
    }

    fn has_ended_before(&self, age_ms: u64, now_ms: u64) -> bool {
        self.ended_ms().is_some_and(|ended_ms| ended_ms.saturating_add(age_ms) < now_ms)
    }

    /// The key of an object in the export's own folder.
    pub fn object_key(&self, name: &str) -> String {
        self.request.object_key(self.id, name)
    }

    /// `ExportManifest`
    pub fn summary_key(&self) -> String {
        self.object_key("manifest-summary.json")
    }

    /// Takes note of progress. `false`: it does not follow on the state, as it is known already or comes from a former leader.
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

/// The chains that have what is asked for.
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
    found.ok_or(ExportRefusal::TimeOutside)
}

/// What whoever works on an export has done.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExportProgress {
    Step(ExportStep),
    /// The manifests are written.
    Completed,
    Failed {
        code: String,
        message: String,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExportChange {
    /// `number` is random. `cut_ms`: see [`Export::new`].
    Start {
        request: ExportRequest,
        number: u32,
        cut_ms: u64,
    },
    Advance {
        id: JobId,
        progress: ExportProgress,
    },
}

/// Why an export does not start. Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ExportRefusal {
    #[error("the client token came with another request before")]
    Conflict,
    #[error("table {0} does not have point-in-time recovery")]
    NoRecovery(String),
    #[error("the time is outside the window of point-in-time recovery")]
    TimeOutside,
    #[error("the period is too short")]
    PeriodTooShort,
    #[error("the period is too long")]
    PeriodTooLong,
    #[error("the period begins before the table was created")]
    BeforeCreation { created_ms: u64 },
    #[error("the period begins before the window of point-in-time recovery")]
    BeforeWindow { earliest_ms: u64 },
    #[error("the period ends in the future")]
    InFuture { now_ms: u64 },
    #[error("a clock was wrong at that time")]
    ClockSkew { from_ms: u64, until_ms: u64 },
}

/// All exports that are remembered.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Exports(Arc<BTreeMap<JobId, Arc<Export>>>);

impl Exports {
    pub fn get(&self, id: JobId, now_ms: u64) -> Option<&Arc<Export>> {
        self.0.get(&id).filter(|export| !export.has_ended_before(REMEMBERED_MS, now_ms))
    }

    /// The oldest first.
    pub fn iter(&self, now_ms: u64) -> impl DoubleEndedIterator<Item = &Arc<Export>> {
        self.0.values().filter(move |export| !export.has_ended_before(REMEMBERED_MS, now_ms))
    }

    /// The oldest first.
    pub fn in_progress(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.0.values().filter(|export| export.ended_ms().is_none())
    }

    /// Adds an export, and forgets as many old ones as must go for it.
    fn add(&mut self, export: Arc<Export>, now_ms: u64) -> Result<(), CatalogRefusal> {
        if self.in_progress().count() >= EXPORTS_IN_PROGRESS_MAX {
            return Err(CatalogRefusal::LimitExceeded(format!(
                "Only {EXPORTS_IN_PROGRESS_MAX} exports can be in progress at once. Retry when one has ended"
            )));
        }
        let bytes = |export: &Arc<Export>| export.request.bytes().saturating_add(EXPORT_BYTES);
        let mut total = self.0.values().chain([&export]).map(bytes).fold(0, usize::saturating_add);
        let mut kept = (*self.0).clone();
        kept.retain(|_, old| {
            let goes = old.has_ended_before(if total > EXPORTS_BYTES_MAX { TOKEN_MS } else { REMEMBERED_MS }, now_ms);
            total -= if goes { bytes(old) } else { 0 };
            !goes
        });
        if total > EXPORTS_BYTES_MAX || kept.insert(export.id, export).is_some() {
            return Err(CatalogRefusal::LimitExceeded(
                "Too many exports were started in the last 8 hours. Retry later".to_owned(),
            ));
        }
        self.0 = Arc::new(kept);
        Ok(())
    }
}

impl ExportChange {
    pub(crate) fn make(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match self {
            ExportChange::Start { request, number, cut_ms } => {
                start(catalog, JobId { created_ms: at.now_ms, number }, request, cut_ms).map(Outcome::Export)
            }
            ExportChange::Advance { id, progress } => {
                let Some(mut export) = catalog.exports.0.get(&id).map(|export| (**export).clone()) else {
                    return Ok(Outcome::Unchanged);
                };
                if !export.advance(progress, at.now_ms) {
                    return Ok(Outcome::Unchanged);
                }
                Arc::make_mut(&mut catalog.exports.0).insert(id, Arc::new(export));
                Ok(Outcome::Done)
            }
        }
    }
}

fn start(catalog: &mut Catalog, id: JobId, request: ExportRequest, cut_ms: u64) -> Result<Arc<Export>, CatalogRefusal> {
    let now_ms = id.created_ms;
    let has_token =
        |export: &&Arc<Export>| export.request.token == request.token && !export.has_ended_before(TOKEN_MS, now_ms);
    if let Some(earlier) = catalog.exports.0.values().find(has_token) {
        return if earlier.request == request { Ok(earlier.clone()) } else { Err(ExportRefusal::Conflict.into()) };
    }
    let export = Arc::new(Export::new(catalog, id, request, cut_ms)?);
    match export.request.incremental.map(|incremental| export.time_ms - incremental.from_ms) {
        Some(period_ms) if period_ms < *PERIOD_MS.start() => Err(ExportRefusal::PeriodTooShort.into()),
        Some(period_ms) if period_ms > *PERIOD_MS.end() => Err(ExportRefusal::PeriodTooLong.into()),
        _ => catalog.exports.add(export.clone(), now_ms).map(|()| export),
    }
}
