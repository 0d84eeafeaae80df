//! Drives each backup from its creation to the deletion of its manifest, and starts scheduled backups.

use super::{Shared, compactions::merge_for_backup};
use crate::{ArchiveError, has_diverged, layout::measure};
use futures::{TryStreamExt, stream};
use stator_backup_model::archive::{BackupLabel, File, Folder, Manifest};
use stator_catalog::{
    Catalog, JobId, Outcome, TableDescription,
    archive::{ArchiveChange, Backup, BackupChange, BackupKind, BackupState, ChainState, is_backup_due},
};
use stator_cluster::progress::{WorkId, WorkKind};
use stator_commands::regions::FenceWrites;
use stator_jobs::Job;
use std::{sync::Arc, time::Duration};

/// Maximum concurrent file reads. A backup chain may have thousands of small files, and the object store's latency may
/// be high.
pub(super) const CONCURRENT_READS_MAX: usize = 8;

pub(super) struct Backups(pub Arc<Shared>);

/// The next step in a backup's lifecycle.
#[derive(Clone, Copy)]
enum Step {
    Barrier,
    Store { at_ms: u64 },
    Expire,
    Delete,
}

impl Backups {
    fn step(&self, backup: &Backup, catalog: &Catalog) -> Option<Step> {
        let chain =
            || catalog.archive.chain(backup.table.id, backup.chain).filter(|chain| chain.state == ChainState::Open);
        match (&backup.state, backup.point_in_time) {
            (BackupState::Creating, None) => chain().map(|_| Step::Barrier),
            (BackupState::Creating, Some(point_in_time)) => {
                chain().filter(|chain| chain.has_base_snapshot()).map(|_| Step::Store { at_ms: point_in_time.at_ms })
            }
            (BackupState::Deleted, _) => Some(Step::Delete),
            (BackupState::Available | BackupState::Failed(_), _) => {
                catalog.archive.may_expire(backup, self.0.retention_ms(catalog)).then_some(Step::Expire)
            }
        }
    }

    /// Runs one step of a backup and returns the catalog change that records it.
    async fn run_step(&self, step: Step, backup: &Backup) -> Result<BackupChange, ArchiveError> {
        let archive = &self.0.archive;
        let (chain, key) =
            ((backup.table.id, backup.chain), Folder::new(&backup.table.name, backup.chain).manifest(Some(backup.id)));
        Ok(match step {
            Step::Barrier => {
                self.fence_deleted_table(backup).await?;
                BackupChange::BarrierOn(backup.chain, archive.barrier_now(backup.table.id).await?)
            }
            Step::Store { at_ms } => {
                let mut files = archive.restore_point(chain, at_ms).await?.manifest;
                if archive.break_if_damaged(chain, merge_for_backup(&self.0, &files, at_ms).await).await? {
                    files = archive.restore_point(chain, at_ms).await?.manifest;
                }
                let label =
                    BackupLabel { id: backup.id.to_string(), name: backup.name.clone(), kind: backup.kind, at_ms };
                let (table, sizes) = (TableDescription::clone(&backup.table), measure(archive, &backup.table).await);
                let manifest = Manifest { table, sizes, backup: Some(label), ..Manifest::clone(&files) };
                let stored = async {
                    if manifest.is_continuous || backup.kind == BackupKind::System {
                        self.verify_files(backup.id, &manifest).await?;
                    }
                    archive.check_writable().await?;
                    archive.store.write_manifest(&key, &manifest).await
                };
                archive.break_if_damaged(chain, archive.store.unless_compacted(&files, stored.await).await).await?;
                BackupChange::StoredOn(backup.chain)
            }
            Step::Expire => BackupChange::Expire { now_ms: self.0.retention_ms(&self.0.node.catalog()) },
            Step::Delete => {
                let known = self.0.node.catalog().archive.chains.get(&chain).cloned();
                if !known.as_deref().is_some_and(has_diverged) {
                    archive.check_writable().await?;
                    archive.store.objects.delete(&key).await?;
                }
                BackupChange::Forget
            }
        })
    }

