//! The part of the catalog (the cluster's replicated metadata) that holds the table exports.

use super::{
    EXPORT_BYTES, EXPORTS_BYTES_MAX, EXPORTS_IN_PROGRESS_MAX, Export, ExportChange, ExportPosition, ExportProgress,
    ExportRefusal, ExportRequest, ExportState, PERIOD_MS, RETENTION_MS, TOKEN_VALIDITY_MS,
};
use crate::state::{BackupCatalog, JOB_ABORTED, import::Failure};
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, JobId, Outcome, Stamp,
    archive::ChainId,
    section::{Backup, Event, ListedResource, Section},
};
use std::{collections::BTreeMap, sync::Arc};

/// All running exports, and the finished exports whose records are still kept.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Exports(pub(super) Arc<BTreeMap<JobId, Arc<Export>>>);

impl Exports {
    /// Returns the export with the given id, unless its record has expired at `now_ms`.
    pub fn get(&self, id: JobId, now_ms: u64) -> Option<&Arc<Export>> {
        self.0.get(&id).filter(|export| !export.has_ended_before(RETENTION_MS, now_ms))
    }

    /// Returns all exports whose records have not expired at `now_ms`, oldest first.
    pub fn iter(&self, now_ms: u64) -> impl DoubleEndedIterator<Item = &Arc<Export>> {
        self.0.values().filter(move |export| !export.has_ended_before(RETENTION_MS, now_ms))
    }

    /// Returns the running exports, oldest first.
    pub fn in_progress(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.0.values().filter(|export| export.ended_ms().is_none())
    }

    /// Returns the running exports in the order in which they get a slot: those with progress, and then the tables in
    /// turns, so that one table's backlog delays no other.
    pub fn in_turns(&self) -> Vec<JobId> {
        let (mut exports, mut counts) = (Vec::from_iter(self.in_progress()), BTreeMap::<_, usize>::new());
        exports.sort_by_cached_key(|export| {
            let turn = *counts.entry(export.table).and_modify(|count| *count += 1).or_default();
            (export.state == ExportState::Data(ExportPosition::default()), turn)
        });
        exports.into_iter().map(|export| export.id).collect()
    }

    /// Applies a progress report, unless the export does not exist or the report is out of date.
    fn advance(&mut self, id: JobId, progress: ExportProgress, at: &Stamp) -> Outcome {
        let Some(mut export) = self.0.get(&id).map(|export| (**export).clone()) else { return Outcome::Unchanged };
        if !export.advance(progress, at.now_ms) {
            return Outcome::Unchanged;
        }
        Arc::make_mut(&mut self.0).insert(id, Arc::new(export));
        Outcome::Done
    }

    /// Adds an export, and drops the records of old exports as needed to stay within the size limit.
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
            let is_dropped =
                old.has_ended_before(if total > EXPORTS_BYTES_MAX { TOKEN_VALIDITY_MS } else { RETENTION_MS }, now_ms);
            total -= if is_dropped { bytes(old) } else { 0 };
            !is_dropped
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

fn start(
    catalog: &mut Catalog,
    id: JobId,
    request: ExportRequest,
    barrier_ms: u64,
) -> Result<Arc<Export>, CatalogRefusal> {
    let now_ms = id.created_ms;
    let has_token = |export: &&Arc<Export>| {
        export.request.token == request.token && !export.has_ended_before(TOKEN_VALIDITY_MS, now_ms)
    };
    if let Some(earlier) = catalog.exports().0.values().find(has_token) {
        return if earlier.request == request { Ok(earlier.clone()) } else { Err(ExportRefusal::Conflict.into()) };
    }
    let export = Arc::new(Export::new(catalog, id, request, barrier_ms)?);
    match export.request.incremental.map(|incremental| export.time_ms - incremental.from_ms) {
        Some(period_ms) if period_ms < *PERIOD_MS.start() => Err(ExportRefusal::PeriodTooShort.into()),
        Some(period_ms) if period_ms > *PERIOD_MS.end() => Err(ExportRefusal::PeriodTooLong.into()),
        _ => catalog.section_mut::<Exports>().add(export.clone(), now_ms).map(|()| export),
    }
}

stator_format::first_version!(1, Exports => "catalog's exports");

impl Section for Exports {
    const NUMBER: u8 = 106;
    const BACKUP: Backup = Backup::Excluded("a job belongs to the cluster that runs it");
    type Change = ExportChange;
    type Outcome = Arc<Export>;
    type Refusal = ExportRefusal;

    fn apply(change: ExportChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match change {
            ExportChange::Start { request, number, barrier_ms } => {
                start(catalog, JobId { created_ms: at.now_ms, number }, request, barrier_ms).map(Outcome::of::<Exports>)
            }
            ExportChange::Advance { id, progress } => Ok(catalog.section_mut::<Exports>().advance(id, progress, at)),
        }
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    stator_catalog::section_vtable!();

    fn needs_once(_change: &ExportChange) -> bool {
        false
    }

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        let Event::Cloned(at) = event else { return };
        let exports = catalog.section_mut::<Exports>();
        for id in exports.in_progress().map(|export| export.id).collect::<Vec<_>>() {
            let (code, message) = (Failure::INTERNAL.to_owned(), JOB_ABORTED.to_owned());
            exports.advance(id, ExportProgress::Failed { code, message }, at);
        }
    }

    fn chains_in_use(&self) -> Vec<(ChainId, u64)> {
        let mut times = Vec::new();
        for export in self.in_progress() {
            let after_ms = export.request.incremental.map(|incremental| incremental.from_ms.saturating_sub(1));
            for &(chain, at_ms) in &export.chains {
                times.extend(after_ms.map(|after_ms| (chain, after_ms)));
                times.push((chain, at_ms));
            }
        }
        times
    }
}

stator_catalog::section_from!(Exports: ExportChange => Change);
stator_catalog::section_from!(Exports: ExportRefusal => CatalogRefusal);
