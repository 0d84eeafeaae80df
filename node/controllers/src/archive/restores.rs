//! Brings the items of a moment into a new table.
//!
//! Guarantees: the table becomes ACTIVE only if every file had its hash, it counts as many items as the files gave, and its global indexes
//! have them. Otherwise it is deleted, and the catalog keeps the reason.

use super::Shared;
use crate::job::Job;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use stator_archive::{Folder, Row};
use stator_backups::{ArchiveError, Items, Loader, Point};
use stator_catalog::{
    Catalog, TableDescription,
    archive::{ArchiveChange, Restore, RestoreChange, RestoreProgress, RestoreSource},
};
use stator_item::{Key, TableId};
use stator_mutants::{Mutant, is};
use stator_partition::{Refusal, items::key_of_item};
use std::{pin::pin, sync::Arc, time::Duration};

/// Batches that are on their way at once: one is read while others are replicated.
const BATCHES_AT_ONCE: usize = 4;
/// A restore waits for a lull between requests before each batch, but no longer than this.
const YIELD_MAX: Duration = Duration::from_millis(20);
const CATALOG_WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) struct Restores(pub Arc<Shared>);

impl Restores {
    async fn point(&self, restore: &Restore, catalog: &Catalog) -> Result<Point, ArchiveError> {
        let archive = &self.0.archive;
        let (store, key) = match &restore.source {
            RestoreSource::Chain(table, chain) => return archive.point((*table, *chain), restore.at_ms).await,
            RestoreSource::Manifest { location, key } => (archive.store_at(location.as_deref())?, key.clone()),
            RestoreSource::Backup(id) => {
                archive.check().await?;
                let backup =
                    catalog.archive.backup(*id).ok_or_else(|| ArchiveError::Lost("the backup is gone".to_owned()))?;
                (archive.store.clone(), Folder::new(&backup.table.name, backup.chain).manifest(Some(*id)))
            }
        };
        store.at(store.manifest(&key).await?, restore.at_ms).await
    }

    /// Writes the items of one part, and adds them to `progress`.
    async fn load(&self, items: Items, loader: &Loader, progress: &mut RestoreProgress) -> Result<(), ArchiveError> {
        let (node, environment) = (&self.0.node, self.0.node.environment());
        let read = stream::try_unfold(items, |mut items| async move {
            node.requests().idle(environment, YIELD_MAX).await;
            Ok::<_, ArchiveError>(items.next().await?.map(|rows| (rows, items)))
        });
        let write = |rows: Vec<Row>| async move {
            let last = rows.last().map(|row| Bytes::copy_from_slice(&row.key)).unwrap_or_default();
            let (items, bytes) =
                (rows.len() as u64, rows.iter().map(|row| row.key.len() + row.item.len()).sum::<usize>());
            loader.write(rows.into_iter().map(|row| keyed(&loader.table, row)).collect::<Result<_, _>>()?).await?;
            Ok((last, items, bytes as u64))
        };
        // In the order in which they were read, so that all before the last one are written.
        let mut written = pin!(read.map_ok(write).try_buffered(BATCHES_AT_ONCE).boxed());
        let mut saved_at = environment.clock.elapsed();
        while let Some((last, items, bytes)) = written.try_next().await? {
            (progress.after, progress.items, progress.bytes) = (last, progress.items + items, progress.bytes + bytes);
            if environment.clock.elapsed() >= saved_at + self.0.archive.settings.checkpoint_every {
                self.save(loader.table.id, progress).await?;
                saved_at = environment.clock.elapsed();
            }
        }
        self.save(loader.table.id, progress).await
    }

    async fn save(&self, table: TableId, progress: &RestoreProgress) -> Result<(), ArchiveError> {
        self.change(RestoreChange::Progress { table, progress: progress.clone() }).await
    }

    async fn change(&self, change: RestoreChange) -> Result<(), ArchiveError> {
        self.0.archive.change(ArchiveChange::Restore(change)).await.map(drop)
    }

