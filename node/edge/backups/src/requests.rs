//! What clients and operators ask of the archive. Each returns when the request is recorded; controllers do the rest.

use crate::{Archive, ArchiveError};
use stator_archive::Folder;
use stator_catalog::{
    Catalog, CatalogRefusal, Outcome, TableDescription, TableSpec,
    archive::{
        ArchiveChange, ArchiveRefusal, Backup, BackupChange, BackupState, Restore, RestoreChange, RestoreSource, Window,
    },
    loading::NewTable,
};
use stator_cluster::ChangeError;
use stator_item::TableId;
use stator_partition::archive::ShowArchive;
use std::sync::Arc;

/// The new table, which is CREATING, and its restore, which may have ended already.
type Begun = (Arc<TableDescription>, Restore);

impl Archive {
    /// CreateBackup. The backup has every write that was acknowledged before, and none that is begun after the answer.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] if the table cannot be cut in time, for example because a partition has no leader.
    pub async fn create_backup(&self, table: &str, name: &str) -> Result<Arc<Backup>, ArchiveError> {
        self.check_encryption()?;
        self.check_not_leased()?;
        self.check().await?;
        let (table, name, number) = (table.to_owned(), name.to_owned(), self.environment.random.next_u64() as u32);
        let Outcome::Job(id) = self.change(ArchiveChange::CreateBackup { table, name, number }).await? else {
            return Err(ChangeError::DeadlinePassed.into());
        };
        let waits = |backup: &Arc<Backup>| backup.state == BackupState::Creating && backup.moment.is_none();
        self.tables.becomes(&|catalog| !catalog.archive.backup(id).is_some_and(waits), self.deadline()).await;
        let backup = self.tables.catalog().archive.backup(id).cloned();
        if backup.as_ref().is_some_and(waits) {
            // A later moment could include the very writes that the caller wants to be able to undo.
            self.change(ArchiveChange::Backup(id, BackupChange::Delete)).await?;
            return Err(ArchiveError::NotYet("not all partitions of the table answer, so no backup was made"));
        }
        backup.ok_or_else(|| refused(ArchiveRefusal::NoSuchBackup))
    }

    /// UpdateContinuousBackups; `None` disables. Returns when the table's window has begun, or after some seconds.
    pub async fn set_recovery(&self, table: &TableDescription, days: Option<u8>) -> Result<(), ArchiveError> {
        if days.is_some() {
            self.check_encryption()?;
            self.check_not_leased()?;
            self.check().await?;
        } else if !self.tables.newest(self.deadline()).await.archive.recovery_days.contains_key(&table.id) {
            // Declarative clients say this of every table, also to clusters whose format has no archive yet.
            return Ok(());
        }
        self.change(ArchiveChange::Recovery { table: table.name.clone(), days }).await?;
        let has_begun = |catalog: &Catalog| days.is_none() || catalog.archive.earliest_ms(table.id, 0).is_some();
        self.tables.becomes(&has_begun, self.deadline()).await;
        Ok(())
    }

    /// `None`: point-in-time recovery is off, or has not begun yet. Wakes the table's partitions.
    pub async fn window(&self, table: TableId) -> Option<Window> {
        let catalog = self.tables.newest(self.deadline()).await;
        let (inventory, now_ms) = (&catalog.archive, self.environment.clock.wall_ms());
        let (days, earliest_ms) = (*inventory.recovery_days.get(&table)?, inventory.earliest_ms(table, now_ms)?);
        // Nothing is promised of a table whose first copy is not whole, or of partitions that do not answer.
        let is_copied = inventory.chain_at(table, earliest_ms).is_some_and(|chain| chain.is_copied());
        let statuses = if is_copied { self.ask_all(table, &ShowArchive).await.ok() } else { None };
        let stored_ms = statuses.map(|all| all.iter().filter_map(|status| status.stored_ms).fold(now_ms, u64::min));
        let stored_ms = stored_ms.unwrap_or(0);
        let latest_ms = catalog.archive_clocks.skew_at(table, stored_ms).map_or(stored_ms, |skew| skew.from_ms);
        Some(Window { days, earliest_ms, latest_ms: latest_ms.max(earliest_ms) })
    }

