//! Builds the partitions of a restored table on their only voters: reads the archive, writes sorted files and ingests
//! them.
//!
//! The rows depend only on the archive, and nothing reads them before `FinishBuild`. So after a crash at any step the
//! build simply starts again, over whatever rows the earlier attempt has ingested.

use super::{IDLE_WAIT_TIMEOUT, Restores};
use crate::{
    ArchiveError, ItemReader, RestorePoint, Settings,
    controllers::builds::{POLL_INTERVAL, PurgedLogs, current_catalog, has_lost_build},
};
use bytes::Bytes;
use futures::future::join;
use parking_lot::Mutex;
use stator_backup_model::archive::Row;
use stator_catalog::{
    Catalog, PartitionDescription, TableDescription,
    archive::Restore,
    loading::{self, Build, BuildChange},
};
use stator_commands::{
    Refusal,
    archive::{FinishBuild, Seal},
    items::IndexCount,
};
use stator_environment::Priority;
use stator_item::{IndexNumber, NodeId, TableId, Token};
use stator_jobs::{Consumer, Job, PartitionLeader};
use stator_replica::{BulkLoad, Replica};
use stator_rows::bulk::BulkRows;
use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{MutexGuard, mpsc};

/// Maximum number of batches that are read ahead. They equal one archive file, so that fetching and verifying the next
/// file overlaps with writing.
const READ_AHEAD_BATCHES_MAX: usize = 8;
/// How often a builder that waits for items reports how much it has read, so that it does not count as stalled.
const SORT_REPORT_INTERVAL: Duration = Duration::from_secs(2);
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Lets a node build one partition of a table at a time, which bounds its memory.
type TableLock = tokio::sync::Mutex<Option<Source>>;

/// What the build of one partition leaves to the next, so that adjacent partitions read their files once.
struct Source {
    point: RestorePoint,
    items: ItemReader,
    /// The tokens that `items` has not returned yet.
    tokens: RangeInclusive<u64>,
}

/// Returns whether `node` is the builder of the unfinished partition.
fn is_built_by(catalog: &Catalog, partition: &PartitionDescription, node: NodeId) -> bool {
    loading::is_building(catalog, partition.id) && partition.members.iter().any(|member| member.node == node)
}

pub(in super::super) struct Builder {
    restores: Restores,
    locks: Mutex<BTreeMap<TableId, Weak<TableLock>>>,
    purged: PurgedLogs,
}

impl Builder {
    pub fn new(restores: Restores) -> Arc<Builder> {
        Arc::new(Builder { restores, locks: Mutex::default(), purged: PurgedLogs::default() })
    }