    async fn restore(
        &self,
        table: TableId,
        restore: &Restore,
        point: Point,
        catalog: &Catalog,
    ) -> Result<(), ArchiveError> {
        let archive = &self.0.archive;
        let loader =
            Loader::begin(archive.clone(), catalog.table_by_id(table).ok_or(Refusal::NoSuchTable)?.clone()).await?;
        let mut progress = RestoreProgress { bytes_expected: point.copy_bytes(), ..restore.progress.clone() };
        let first = point.part_of(&progress.after);
        for part in first..point.manifest.parts.len() {
            let after = if part == first { progress.after.clone() } else { Bytes::new() };
            self.load(point.items(part, after, &archive.settings), &loader, &mut progress).await?;
        }
        let items = loader.seal().await?;
        if items != progress.items {
            return Err(ArchiveError::Lost(format!(
                "the table has {items} items, and its files have {}",
                progress.items
            )));
        }
        self.change(RestoreChange::Finish { table }).await?;
        self.0.metrics.restores_made.inc();
        tracing::info!(table = restore.table_name, from = restore.source_table_name, items, "a table is restored");
        Ok(())
    }
}

fn keyed(table: &TableDescription, row: Row) -> Result<(Key, Bytes), ArchiveError> {
    match key_of_item(table, &row.item) {
        Ok(Some(key)) => Ok((key, row.item)),
        Ok(None) | Err(_) => Err(ArchiveError::Lost("the files have an item without the table's key".to_owned())),
    }
}

impl Job for Restores {
    const NAME: &'static str = "restores";
    const AT_ONCE: usize = stator_cluster::progress::RESTORES_AT_ONCE;
    type Id = TableId;
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<TableId> {
        catalog.archive.restores.keys().copied().filter(|table| catalog.archive.restore(*table).is_some()).collect()
    }

    async fn work(&self, &table: &TableId) -> Result<(), ArchiveError> {
        let catalog = self.0.node.catalog();
        let Some(restore) = catalog.archive.restore(table) else { return Ok(()) };
        let outcome = match self.point(restore, &catalog).await {
            Ok(point) => self.restore(table, restore, point, &catalog).await,
            // A backup's manifest says nothing of its chain: another node may have ended this restore, and the backup be deleted since.
            Err(error) if !is(Mutant::BreakForDeletedBackup) => return Err(error),
            Err(error) => Err(error),
        };
        let chain = match restore.source {
            RestoreSource::Chain(table, chain) => Some((table, chain)),
            RestoreSource::Backup(id) => catalog.archive.backup(id).map(|backup| (backup.table.id, backup.chain)),
            RestoreSource::Manifest { .. } => None,
        };
        match chain {
            Some(chain) => self.0.archive.break_if_damaged(chain, outcome).await,
            None => outcome,
        }
    }

    /// While the source is still being copied, no time counts.
    fn progress(&self, catalog: &Catalog, table: &TableId) -> u64 {
        let Some(restore) = catalog.archive.restore(*table) else { return 0 };
        match restore.source {
            RestoreSource::Chain(table, chain)
                if catalog.archive.chain(table, chain).is_some_and(|chain| !chain.is_copied()) =>
            {
                self.0.age.now_ms()
            }
            _ => restore.progress.items,
        }
    }

    async fn failed(&self, &table: &TableId, error: ArchiveError, stalled: Duration) {
        // What a node meets that goes on after another has ended the restore is no failure of the archive.
        let catalog = self.0.node.newest_catalog(self.0.node.deadline(CATALOG_WAIT_MAX)).await;
        let Some(restore) = catalog.archive.restore(table) else { return };
        self.0.note(&table, &error);
        let is_hopeless = error.is_lasting() || stalled >= self.0.archive.settings.stalled_max;
        if is_hopeless && self.change(RestoreChange::Fail { table, reason: error.to_string() }).await.is_ok() {
            self.0.metrics.restores_failed.inc();
            tracing::error!(table = restore.table_name, %error, "a restore has failed, and its table is deleted");
        }
    }
}