    /// Blocks client writes to a deleted table before the point in time of its final backup is chosen, because a node
    /// with a stale catalog still routes writes to the table. Returns `NotYet` while a transaction is prepared, because
    /// that transaction could commit after the backup's time.
    async fn fence_deleted_table(&self, backup: &Backup) -> Result<(), ArchiveError> {
        if backup.kind != BackupKind::System {
            return Ok(());
        }
        let drained = self.0.archive.ask_all(backup.table.id, &FenceWrites::Permanently).await?;
        if drained.contains(&false) {
            return Err(ArchiveError::NotYet("waiting for the table's last transactions to finish"));
        }
        Ok(())
    }

    /// Verifies the length and hash of all files of a backup. Point-in-time recovery files may have been stored unread
    /// for a long time, and a table's data is deleted once its final backup is available.
    async fn verify_files(&self, backup: JobId, manifest: &Manifest) -> Result<(), ArchiveError> {
        let read = |(name, file): (String, File)| async move {
            let _permit = self.0.read_permits.acquire().await;
            let verified = self.0.archive.store.verify_file(&name, &file, None).await;
            verified.inspect(|_| self.0.node.progress.advance(WorkId::of_job(WorkKind::Backup, backup)))
        };
        let files: Vec<_> = manifest.files().map(|(name, file)| Ok((name, file.clone()))).collect();
        stream::iter(files).try_for_each_concurrent(CONCURRENT_READS_MAX, read).await
    }
}

impl Job for Backups {
    const NAME: &'static str = "backups";
    const CONCURRENCY: usize = 1_024;
    type Id = JobId;
    type Error = ArchiveError;

    /// Returns the backups with pending work, newest first, because a CreateBackup call waits until its backup's point
    /// in time is chosen.
    fn due(&self, catalog: &Catalog) -> Vec<JobId> {
        let backups = catalog.archive.backups.values().rev();
        backups.filter(|backup| self.step(backup, catalog).is_some()).map(|backup| backup.id).collect()
    }

    async fn work(&self, &id: &JobId) -> Result<(), ArchiveError> {
        let catalog = self.0.node.catalog();
        let Some(backup) = catalog.archive.backups.get(&id) else { return Ok(()) };
        let Some(step) = self.step(backup, &catalog) else { return Ok(()) };
        let change = self.run_step(step, backup).await?;
        let outcome = self.0.archive.change(ArchiveChange::Backup(id, change)).await?;
        if let (Step::Store { .. }, Outcome::Done) = (step, outcome) {
            self.0.metrics.backups_completed.inc();
            tracing::info!(table = backup.table.name, backup = %id, name = backup.name, "backup is available");
        }
        Ok(())
    }

    async fn failed(&self, id: &JobId, error: ArchiveError, _stalled: Duration) {
        self.0.record_failure(id, &error);
    }
}

pub(super) struct Schedules(pub Arc<Shared>);

impl Job for Schedules {
    const NAME: &'static str = "schedules";
    const CONCURRENCY: usize = 1_024;
    type Id = String;
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<String> {
        let now_ms = self.0.node.environment().clock.wall_ms();
        let is_due = |table: &&String| catalog.table(table).is_some() && is_backup_due(catalog, table, now_ms);
        catalog.archive.schedules.keys().filter(is_due).cloned().collect()
    }

    async fn work(&self, table: &String) -> Result<(), ArchiveError> {
        let Shared { node, archive, .. } = &*self.0;
        if is_backup_due(&node.catalog(), table, node.environment().clock.wall_ms()) {
            archive.check_not_leased()?;
            archive.check().await?;
            let number = node.environment().random.next_u64() as u32;
            archive.change(ArchiveChange::ScheduledBackup { table: table.clone(), number }).await?;
        }
        Ok(())
    }

    async fn failed(&self, table: &String, error: ArchiveError, _stalled: Duration) {
        tracing::warn!(table, %error, "could not start a scheduled backup");
        self.0.archive.record_failure(&error);
    }
}
