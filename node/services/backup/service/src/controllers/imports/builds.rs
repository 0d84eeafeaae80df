//! The worker's part in an import that builds its partitions from files: it sorts the items between two checkpoints,
//! sends them to the [builders](super::builder) as one run, and finally has the runs merged.

use super::{
    Shared,
    builder::{Action, BuildRequest, BuildResponse},
    worker::{RequestError, StopReason, Worker},
};
use crate::{
    controllers::builds::{BlockedBuilds, POLL_INTERVAL},
    loader::items_once_indexed,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use stator_backup_state::{
    BackupCatalog,
    import::{Failure, Import, ImportChange, Progress, Stage},
};
use stator_catalog::{JobId, PartitionDescription, TableDescription, loading, voters};
use stator_environment::Service;
use stator_item::{Key, PartitionId};
use stator_rows::items::item_row_key;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The size of a run, as a multiple of `Settings::batch_bytes`. A partition's part of it must fit in one message.
const RUN_BATCHES: usize = 12;
/// Approximate memory overhead of one buffered item, in bytes.
const ITEM_OVERHEAD_BYTES: usize = 100;
/// Maximum number of partitions to which a run is sent concurrently.
const CONCURRENT_MAX: usize = 4;
/// A builder may wait for its I/O budget and for compactions before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
const STALLED: &str = "No partition could be built for too long. `stator status` shows failing nodes and full disks";

/// Collects the items of the next run.
pub(super) struct RunWriter {
    import: JobId,
    table: Arc<TableDescription>,
    /// The items by partition and row key. A later item replaces an earlier one.
    items: BTreeMap<PartitionId, BTreeMap<Bytes, Bytes>>,
    bytes: usize,
    batch_bytes: usize,
    /// The reason why a run was not stored. Its items are gone, so no later checkpoint may count them.
    failure: Option<StopReason>,
}

impl RunWriter {
    /// Sends the table's description to its global indexes. Its own partitions get it at the end of their builds.
    pub async fn start(worker: &Worker, import: JobId, table: Arc<TableDescription>) -> Result<RunWriter, StopReason> {
        let archive = &worker.shared.archive;
        for index in &table.global_indexes {
            worker.with_retries(|| archive.ask_all(index.id, &*table)).await?;
        }
        let batch_bytes = archive.settings.batch_bytes;
        Ok(RunWriter { import, table, items: BTreeMap::new(), bytes: 0, batch_bytes, failure: None })
    }

    pub fn add(&mut self, worker: &Worker, items: Vec<(Key, Bytes)>) -> Result<(), StopReason> {
        let catalog = worker.shared.node.catalog();
        for (key, item) in items {
            let partition = catalog.routing().partition(self.table.id, key.token()).ok_or(StopReason::Superseded)?;
            let row_key = Bytes::from(item_row_key(&self.table, &key));
            self.bytes += ITEM_OVERHEAD_BYTES + row_key.len() + item.len();
            self.items.entry(partition.id).or_default().insert(row_key, item);
        }
        Ok(())
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= RUN_BATCHES * self.batch_bytes
    }

    /// Sends the items as the run that follows the last checkpoint, and returns once they are durable. `progress` has
    /// that checkpoint's number, but already counts the items. After an error, every later call fails too.
    pub async fn flush(&mut self, worker: &Worker, progress: &Progress) -> Result<(), StopReason> {
        if self.failure.is_none() {
            self.failure = self.send_run(worker, progress).await.err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    async fn send_run(&mut self, worker: &Worker, progress: &Progress) -> Result<(), StopReason> {
        let (catalog, mut items) = (worker.shared.node.catalog(), std::mem::take(&mut self.items));
        self.bytes = 0;
        let builds = loading::builds(&catalog, self.table.id).ok_or(StopReason::Superseded)?;
        // An import that has started again finds the partitions complete that it did not have to replace.
        let building =
            builds.iter().filter(|(_, build)| !build.is_complete).filter_map(|(id, _)| catalog.partition(*id));
        let sends = building.map(|partition| {
            let items = items.remove(&partition.id).unwrap_or_default().into_iter().collect();
            let action = Action::Add { items, items_total: progress.items };
            add(worker, partition, self.request(worker, progress.number, partition.id, action))
        });
        stream::iter(sends.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_MAX).try_collect().await
    }

    /// Has the runs merged, and waits until every partition has its voters and the global indexes are backfilled.
    /// `checkpoint` must count all records.
    pub async fn finish(&self, worker: &Worker, checkpoint: u64) -> Result<(), StopReason> {
        let (Shared { node, archive, .. }, table) = (&*worker.shared, self.table.id);
        let (mut changes, mut built, mut progressed_at) = (node.catalog_changes(), 0, worker.now());
        loop {
            worker.check()?;
            let catalog = node.catalog();
            let builds = loading::builds(&catalog, table).ok_or(StopReason::Superseded)?;
            if loading::unfinished_partitions(&catalog, table).next().is_none() {
                return worker.with_retries(|| items_once_indexed(archive, table)).await.map(drop);
            }
            let building = builds.iter().filter(|(_, build)| !build.is_complete);
            let merges = building.filter_map(|(id, _)| catalog.partition(*id)).map(|partition| {
                call(&worker.shared, partition, self.request(worker, checkpoint, partition.id, Action::Merge))
            });
            let responses = join_all(merges.collect::<Vec<_>>()).await;
            // A builder accepts the request again only if its last attempt has failed.
            let is_failing = responses.iter().any(|response| !matches!(response, Ok(BuildResponse::Busy)));
            let bytes: u64 = builds.values().map(|build| build.bytes).sum();
            if std::mem::replace(&mut built, bytes) != bytes {
                progressed_at = worker.now();
            } else if is_failing && worker.now() >= progressed_at + archive.settings.stall_timeout {
                return Err(StopReason::Failed(Failure::new(Failure::INTERNAL, STALLED)));
            }
            if let Some(Err(_)) = node.environment().timeout(POLL_INTERVAL, changes.changed()).await {
                return Err(StopReason::Superseded);
            }
        }
    }

    fn request(&self, worker: &Worker, checkpoint: u64, partition: PartitionId, action: Action) -> Bytes {
        let request = BuildRequest { import: self.import, worker: worker.number, checkpoint, partition, action };
        stator_format::encode(&request, 64).into()
    }
}

async fn add(worker: &Worker, partition: &PartitionDescription, request: Bytes) -> Result<(), StopReason> {
    let attempt = || async {
        match call(&worker.shared, partition, request.clone()).await? {
            BuildResponse::Accepted => Ok(()),
            BuildResponse::Busy => Err(RequestError::Throttled),
        }
    };
    worker.with_retries(attempt).await
}

/// Sends a request to the partition's builder.
async fn call(
    shared: &Shared,
    partition: &PartitionDescription,
    request: Bytes,
) -> Result<BuildResponse, RequestError> {
    let failed = |reason: String| {
        RequestError::Transient(Failure::new(Failure::INTERNAL, &format!("Cannot write to the table: {reason}")))
    };
    let (_, builder) = voters(&partition.members).next().ok_or_else(|| failed("it has no voter".to_owned()))?;
    let response = shared.network.call(builder, Service::Imports, request, REQUEST_TIMEOUT).await;
    stator_format::decode(&response.map_err(|error| failed(error.to_string()))?)
        .map_err(|error| failed(error.to_string()))
}

/// Waits until a partition of the import has been blocked for too long, and replaces it. This ends the attempt, because
/// the import must then read its input again. The attempt also ends once [a lost build](super::lost_builds) has failed
/// the import.
pub(super) async fn replace_blocked(shared: Arc<Shared>, import: &Import) -> StopReason {
    let (node, table, mut blocked) = (&shared.node, import.table, BlockedBuilds::default());
    loop {
        node.environment().sleep(POLL_INTERVAL).await;
        if node.catalog().imports().by_id(import.id).is_none_or(|current| current.stage != Stage::Reading) {
            return StopReason::Superseded;
        }
        if let Some(replace) = blocked.replacement(node, table, shared.archive.settings.builder_timeout) {
            drop(node.change(ImportChange::Build(import.id, replace).into(), node.deadline(CATALOG_TIMEOUT)).await);
            return StopReason::Superseded;
        }
    }
}