    fn lock_of(&self, table: TableId) -> Arc<TableLock> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&table).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(table, Arc::downgrade(&lock));
        lock
    }

    /// Completes the replica's build, unless an earlier attempt has, and reports it to the catalog.
    async fn build(&self, replica: &Arc<Replica>, catalog: &Catalog) -> Result<(), ArchiveError> {
        let table = catalog.table_by_id(replica.table_id()).ok_or(Refusal::NoSuchTable)?;
        let restore = catalog.archive.restore(table.id).ok_or(Refusal::NoSuchTable)?;
        // This entry also decides the `FinishBuild` of an earlier attempt: it is applied first, or never.
        replica.ask(Seal).await?;
        let lock = self.lock_of(table.id);
        let finished = replica.applied(|state| state.description().map(|_| state.counts())).flatten();
        let (build, bytes_expected) = match finished {
            Some(counts) => {
                let count = counts.into_iter().find(|count| count.index == IndexNumber::ITEMS).unwrap_or_default();
                (
                    Build { is_complete: true, items: count.items, bytes: count.bytes, ..Build::default() },
                    restore.progress.bytes_expected,
                )
            }
            None => self.ingest_and_finish(replica, (table, restore), &lock, catalog).await?,
        };
        self.report(replica, build, bytes_expected).await
    }

    async fn ingest_and_finish(
        &self,
        replica: &Arc<Replica>,
        (table, restore): (&Arc<TableDescription>, &Restore),
        lock: &TableLock,
        catalog: &Catalog,
    ) -> Result<(Build, u64), ArchiveError> {
        self.purged.purge(replica, catalog).await?;
        let mut shared = self.wait_for_turn(replica, lock).await;
        // The partitions of a new table have whole tokens.
        let (Token(first), Token(last)) = replica.span().tokens().into_inner();
        let mut source = match shared.take() {
            Some(source) if *source.tokens.start() == first && source.tokens.contains(&last) => source,
            Some(source) => self.source(replica, source.point),
            None => self.source(replica, self.restores.point(restore, catalog).await?),
        };
        let ingested = self.ingest(replica, table, &mut source).await;
        let (build, counts) = self.restores.break_if_damaged(restore, catalog, ingested).await?;
        source.tokens = last.saturating_add(1)..=*source.tokens.end();
        let bytes_expected = shared.insert(source).point.items_bytes();
        drop(shared);
        // Count the stored rows, because `counts` only repeats the number of items that were read from the archive.
        super::check_count(replica.count_stored_items().await?.items, build.items)?;
        replica.ask(FinishBuild { table: Box::new(TableDescription::clone(table)), counts }).await?;
        Ok((Build { is_complete: true, ..build }, bytes_expected))
    }

    /// Waits while this node builds the preceding partition, and then locks the table.
    async fn wait_for_turn<'a>(&self, replica: &Replica, lock: &'a TableLock) -> MutexGuard<'a, Option<Source>> {
        let (node, table, first) = (&self.restores.0.node, replica.table_id(), replica.span().first);
        let is_next = |catalog: &Catalog| {
            let previous = first.previous().and_then(|position| catalog.routing().partition(table, position));
            previous.is_none_or(|previous| !is_built_by(catalog, previous, node.id()))
        };
        while !node.wait_for_catalog(is_next, node.deadline(TURN_TIMEOUT)).await {
            node.environment().sleep(POLL_INTERVAL).await;
        }
        lock.lock().await
    }

    /// Returns a reader of the replica's tokens and of the following partitions that this node builds.
    fn source(&self, replica: &Replica, point: RestorePoint) -> Source {
        let (node, settings, first) = (&self.restores.0.node, &self.restores.0.archive.settings, replica.span().first);
        let catalog = node.catalog();
        let following = catalog.routing().partitions(replica.table_id()).filter(|other| other.span.first > first);
        let own = following.take_while(|other| is_built_by(&catalog, other, node.id())).last();
        let tokens =
            first.token().0..=own.map_or(replica.span().last.token().0, |partition| partition.span.last.token().0);
        Source { items: point.items(tokens.clone(), Bytes::new(), settings), point, tokens }
    }

    /// Ingests all rows of the replica's tokens, and returns their totals.
    async fn ingest(
        &self,
        replica: &Arc<Replica>,
        table: &Arc<TableDescription>,
        Source { point, items, .. }: &mut Source,
    ) -> Result<(Build, Vec<IndexCount>), ArchiveError> {
        let (node, archive) = (&self.restores.0.node, &self.restores.0.archive);
        let (environment, settings) = (node.environment(), &archive.settings);
        let (last, bytes_expected) = (replica.span().last.token().0, point.items_bytes());
        let changes_bytes = &*point.changes_bytes;
        let (sender, mut batches) = mpsc::channel(READ_AHEAD_BATCHES_MAX);
        let read = async move {
            while let Some(batch) = items.next(last).await? {
                if sender.send(batch).await.is_err() {
                    break;
                }
            }
            Ok::<_, ArchiveError>(())
        };
        let write = async move {
            let (own, table, limits) = (replica.clone(), table.clone(), settings.clone());
            let mut writer = archive.store.blocking(move || FileWriter::new(own, table, &limits)).await??;
            let mut saved_at = environment.clock.elapsed();
            loop {
                let Some(received) = environment.timeout(SORT_REPORT_INTERVAL, batches.recv()).await else {
                    let build = Build { changes_bytes: changes_bytes.load(Ordering::Relaxed), ..writer.progress };
                    drop(self.report(replica, build, bytes_expected).await);
                    continue;
                };
                let Some(batch) = received else { break };
                node.requests().idle(environment, IDLE_WAIT_TIMEOUT).await;
                let bytes;
                (writer, bytes) =
                    archive.store.blocking(move || writer.write(batch).map(|bytes| (writer, bytes))).await??;
                environment.throttle(bytes, Priority::Normal).await;
                if environment.clock.elapsed() >= saved_at + settings.checkpoint_interval {
                    // The report is only for display, so losing it must not discard the files.
                    drop(self.report(replica, writer.progress, bytes_expected).await);
                    saved_at = environment.clock.elapsed();
                }
            }
            Ok::<_, ArchiveError>(writer)
        };
        // Wait for both halves even after an error, so that no ingestion of this attempt outlasts the next attempt.
        let (read, written) = join(read, write).await;
        // A failed read also ends the batches, so the writer's success alone does not mean that it has all items.
        let writer = read.and(written)?;
        archive.store.blocking(move || writer.finish()).await?
    }

    async fn report(&self, replica: &Replica, build: Build, bytes_expected: u64) -> Result<(), ArchiveError> {
        let report = BuildChange::Report { partition: replica.description().id, build, bytes_expected };
        self.restores.change_builds(replica.table_id(), report).await.map(drop)
    }
}

