//! Runs imports. The target table does not serve clients yet, so its partitions are [built](super::builds) from files.
//! If too few nodes respond, the items go through the Raft log, many per command.

use super::{
    Shared,
    builds::{RunWriter, divide, replace_blocked},
    input::{Batch, Input, Sink},
    manifest::BAD_INPUT,
    worker::{Kind, StopReason, Worker, failure_of},
};
use crate::Loader;
use stator_backup_model::{
    api::imports::{LOG_GROUP, import_arn},
    import::report::Location,
    state::{
        BackupCatalog,
        import::{Failure, Import, Progress, Stage, Step},
    },
};
use stator_catalog::{Catalog, JobId, TableStatus, loading};
use std::{sync::Arc, time::Duration};

/// Maximum number of errors logged per import. Further errors are only counted.
const LOGGED_ERRORS_MAX: u64 = 10_000;
/// Once this many log lines are buffered, the import saves a checkpoint and logs them. Logging more lines at once would
/// overflow the log's queue, which then drops lines.
const WAITING_LINES_MAX: usize = 500;
/// Maximum time that an import waits before each batch for the node to have no client requests in flight.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_millis(20);
const INVALID_ITEMS: &str = "Some of the items failed validation checks and were not imported. Please check \
    CloudWatch error logs for more details.";

pub(super) async fn attempt(shared: Arc<Shared>, id: JobId) -> Result<(), StopReason> {
    let (mut worker, import) =
        Worker::claim(shared, (Kind::Import, id), |catalog| catalog.imports().by_id(id).cloned()).await?;
    let mut import = Import::clone(&import);
    if import.stage == Stage::Reading {
        let replaced = replace_blocked(worker.shared.clone(), &import);
        let outcome = tokio::select! {
            biased;
            outcome = load(&mut worker, &import) => outcome,
            stop = replaced => Err(stop),
        };
        import.failure = failure_of(outcome)?;
        worker.record_step(Step::Finalize { worker: worker.number, failure: import.failure.clone() }).await?;
        worker.is_finalizing = true;
    }
    // Wait until the table is ACTIVE or deleted, so that a client that sees the import end can use the table or its
    // name.
    let is_settled = |catalog: &Catalog| {
        catalog
            .table_by_id(import.table)
            .is_none_or(|table| import.keeps_table() && table.status != TableStatus::Creating)
    };
    while !worker.shared.node.wait_for_catalog(is_settled, worker.deadline()).await {
        worker.check()?;
    }
    worker.end(import.failure.as_ref(), None).await
}

async fn load(worker: &mut Worker, import: &Import) -> Result<(), StopReason> {
    let (table, mut progress) = (worker.table()?, import.progress.clone());
    let mut input = Input::open(worker, &import.request.source, None, &mut progress).await?;
    divide(worker, import, input.listed.iter().map(|object| object.bytes).sum()).await?;
    let target = match loading::builds(&worker.shared.node.catalog(), table.id).is_some() {
        true => Target::Runs(RunWriter::start(worker, import.id, table).await?),
        false => {
            Target::Log(worker.with_retries(|| Loader::start(worker.shared.archive.clone(), table.clone())).await?)
        }
    };
    let mut sink = ImportSink { import, arn: import_arn(import, &worker.owner()?), target, lines: Vec::new() };
    if let Some(failure) = input.drain(worker, &mut sink, &mut progress).await? {
        return Err(StopReason::Failed(failure));
    }
    // The catalog ignores the checkpoints of a superseded worker without an error. Such a worker must not seal
    // partitions that have been replaced, because they would ignore the items of the next attempt.
    worker.check()?;
    match &sink.target {
        Target::Runs(runs) => runs.finish(worker, progress.number).await?,
        Target::Log(loader) => worker.with_retries(|| loader.seal()).await.map(drop)?,
    }
    if progress.errors > 0 {
        Err(StopReason::Failed(Failure::new(Failure::INVALID_ITEMS, INVALID_ITEMS)))
    } else {
        Ok(())
    }
}

/// The way by which the items reach the table.
enum Target {
    Runs(RunWriter),
    Log(Loader),
}

struct ImportSink<'i> {
    import: &'i Import,
    arn: String,
    target: Target,
    /// The error log lines buffered since the last checkpoint.
    lines: Vec<String>,
}

impl Sink for ImportSink<'_> {
    const RECORDS_MAX: usize = 4_096;
    const HAS_CONDITIONS: bool = false;

    async fn write(&mut self, worker: &Worker, batch: &Batch, progress: &mut Progress) -> Result<u64, StopReason> {
        // Items from the corrupt input file may already be in the table, so use a `FailureCode` that causes the table
        // to be deleted. The code for invalid items would keep the table.
        if let Some(reason) = batch.corruption() {
            let text = format!(
                "{}: {reason}. Items that were already written: {}. The table is deleted. Replace the object, and \
                 import again",
                batch.key, progress.items
            );
            return Err(StopReason::Failed(Failure::new(BAD_INPUT, &text)));
        }
        let valid = batch.puts.iter().filter_map(|(_, put)| put.as_ref().ok());
        let items: Vec<_> = valid.map(|put| (put.key.clone(), put.item.clone())).collect();
        let node = &worker.shared.node;
        node.requests().idle(node.environment(), IDLE_WAIT_TIMEOUT).await;
        match &mut self.target {
            Target::Runs(runs) => runs.add(worker, items)?,
            Target::Log(loader) => worker.with_retries(|| loader.write(items.clone())).await?,
        }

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
        self.lines.len() >= WAITING_LINES_MAX || matches!(&self.target, Target::Runs(runs) if runs.is_full())
    }

    async fn flush(&mut self, worker: &Worker, progress: &mut Progress) -> Result<(), StopReason> {
        if let Target::Runs(runs) = &mut self.target {
            runs.flush(worker, progress).await?;
        }
        let stream = format!("{}/error", self.import.id);
        for lines in std::mem::take(&mut self.lines).chunks(WAITING_LINES_MAX) {
            worker.shared.log.write(LOG_GROUP, &stream, lines.to_vec()).await;
        }
        Ok(())
    }
}
