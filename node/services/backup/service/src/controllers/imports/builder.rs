//! Builds the partitions of an imported table on their only voters: stores the sorted runs that the import's worker
//! sends, merges them, and ingests the result.
//!
//! Guarantees:
//! - No request takes effect after a later one. A request is valid only for the import's current worker and checkpoint,
//!   which the builder confirms with the catalog leader while it holds the partition's lock.
//! - No run is missing, even if the node went back to older data. Each run starts with a marker that has the import's
//!   item count after the run. The last run's marker must match the checkpoint, or else the partition is replaced.

use crate::{
    Archive, ArchiveError,
    controllers::builds::{PurgedLogs, current_catalog},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_backup_model::state::{
    BackupCatalog,
    import::{ImportChange, Progress, Stage},
};
use stator_catalog::{
    JobId, TableDescription,
    loading::{self, Build, BuildChange},
};
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    archive::{FinishBuild, Seal},
};
use stator_environment::{BoxFuture, Handler, InFlight, Priority};
use stator_item::{IndexNumber, NodeId, PartitionId};
use stator_replica::{BulkLoad, Merge, Replica};
use stator_rows::bulk::BulkRows;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
/// The memory that a merge needs for one run: its buffer, and one item of the maximum size.
const RUN_MEMORY_BYTES: usize = 512 << 10;

/// A request from an import's worker to the node that builds a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct BuildRequest {
    pub import: JobId,
    pub worker: u64,
    /// The number of the import's last checkpoint. It is also the number of the run.
    pub checkpoint: u64,
    pub partition: PartitionId,
    pub action: Action,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Stores a run. It may have no items.
    Add {
        /// The items, each with its row key and in key order.
        items: Vec<(Bytes, Bytes)>,
        /// The number of items in the next checkpoint, for all partitions together.
        items_total: u64,
    },
    /// Starts to merge the runs. The builder reports the end of the build to the catalog.
    Merge,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum BuildResponse {
    Accepted,
    /// The builder is still working on an earlier request for the partition, and has ignored this one.
    Busy,
}

stator_format::first_version!(1, BuildRequest => "import's build request", BuildResponse => "import's build response");

struct Builder {
    /// Weak, because the node's network owns the builder.
    node: Weak<Node>,
    archive: Weak<Archive>,
    locks: Arc<InFlight<PartitionId>>,
    /// Lets the node run one merge at a time, which bounds its memory.
    merge_lock: tokio::sync::Mutex<()>,
    purged: PurgedLogs,
}

pub(super) struct BuilderHandler(Arc<Builder>);

impl BuilderHandler {
    pub fn new(node: &Arc<Node>, archive: &Arc<Archive>) -> BuilderHandler {
        BuilderHandler(Arc::new(Builder {
            node: Arc::downgrade(node),
            archive: Arc::downgrade(archive),
            locks: InFlight::new(usize::MAX),
            merge_lock: tokio::sync::Mutex::default(),
            purged: PurgedLogs::default(),
        }))
    }
}

impl Handler for BuilderHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let builder = self.0.clone();
        Box::pin(async move {
            let request = stator_format::decode(&body).map_err(|error| error.to_string())?;
            let response = builder.answer(request).await.map_err(|error| error.to_string())?;
            Ok(stator_format::encode(&response, 8).into())
        })
    }
}

impl Builder {
    async fn answer(self: Arc<Builder>, request: BuildRequest) -> Result<BuildResponse, ArchiveError> {
        let Some(lock) = self.locks.try_start(request.partition) else { return Ok(BuildResponse::Busy) };
        let build = self.admit(&request).await?;
        let environment = build.node.environment().clone();
        match request.action {
            Action::Add { .. } if build.is_finished() => {}
            Action::Add { mut items, items_total } => {
                // The empty row key sorts first.
                items.insert(0, (Bytes::new(), marker(items_total)));
                let bytes = items.iter().map(|(row_key, item)| row_key.len() + item.len()).sum();
                environment.throttle(bytes, Priority::Normal).await;
                // The blocking task holds the lock, because it goes on if this task is cancelled.
                let runs = build.replica.sorted_runs();
                build.archive.store.blocking(move || (runs.add(request.checkpoint, &items), lock).0).await??;
            }
            Action::Merge => {
                let merge = async move {
                    let _locks = (lock, self.merge_lock.lock().await);
                    if let Err(error) = build.finish().await {
                        tracing::warn!(partition = %request.partition, %error, "cannot build a partition; will retry");
                    }
                };
                environment.tasks.spawn("build an imported partition", Box::pin(merge));
            }
        }
        Ok(BuildResponse::Accepted)
    }

