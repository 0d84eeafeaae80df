//! The worker's part in an import that builds its partitions from files: it sorts the items between two checkpoints,
//! sends them to the [builders](super::builder) as one run, and finally has the runs merged.

use super::{
    Shared,
    builder::{Action, BuildRequest, BuildResponse},
    worker::{RequestError, StopReason, Worker},
};
use crate::{
    controllers::builds::{BlockedBuilds, POLL_INTERVAL, unusable_nodes},
    loader::items_once_indexed,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use stator_backup_model::state::{
    BackupCatalog,
    import::{Failure, Import, ImportChange, InputCompression, Progress, Stage},
};
use stator_catalog::{AcceleratorView, JobId, PartitionDescription, TableDescription, loading, voters};
use stator_environment::Service;
use stator_item::{Key, PartitionId, TableId};
use stator_rows::items::item_row_key;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The size of a run, as a multiple of `Settings::batch_bytes`. A partition's part of it must fit in one message.
const RUN_BATCHES: usize = 12;
/// Approximate memory overhead of one buffered item, in bytes.
const ITEM_OVERHEAD_BYTES: usize = 100;
/// Maximum number of partitions to which a run is sent concurrently.
const CONCURRENT_MAX: usize = 4;
/// Each run is divided among all partitions, so more would make tiny files. Large partitions split after the import.
const PARTITIONS_PER_NODE_MAX: u64 = 8;
/// The assumed size of the items in a compressed input, as a multiple of its stored size.
const COMPRESSION_RATIO: u64 = 4;
/// A builder may wait for its I/O budget and for compactions before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// A quarter of the lowest rate of background I/O, because merged rows are counted and then sent to two replicas.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const STALLED: &str = "No partition was built or replicated for too long. `stator status` shows failing nodes and full \
    disks";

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
            let partition = catalog.routing().partition(self.table.id, key.position()).ok_or(StopReason::Superseded)?;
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
        let (mut changes, mut timer) = (node.catalog_changes(), StallTimer::default());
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
            // Only the catalog shows progress, because a builder also accepts a merge that then fails.
            join_all(merges.collect::<Vec<_>>()).await;
            timer.check(worker, table)?;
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
    let mut timer = StallTimer::default();
    while worker.with_retries(|| call(&worker.shared, partition, request.clone())).await? == BuildResponse::Busy {
        timer.check(worker, partition.table)?;
        worker.shared.node.environment().sleep(POLL_INTERVAL).await;
        worker.check()?;
    }
    Ok(())
}

/// Limits how long an import waits for builders and replicas that make no progress.
#[derive(Default)]
struct StallTimer {
    /// The merged bytes of all imports, and the number of this import's unfinished partitions.
    progress: Option<(u64, usize)>,
    progressed_at: Duration,
}

impl StallTimer {
    /// Fails if the builds have stalled. Those of other imports count too, because a node runs one merge at a time.
    fn check(&mut self, worker: &Worker, table: TableId) -> Result<(), StopReason> {
        let catalog = worker.shared.node.catalog();
        let builds = catalog.imports().in_progress().filter_map(|import| loading::builds(&catalog, import.table));
        let bytes: u64 = builds.flat_map(BTreeMap::values).map(|build| build.bytes).sum();
        let unfinished = loading::unfinished_partitions(&catalog, table).count();
        if self.is_expired((bytes, unfinished), worker.now(), worker.shared.archive.settings.stall_timeout) {
            return Err(StopReason::Failed(Failure::new(Failure::INTERNAL, STALLED)));
        }
        Ok(())
    }

    /// Extends `timeout` by the time for counting and replicating the merged bytes, which the catalog does not show.
    fn is_expired(&mut self, (bytes, unfinished): (u64, usize), now: Duration, timeout: Duration) -> bool {
        if self.progress.replace((bytes, unfinished)) != Some((bytes, unfinished)) {
            self.progressed_at = now;
        }
        now >= self.progressed_at + timeout + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
    }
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
        let replace =
            |change| node.change(ImportChange::Build(import.id, change).into(), node.deadline(CATALOG_TIMEOUT));
        match blocked.replacements(node, table, &shared.archive.settings) {
            Ok(changes) if changes.is_empty() => {}
            Ok(changes) => {
                join_all(Vec::from_iter(changes.into_iter().map(replace))).await;
                return StopReason::Superseded;
            }
            Err(reason) => return StopReason::Failed(Failure::new(Failure::INTERNAL, &reason)),
        }
    }
}

/// Gives the table of an import that has no checkpoint yet the partitions for `input_bytes` of stored input. If it had
/// fewer, this ends the attempt.
pub(super) async fn divide(worker: &Worker, import: &Import, input_bytes: u64) -> Result<(), StopReason> {
    let Shared { node, archive, .. } = &*worker.shared;
    let (catalog, avoid) = (node.catalog(), unusable_nodes(node));
    let expansion = if import.request.source.compression == InputCompression::None { 1 } else { COMPRESSION_RATIO };
    let needed = input_bytes.saturating_mul(expansion).div_ceil(archive.settings.import_partition_bytes.max(1));
    let partitions = needed.min(PARTITIONS_PER_NODE_MAX * AcceleratorView(&catalog).storage_nodes().count() as u64);
    if import.progress.number > 0 || partitions <= catalog.routing().partitions(import.table).count() as u64 {
        return Ok(());
    }
    drop(node.change(ImportChange::Divide { id: import.id, partitions, avoid }.into(), worker.deadline()).await);
    Err(StopReason::Superseded)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn stall_timer_expires_only_after_the_timeout_without_progress() {
        let mut timer = StallTimer::default();
        assert!(!timer.is_expired((0, 2), 5 * HOUR, HOUR));
        assert!(!timer.is_expired((1, 2), 6 * HOUR, HOUR));
        assert!(!timer.is_expired((1, 1), 7 * HOUR, HOUR));
        assert!(timer.is_expired((1, 1), 8 * HOUR, HOUR));
    }

    #[test]
    fn stall_timer_allows_counting_and_two_snapshots_of_100_gb_at_the_lowest_rate() {
        let (mut timer, bytes) = (StallTimer::default(), 100_u64 << 30);
        let needed = Duration::from_secs(3 * bytes / (4 << 20));
        assert!(!timer.is_expired((bytes, 1), Duration::ZERO, HOUR));
        assert!(!timer.is_expired((bytes, 1), needed, HOUR));
        assert!(timer.is_expired((bytes, 1), 2 * needed, HOUR));
    }
}
