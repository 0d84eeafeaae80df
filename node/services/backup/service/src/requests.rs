//! Backup and restore requests from clients and operators. Each returns once the catalog has recorded it, and the
//! controllers do the remaining work.

use crate::{
    Archive, ArchiveError,
    resizes::{ask_retired, ask_routed, partition_count},
};
use stator_archive::{Folder, Manifest};
use stator_catalog::{
    Catalog, CatalogRefusal, Outcome, TableDescription, TableSpec,
    archive::{
        ArchiveChange, ArchiveRefusal, Backup, BackupChange, BackupState, Restore, RestoreChange, RestoreSource, Window,
    },
    loading::NewTable,
};
use stator_cluster::ChangeError;
use stator_commands::{
    archive::{DescribeArchive, DescribeArchiveLog},
    items::Count,
};
use stator_item::{IndexNumber, TableId};
use std::sync::Arc;

/// A restored table gets a partition for each this many bytes, so that none must split as soon as it is ACTIVE.
const PARTITION_BYTES: u64 = 512 << 20;

/// Returns the least number of partitions for a restore of a table of `bytes` bytes that had `partitions` partitions.
pub(crate) fn restored_partitions(partitions: usize, bytes: u64) -> usize {
    partitions.max(bytes.div_ceil(PARTITION_BYTES) as usize)
}

/// Returns the least number of partitions for a restore from `manifest`.
pub fn restored_partitions_of(manifest: &Manifest) -> usize {
    let bytes = manifest.parts.iter().flat_map(|part| &part.base_files).map(|file| file.bytes);
    restored_partitions(partition_count(manifest), bytes.fold(0, u64::saturating_add))
}

/// The new table, in status CREATING, and its restore, which may already have ended.
type StartedRestore = (Arc<TableDescription>, Restore);

impl Archive {
    /// Implements CreateBackup. The backup includes every write that was acknowledged before the call, and no write
    /// that starts after it returns.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] if the backup's point in time cannot be set on all partitions before the timeout, for
    /// example because a partition has no leader.
    pub async fn create_backup(&self, table: &str, name: &str) -> Result<Arc<Backup>, ArchiveError> {
        self.check_encryption()?;
        self.check_not_leased()?;
        self.check().await?;
        let (table, name, number) = (table.to_owned(), name.to_owned(), self.environment.random.next_u64() as u32);
        let Outcome::Job(id) = self.change(ArchiveChange::CreateBackup { table, name, number }).await? else {
            return Err(ChangeError::DeadlinePassed.into());
        };
        let awaits_barrier =
            |backup: &Arc<Backup>| backup.state == BackupState::Creating && backup.point_in_time.is_none();
        self.tables
            .wait_until_catalog(&|catalog| !catalog.archive.backup(id).is_some_and(awaits_barrier), self.deadline())
            .await;
        let backup = self.tables.catalog().archive.backup(id).cloned();
        if backup.as_ref().is_some_and(awaits_barrier) {
            // The backup's point in time has not been chosen yet, so delete the backup. If the point were chosen after
            // this call returns, the backup could include the caller's next writes, which the caller may want to undo
            // by restoring it.
            self.change(ArchiveChange::Backup(id, BackupChange::Delete)).await?;
            return Err(ArchiveError::NotYet(
                "no backup was created because some partitions of the table are unavailable",
            ));
        }
        backup.ok_or_else(|| refused(ArchiveRefusal::NoSuchBackup))
    }

    /// Implements UpdateContinuousBackups. `days` is the recovery period, and `None` disables recovery. Returns once
    /// the recovery window has started, or after a timeout of a few seconds.
    pub async fn set_recovery(&self, table: &TableDescription, days: Option<u8>) -> Result<(), ArchiveError> {
        if days.is_some() {
            self.check_encryption()?;
            self.check_not_leased()?;
            self.check().await?;
        } else if !self.tables.newest(self.deadline()).await.archive.recovery_days.contains_key(&table.id) {
            // Recovery is already disabled, so do not change the catalog. Infrastructure-as-code tools send this
            // request for every table, even to clusters whose format version does not support backups yet.
            return Ok(());
        }
        self.change(ArchiveChange::Recovery { table: table.name.clone(), days }).await?;
        let has_started = |catalog: &Catalog| days.is_none() || catalog.archive.earliest_ms(table.id, 0).is_some();
        self.tables.wait_until_catalog(&has_started, self.deadline()).await;
        Ok(())
    }

    /// Returns the table's recovery window, or `None` if point-in-time recovery is disabled or has not started yet.
    /// Wakes the table's quiescent partitions.
    pub async fn window(&self, table: TableId) -> Option<Window> {
        let catalog = self.tables.newest(self.deadline()).await;
        let (inventory, now_ms) = (&catalog.archive, self.environment.clock.wall_ms());
        let (days, earliest_ms) = (*inventory.recovery_days.get(&table)?, inventory.earliest_ms(table, now_ms)?);
        // If the first base snapshot is incomplete or a partition is unavailable, report the earliest restorable time
        // as the latest one too.
        let has_base_snapshot = inventory.chain_at(table, earliest_ms).is_some_and(|chain| chain.has_base_snapshot());
        let stored_ms = if has_base_snapshot { stored_ms(self, table, now_ms).await.unwrap_or(0) } else { 0 };
        let latest_ms = catalog.archive_clocks.skew_at(table, stored_ms).map_or(stored_ms, |skew| skew.from_ms);
        Some(Window { days, earliest_ms, latest_ms: latest_ms.max(earliest_ms) })
    }