    /// Checks that the request is current, and starts the partition's build unless it has ended.
    async fn admit(&self, request: &BuildRequest) -> Result<PartitionBuild, ArchiveError> {
        let stopping = ArchiveError::NotYet("the node is stopping");
        let (node, archive) = self.node.upgrade().zip(self.archive.upgrade()).ok_or(stopping)?;
        let catalog = current_catalog(&node).await?;
        let import = catalog.imports().by_id(request.import).filter(|import| {
            (import.stage, import.worker, import.progress.number)
                == (Stage::Reading, request.worker, request.checkpoint)
        });
        let import = import.ok_or(ArchiveError::NotYet("the import has moved on since the request was sent"))?;
        let table = catalog.table_by_id(import.table).ok_or(Refusal::NoSuchTable)?.clone();
        let replica = node.locator().replica(request.partition).filter(|replica| replica.table_id() == table.id);
        let replica = replica.ok_or(ArchiveError::NotYet("the node has not opened the partition yet"))?;
        // This entry also decides the `FinishBuild` of an earlier attempt: it is applied first, or never.
        replica.ask(Seal).await?;
        let build = PartitionBuild { node, archive, import: request.import, table, replica };
        if !build.is_finished() {
            // The partition may be getting its other replicas, which would miss the rows that are ingested from now on.
            if !loading::is_building(&catalog, request.partition) {
                return Err(ArchiveError::NotYet("the partition has lost its complete build"));
            }
            self.purged.purge(&build.replica, &catalog).await?;
            build.check_last_run(&import.progress).await?;
        }
        Ok(build)
    }
}

fn marker(items_total: u64) -> Bytes {
    Bytes::copy_from_slice(&items_total.to_be_bytes())
}

struct PartitionBuild {
    node: Arc<Node>,
    archive: Arc<Archive>,
    import: JobId,
    table: Arc<TableDescription>,
    replica: Arc<Replica>,
}

impl PartitionBuild {
    fn is_finished(&self) -> bool {
        self.replica.applied(|state| state.description().is_some()) == Some(true)
    }

    /// Has the partition replaced, and fails, unless it has the run that ended with `checkpoint`.
    async fn check_last_run(&self, checkpoint: &Progress) -> Result<(), ArchiveError> {
        let (runs, last) = (self.replica.sorted_runs(), checkpoint.number.saturating_sub(1));
        let read = move || match runs.merge(last, 1, 0)? {
            Some(mut run) if run.next_run == last + 1 => run.next_item(),
            Some(_) | None => Ok(None),
        };
        if checkpoint.items == 0 || self.archive.store.blocking(read).await?? == Some(marker(checkpoint.items)) {
            return Ok(());
        }
        let partition = self.replica.description().id;
        tracing::warn!(%partition, "this node has lost items of an import; the import will start again");
        self.change_builds(BuildChange::Replace { partition, avoid: Vec::new() }).await?;
        Err(ArchiveError::NotYet("the partition has lost items, and is being replaced"))
    }

    /// Completes the build, unless an earlier attempt has, and reports it to the catalog. A repeated attempt ingests
    /// the same rows again.
    async fn finish(&self) -> Result<(), ArchiveError> {
        if !self.is_finished() {
            self.ingest_runs().await?;
            // An imported table has no local indexes, so its items are all that there is to count.
            let counts = vec![self.replica.count_stored_items().await?];
            let runs = self.replica.sorted_runs();
            self.archive.store.blocking(move || runs.clear()).await??;
            self.replica.ask(FinishBuild { table: Box::new(TableDescription::clone(&self.table)), counts }).await?;
        }
        let counts = self.replica.applied(|state| state.counts()).unwrap_or_default();
        let count = counts.into_iter().find(|count| count.index == IndexNumber::ITEMS).unwrap_or_default();
        self.report(Build { is_complete: true, items: count.items, bytes: count.bytes, ..Build::default() }).await
    }