    /// RestoreTableFromBackup.
    pub async fn restore_backup(&self, backup: &Backup, spec: TableSpec) -> Result<Begun, ArchiveError> {
        self.check().await?;
        let at_ms = backup.moment.map_or(backup.id.created_ms, |moment| moment.at_ms);
        let partitions = match self.partitions_of(backup.table.id) {
            0 => self.partitions_in_manifest(backup).await?,
            partitions => partitions,
        };
        self.restore((RestoreSource::Backup(backup.id), &backup.table.name), at_ms, (spec, partitions)).await
    }

    /// 0 if the table is gone.
    fn partitions_of(&self, table: TableId) -> usize {
        self.tables.catalog().routing().partitions(table).count()
    }

    /// 0 if the manifest is missing or damaged. The restore then reports that.
    async fn partitions_in_manifest(&self, backup: &Backup) -> Result<usize, ArchiveError> {
        let key = Folder::new(&backup.table.name, backup.chain).manifest(Some(backup.id));
        match self.store.manifest(&key).await {
            Err(error) if error.is_lasting() => Ok(0),
            manifest => Ok(manifest?.parts.len()),
        }
    }

    /// RestoreTableToPointInTime, to a time within the window or else to now, with every write that was acknowledged.
    /// The caller checks a time with [`ClockSkews::check_time`](crate::ClockSkews::check_time) first.
    pub async fn restore_to(
        &self,
        source: &TableDescription,
        at_ms: Option<u64>,
        spec: TableSpec,
    ) -> Result<Begun, ArchiveError> {
        self.check_not_leased()?;
        self.check().await?;
        let is_of_now = at_ms.is_none();
        let at_ms = match at_ms {
            Some(at_ms) => at_ms,
            None => self.cut_now(source.id).await?.at_ms,
        };
        let mut begun = self.restore_at(source, at_ms, spec.clone()).await;
        // The chain that this node chose may just have ended, and the next one has the moment.
        if is_outside(&begun) {
            self.tables.newest(self.deadline()).await;
            begun = self.restore_at(source, at_ms, spec).await;
        }
        if is_of_now && is_outside(&begun) { Err(ArchiveError::NotYet("the table's next chain begins")) } else { begun }
    }

    async fn restore_at(&self, source: &TableDescription, at_ms: u64, spec: TableSpec) -> Result<Begun, ArchiveError> {
        let chain = self.tables.catalog().archive.chain_at(source.id, at_ms).map(|chain| chain.id);
        let chain = chain.ok_or_else(|| refused(ArchiveRefusal::OutsideOfWindow))?;
        let partitions = self.partitions_of(source.id);
        self.restore((RestoreSource::Chain(source.id, chain), &source.name), at_ms, (spec, partitions)).await
    }

    /// Begins a restore from a source and its table's name. The new table gets at least `partitions` partitions.
    pub async fn restore(
        &self,
        (source, source_table_name): (RestoreSource, &str),
        at_ms: u64,
        (spec, partitions): (TableSpec, usize),
    ) -> Result<Begun, ArchiveError> {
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
        let begin = RestoreChange::Begin { table: Box::new(table), restore: Box::new(restore.clone()) };
        match self.change(ArchiveChange::Restore(begin)).await? {
            Outcome::Table(table) => Ok((table, restore)),
            _ => Err(ChangeError::DeadlinePassed.into()),
        }
    }
}

fn is_outside(begun: &Result<Begun, ArchiveError>) -> bool {
    use {ArchiveRefusal::OutsideOfWindow, ChangeError::Refused};
    matches!(begun, Err(ArchiveError::Catalog(Refused(CatalogRefusal::Archive(OutsideOfWindow)))))
}

fn refused(refusal: ArchiveRefusal) -> ArchiveError {
    ChangeError::from(CatalogRefusal::from(refusal)).into()
}
