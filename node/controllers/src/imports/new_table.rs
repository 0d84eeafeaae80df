//! Imports: the items go into a table that serves nobody yet, many in one command.

use super::{
    Shared,
    input::{Batch, Input, Sink},
    manifest::BAD_INPUT,
    worker::{Kind, Stop, Worker, failure_of},
};
use stator_api::operation::imports::{LOG_GROUP, import_arn};
use stator_backups::Loader;
use stator_catalog::{
    Catalog, JobId, TableStatus,
    import::{Failure, Import, Progress, Stage, Step},
};
use stator_import::report::Location;
use std::{sync::Arc, time::Duration};

/// Errors of one import that its log has. All are counted.
const LOGGED_ERRORS_MAX: u64 = 10_000;
/// Lines that make a checkpoint due: the log's queue drops what is too much at once.
const WAITING_LINES_MAX: usize = 500;
/// An import waits for a lull between requests before each batch, but no longer than this.
const YIELD_MAX: Duration = Duration::from_millis(20);
const INVALID_ITEMS: &str = "Some of the items failed validation checks and were not imported. Please check CloudWatch error logs for more details.";

pub(super) async fn attempt(shared: Arc<Shared>, id: JobId) -> Result<(), Stop> {
    let (mut worker, import) =
        Worker::claim(shared, (Kind::Import, id), |catalog| catalog.imports.by_id(id).cloned()).await?;
    let mut import = Import::clone(&import);
    if import.stage == Stage::Reading {
        import.failure = failure_of(load(&mut worker, &import).await)?;
        worker.tell(Step::Conclude { worker: worker.number, failure: import.failure.clone() }).await?;
        worker.is_concluding = true;
    }
    // Who is told of the end finds the table ACTIVE, or its name free.
    let is_settled = |catalog: &Catalog| {
        catalog
            .table_by_id(import.table)
            .is_none_or(|table| import.keeps_table() && table.status != TableStatus::Creating)
    };
    while !worker.shared.node.catalog_becomes(is_settled, worker.deadline()).await {
        worker.check()?;
    }
    worker.end(import.failure.as_ref(), None).await
}

async fn load(worker: &mut Worker, import: &Import) -> Result<(), Stop> {
    let (table, mut progress) = (worker.table()?, import.progress.clone());
    let mut input = Input::open(worker, &import.request.source, None, &mut progress).await?;
    let loader = worker.patiently(|| Loader::begin(worker.shared.archive.clone(), table.clone())).await?;
    let mut sink = ImportSink { import, arn: import_arn(import, &worker.owner()?), loader, lines: Vec::new() };
    if let Some(failure) = input.drain(worker, &mut sink, &mut progress).await? {
        return Err(Stop::Failed(failure));
    }
    worker.patiently(|| sink.loader.seal()).await?;
    if progress.errors > 0 { Err(Stop::Failed(Failure::new(Failure::INVALID_ITEMS, INVALID_ITEMS))) } else { Ok(()) }
}

struct ImportSink<'i> {
    import: &'i Import,
    arn: String,
    loader: Loader,
    /// For the log, since the last checkpoint.
    lines: Vec<String>,
}

impl Sink for ImportSink<'_> {
    const RECORDS_MAX: usize = 4_096;
    const HAS_CONDITIONS: bool = false;

    async fn write(&mut self, worker: &Worker, batch: &Batch, progress: &mut Progress) -> Result<u64, Stop> {
        // Any other code than that for invalid items deletes the table, which may hold corrupt items by now.
        if let Some(reason) = batch.corruption() {
            let text = format!(
                "{}: {reason}. Items that were already written: {}. The table is deleted. Replace the object, and \
                 import again",
                batch.key, progress.items
            );
            return Err(Stop::Failed(Failure::new(BAD_INPUT, &text)));
        }
        let valid = batch.puts.iter().filter_map(|(_, put)| put.as_ref().ok());
        let items: Vec<_> = valid.map(|put| (put.key.clone(), put.item.clone())).collect();
        let node = &worker.shared.node;
        node.requests().idle(node.environment(), YIELD_MAX).await;
        worker.patiently(|| self.loader.write(items.clone())).await?;

        let invalid = batch.puts.iter().filter_map(|(index, put)| Some((*index, put.as_ref().err()?.clone())));
        let unreadable = batch.end.iter().filter_map(|end| end.as_ref().err());
        let unreadable =
            unreadable.map(|unreadable| (progress.records + batch.puts.len() as u64, unreadable.to_string()));
        for (index, message) in
            invalid.chain(unreadable).take(LOGGED_ERRORS_MAX.saturating_sub(progress.errors) as usize)
        {
            let location = Location { bucket: &self.import.request.source.bucket, key: &batch.key, index: Some(index) };
            self.lines.push(location.import_error(&self.arn, &message));
        }
        Ok(0)
    }

    fn is_full(&self) -> bool {
        self.lines.len() >= WAITING_LINES_MAX
    }

    async fn flush(&mut self, worker: &Worker, _: &mut Progress) -> Result<(), Stop> {
        let stream = format!("{}/error", self.import.id);
        for lines in std::mem::take(&mut self.lines).chunks(WAITING_LINES_MAX) {
            worker.shared.log.write(LOG_GROUP, &stream, lines.to_vec()).await;
        }
        Ok(())
    }
}