    /// Merges as many runs at a time as fit in memory, oldest first. So the rows of a later merge replace those of an
    /// earlier one.
    async fn ingest_runs(&self) -> Result<(), ArchiveError> {
        let (environment, store, settings) = (self.node.environment(), &self.archive.store, &self.archive.settings);
        let runs_max = (settings.fold_bytes_max / RUN_MEMORY_BYTES).max(2);
        let (batch_bytes, file_bytes) = (settings.batch_bytes, 8 * settings.file_bytes as usize);
        let (mut first, mut progress, mut reported_at) = (0, Build::default(), environment.clock.elapsed());
        loop {
            let runs = self.replica.sorted_runs();
            let start = move || -> Result<Option<Merge>, Refusal> {
                let Some(mut merge) = runs.merge(first, runs_max, batch_bytes / 16)? else { return Ok(None) };
                // Skip the markers, which all have the same key.
                merge.next_item().map(|_| Some(merge))
            };
            let Some(merge) = store.blocking(start).await?? else { return Ok(()) };
            first = merge.next_run;
            let (rows, replica) = (BulkRows::new(self.table.clone(), self.replica.span()), self.replica.clone());
            let mut writer = MergeWriter { replica, merge, rows, load: None, file_bytes, is_done: false };
            while !writer.is_done {
                let (items, bytes);
                (writer, (items, bytes)) =
                    store.blocking(move || writer.write(batch_bytes).map(|written| (writer, written))).await??;
                (progress.items, progress.bytes) = (progress.items + items, progress.bytes + bytes as u64);
                environment.throttle(bytes, Priority::Normal).await;
                if environment.clock.elapsed() >= reported_at + settings.checkpoint_interval {
                    // The report only shows that the build is not stalled, so losing it must not discard the files.
                    drop(self.report(progress).await);
                    reported_at = environment.clock.elapsed();
                }
            }
        }
    }

    async fn report(&self, build: Build) -> Result<(), ArchiveError> {
        let partition = self.replica.description().id;
        self.change_builds(BuildChange::Report { partition, build, bytes_expected: 0 }).await
    }

    async fn change_builds(&self, change: BuildChange) -> Result<(), ArchiveError> {
        let change = ImportChange::Build(self.import, change).into();
        let outcome = self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await;
        outcome.map(drop).map_err(|error| Refusal::Unavailable(error.to_string()).into())
    }
}

/// Writes the items of one merge to sorted files. All calls block on the disk.
struct MergeWriter {
    replica: Arc<Replica>,
    merge: Merge,
    rows: BulkRows,
    /// The rows that are not ingested yet, and their size in bytes.
    load: Option<(BulkLoad, usize)>,
    /// The size at which the rows are ingested, in bytes.
    file_bytes: usize,
    is_done: bool,
}

impl MergeWriter {
    /// Writes about `bytes_max` of rows. Returns the number of items and their size in bytes.
    fn write(&mut self, bytes_max: usize) -> Result<(u64, usize), ArchiveError> {
        let (mut load, pending_bytes) = match self.load.take() {
            Some(pending) => pending,
            None => (self.replica.bulk_load()?, 0),
        };
        let (mut items, mut bytes) = (0, 0);
        while bytes <= bytes_max {
            let Some(item) = self.merge.next_item()? else {
                self.is_done = true;
                break;
            };
            let invalid = |error| ArchiveError::Lost(format!("a sorted run contains an invalid item: {error}"));
            let (row_key, value) = self.rows.add(item).map_err(invalid)?;
            load.put(&row_key, &value)?;
            (items, bytes) = (items + 1, bytes + row_key.len() + value.len());
        }
        if self.is_done || pending_bytes + bytes >= self.file_bytes {
            load.ingest()?;
        } else {
            self.load = Some((load, pending_bytes + bytes));
        }
        Ok((items, bytes))
    }
}