impl Consumer for Builder {
    const NAME: &'static str = "restore";
    type Unit = ();
    type Error = ArchiveError;

    fn unit_id((): ()) -> u128 {
        0
    }

    /// Returns the tables of the restores that the controller is running, if they build their partitions.
    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<()>> {
        let running = self.restores.due(catalog).into_iter().take(Restores::CONCURRENCY);
        running.filter(|table| loading::builds(catalog, *table).is_some()).map(|table| (table, vec![()])).collect()
    }

    async fn serve(self: &Arc<Builder>, leader: &mut PartitionLeader, (): ()) -> Result<(), ArchiveError> {
        let (replica, catalog) = (leader.replica.clone(), current_catalog(&self.restores.0.node).await?);
        let is_building = loading::is_building(&catalog, replica.description().id);
        let outcome =
            if is_building { self.build(&replica, &catalog).await } else { check_built(&replica, &catalog).await };
        if let Err(error) = &outcome {
            // Only a permanent error ends the restore here. The controller detects a restore that has stalled.
            self.restores.failed(&replica.table_id(), error.clone(), Duration::ZERO).await;
        } else if !is_building {
            leader.leadership_lost().await;
        }
        outcome
    }
}

/// Fails if the partition has lost its complete build.
async fn check_built(replica: &Replica, catalog: &Catalog) -> Result<(), ArchiveError> {
    if !has_lost_build(replica, catalog).await? {
        return Ok(());
    }
    let partition = replica.description().id;
    Err(ArchiveError::Lost(format!(
        "partition {partition} has lost its items, because a node went back to older data: restore again"
    )))
}

/// Writes the rows of one partition to sorted files. All calls block on the disk.
struct FileWriter {
    replica: Arc<Replica>,
    rows: BulkRows,
    items: BulkLoad,
    /// The size of the rows in `items`, and the size at which they are ingested, in bytes.
    items_bytes: usize,
    items_bytes_max: usize,
    buffered_bytes_max: usize,
    progress: Build,
}

impl FileWriter {
    fn new(
        replica: Arc<Replica>,
        table: Arc<TableDescription>,
        settings: &Settings,
    ) -> Result<FileWriter, ArchiveError> {
        let (rows, items) = (BulkRows::new(table, replica.span()), replica.bulk_load()?);
        // By default, ingest items every 64 MiB, and buffer 16 MiB of local index entries.
        let (items_bytes_max, buffered_bytes_max) = (8 * settings.file_bytes as usize, settings.fold_bytes_max / 4);
        let progress = Build::default();
        Ok(FileWriter { replica, rows, items, items_bytes: 0, items_bytes_max, buffered_bytes_max, progress })
    }

    /// Adds the next items, and returns the approximate size of all their rows in bytes.
    fn write(&mut self, batch: Vec<Row>) -> Result<usize, ArchiveError> {
        let (buffered_before, mut bytes) = (self.rows.buffered_bytes(), 0);
        for Row { key, item } in batch {
            self.progress.items += 1;
            self.progress.bytes += (key.len() + item.len()) as u64;
            let invalid = |error| ArchiveError::Lost(format!("the backup files contain an invalid item: {error}"));
            let (row_key, value) = self.rows.add(item).map_err(invalid)?;
            self.items.put(&row_key, &value)?;
            bytes += row_key.len() + value.len();
        }
        self.items_bytes += bytes;
        if self.items_bytes >= self.items_bytes_max {
            std::mem::replace(&mut self.items, self.replica.bulk_load()?).ingest()?;
            self.items_bytes = 0;
        }
        bytes += self.rows.buffered_bytes() - buffered_before;
        if self.rows.buffered_bytes() >= self.buffered_bytes_max {
            self.ingest_buffered()?;
        }
        Ok(bytes)
    }

    fn ingest_buffered(&mut self) -> Result<(), Refusal> {
        for run in self.rows.take_buffered() {
            let mut load = self.replica.bulk_load()?;
            run.iter().try_for_each(|(key, value)| load.put(key, value))?;
            load.ingest()?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(Build, Vec<IndexCount>), ArchiveError> {
        self.rows.finish();
        self.ingest_buffered()?;
        self.items.ingest()?;
        let counts = self.rows.counts().iter().map(|(&index, &(items, bytes))| IndexCount { index, items, bytes });
        Ok((self.progress, counts.collect()))
    }
}