    /// Implements RestoreTableFromBackup.
    pub async fn restore_backup(&self, backup: &Backup, spec: TableSpec) -> Result<StartedRestore, ArchiveError> {
        self.check().await?;
        let at_ms = backup.point_in_time.map_or(backup.id.created_ms, |point_in_time| point_in_time.at_ms);
        let partitions = match self.partitions_of(backup.table.id) {
            0 => self.partitions_in_manifest(backup).await?,
            partitions => partitions,
        };
        let partitions = restored_partitions(partitions, backup.point_in_time.map_or(0, |point| point.bytes));
        self.restore((RestoreSource::Backup(backup.id), &backup.table.name), at_ms, (spec, partitions)).await
    }

    /// Returns the table's number of partitions, or 0 if the table no longer exists.
    fn partitions_of(&self, table: TableId) -> usize {
        self.tables.catalog().routing().partitions(table).count()
    }

    /// Returns the number of partitions in the backup's manifest, or 0 if it is missing or damaged. The restore then
    /// reports the error.
    async fn partitions_in_manifest(&self, backup: &Backup) -> Result<usize, ArchiveError> {
        let key = Folder::new(&backup.table.name, backup.chain).manifest(Some(backup.id));
        match self.store.manifest(&key).await {
            Err(error) if error.is_permanent() => Ok(0),
            manifest => manifest.map(|manifest| partition_count(&manifest)),
        }
    }

    /// Implements RestoreTableToPointInTime. Restores to `at_ms`, or for `None` to the present, including every
    /// acknowledged write. The caller must first validate `at_ms` with
    /// [`ClockSkews::check_time`](crate::ClockSkews::check_time).
    pub async fn restore_to(
        &self,
        source: &TableDescription,
        at_ms: Option<u64>,
        spec: TableSpec,
    ) -> Result<StartedRestore, ArchiveError> {
        self.check_not_leased()?;
        self.check().await?;
        // If a partition does not answer, the table's number of partitions is a good enough measure of its size.
        let counts = self.ask_all(source.id, &Count).await.unwrap_or_default().into_iter().flatten();
        let bytes = counts.filter(|count| count.index == IndexNumber::ITEMS).map(|count| count.bytes).sum();
        let partitions = restored_partitions(self.partitions_of(source.id), bytes);
        let is_latest = at_ms.is_none();
        let at_ms = match at_ms {
            Some(at_ms) => at_ms,
            None => self.barrier_now(source.id).await?.at_ms,
        };
        let mut started = self.restore_at(source, at_ms, (spec.clone(), partitions)).await;
        // The chosen backup chain may just have ended. Refresh the catalog and retry, because the next chain covers
        // that time.
        if is_outside(&started) {
            self.tables.newest(self.deadline()).await;
            started = self.restore_at(source, at_ms, (spec, partitions)).await;
        }
        if is_latest && is_outside(&started) {
            Err(ArchiveError::NotYet("the table's next backup chain is still starting"))
        } else {
            started
        }
    }

    async fn restore_at(
        &self,
        source: &TableDescription,
        at_ms: u64,
        new: (TableSpec, usize),
    ) -> Result<StartedRestore, ArchiveError> {
        let chain = self.tables.catalog().archive.chain_at(source.id, at_ms).map(|chain| chain.id);
        let chain = chain.ok_or_else(|| refused(ArchiveRefusal::OutsideOfWindow))?;
        self.restore((RestoreSource::Chain(source.id, chain), &source.name), at_ms, new).await
    }

    /// Starts a restore from `source` into a new table with at least `partitions` partitions.
    pub async fn restore(
        &self,
        (source, source_table_name): (RestoreSource, &str),
        at_ms: u64,
        (spec, partitions): (TableSpec, usize),
    ) -> Result<StartedRestore, ArchiveError> {
        let restore = Restore {
            table_name: spec.name.clone(),
            source,
            source_table_name: source_table_name.to_owned(),
            at_ms,
            changed_ms: self.environment.clock.wall_ms(),
            progress: Default::default(),
            failure: None,
        };
        let table = NewTable { partitions: Some(partitions as u64), ..spec.into() };
        let start = RestoreChange::Start { table: Box::new(table), restore: Box::new(restore.clone()) };
        match self.change(ArchiveChange::Restore(start)).await? {
            Outcome::Table(table) => Ok((table, restore)),
            _ => Err(ChangeError::DeadlinePassed.into()),
        }
    }
}

/// Returns the time up to which all changes of the table are archived, which is at most `now_ms`.
async fn stored_ms(archive: &Archive, table: TableId, now_ms: u64) -> Result<u64, ArchiveError> {
    let (catalog, live) = ask_routed(archive, table, &DescribeArchive, None).await?;
    let retired = ask_retired(archive, (&catalog, table), &DescribeArchiveLog).await?;
    let statuses = live.iter().map(|(_, status)| &**status).chain(retired.iter().map(|(_, log)| &log.status));
    Ok(statuses.filter_map(|status| status.stored_ms).fold(now_ms, u64::min))
}

fn is_outside(started: &Result<StartedRestore, ArchiveError>) -> bool {
    use {ArchiveRefusal::OutsideOfWindow, ChangeError::Refused};
    matches!(started, Err(ArchiveError::Catalog(Refused(CatalogRefusal::Archive(OutsideOfWindow)))))
}

fn refused(refusal: ArchiveRefusal) -> ArchiveError {
    ChangeError::from(CatalogRefusal::from(refusal)).into()
}
