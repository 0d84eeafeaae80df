//! Backups: names for moments of chains.

use super::{
    ArchiveRefusal, ChainId, DAY_MS, Inventory, KEEP_BACKUPS_FORMAT, RECOVERY_DAYS_MAX, RestoreSource,
    SAFEGUARDS_FORMAT,
};
use crate::{CatalogRefusal, JobId, Outcome, Stamp, TableDescription, step::done_if};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Most backups of a cluster: each has a table's description in the catalog, which nodes send each other whole.
/// The last backups of deleted tables do not count, because clients cannot delete them.
pub const BACKUPS_MAX: usize = 5_000;
/// Most failed copies of a deleted table in the archive, so that a store that damages all files is not filled with
/// them. The next attempt waits until one is deleted. Before cluster format 6 the backup failed instead.
pub const LAST_BACKUP_ATTEMPTS_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupKind {
    User,
    /// Of a table that was deleted while it had point-in-time recovery.
    System,
    /// Made by a [`Schedule`](super::Schedule). The API shows it as a user's.
    Scheduled,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupState {
    Creating,
    /// Its manifest is written, and a listing has shown all of its files.
    Available,
    /// DynamoDB has no status for that: the API shows it as DELETED.
    Failed(String),
    /// Its manifest is still to be deleted.
    Deleted,
}

/// A time at or before which nothing is written any more, and about what the table held then.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Moment {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub items: u64,
    /// As DynamoDB counts them.
    pub bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub id: JobId,
    pub name: String,
    pub kind: BackupKind,
    /// As it was then, without tags.
    pub table: Arc<TableDescription>,
    pub chain: ChainId,
    pub state: BackupState,
    /// `None` until the table is cut.
    pub moment: Option<Moment>,
    /// When it goes by itself, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
}

impl Backup {
    /// Whether it needs its chain.
    pub fn is_kept(&self) -> bool {
        matches!(self.state, BackupState::Creating | BackupState::Available)
    }
}

/// A step in a backup's life. One that does not fit its state changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupChange {
    /// [`CutOn`](BackupChange::CutOn) before cluster format 5.
    Cut(Moment),
    /// [`StoredOn`](BackupChange::StoredOn) before cluster format 5.
    Stored,
    /// DeleteBackup.
    Delete,
    /// By the time of whoever asks, as the stamp's may be wrong.
    Expire { now_ms: u64 },
    /// Its manifest is gone.
    Forget,
    /// The table is cut. Ignored if the backup has moved to another chain since, which may begin after that moment.
    CutOn(ChainId, Moment),
    /// The manifest is in the chain's folder. Ignored if the backup has moved to another chain since.
    StoredOn(ChainId),
}

impl Inventory {
    /// A chain of the table that is being written, or else a new one.
    fn chain_for_backup(&mut self, table: &TableDescription, at: &Stamp) -> ChainId {
        let written = self.chains_of(table.id).filter(|chain| chain.is_written());
        let chain = written.max_by_key(|chain| chain.is_copied()).map(|chain| chain.id);
        chain.unwrap_or_else(|| self.add_chain(table, false, at))
    }

    pub(super) fn add_backup(
        &mut self,
        table: &TableDescription,
        (name, kind): (String, BackupKind),
        number: u32,
        at: &Stamp,
    ) -> JobId {
        let chain = self.chain_for_backup(table, at);
        let mut id = JobId { created_ms: at.now_ms, number };
        while self.backups.contains_key(&id) {
            id.created_ms += 1;
        }
        let kept_ms = match kind {
            BackupKind::User => None,
            BackupKind::System => Some(u64::from(RECOVERY_DAYS_MAX) * DAY_MS),
            BackupKind::Scheduled => self.schedules.get(&table.name).map(|schedule| schedule.keep_ms),
        };
        let expires_ms = kept_ms.map(|kept_ms| id.created_ms.saturating_add(kept_ms));
        let table = Arc::new(TableDescription { tags: BTreeMap::new(), ..table.clone() });
        let backup = Backup { id, name, kind, table, chain, state: BackupState::Creating, moment: None, expires_ms };
        self.backups.insert(id, Arc::new(backup));
        id
    }

    /// Keeps the table's scheduled backups for at least `keep_ms` after their creation.
    pub(super) fn extend_scheduled_backups(&mut self, table: &str, keep_ms: u64) {
        let is_scheduled = |backup: &Backup| backup.kind == BackupKind::Scheduled && backup.table.name == table;
        for backup in self.backups.values_mut().filter(|backup| is_scheduled(backup)).map(Arc::make_mut) {
            let until_ms = backup.id.created_ms.saturating_add(keep_ms);
            backup.expires_ms = backup.expires_ms.map(|expires_ms| expires_ms.max(until_ms));
        }
    }

    pub(super) fn check_backups(&self, format: u32) -> Result<(), CatalogRefusal> {
        let counted = self.backups.values().filter(|backup| backup.state != BackupState::Deleted);
        if counted.filter(|backup| backup.kind != BackupKind::System || format < SAFEGUARDS_FORMAT).count()
            < BACKUPS_MAX
        {
            return Ok(());
        }
        let text = format!("Subscriber limit exceeded: There are {BACKUPS_MAX} backups already. Delete some");
        Err(CatalogRefusal::LimitExceeded(text))
    }

    pub(super) fn is_being_restored(&self, backup: JobId) -> bool {
        self.running_restores().any(|restore| restore.source == RestoreSource::Backup(backup))
    }

    /// Whether it is time for the backup to go. The latest whole one of a schedule stays, however old it is.
    pub fn has_expired(&self, backup: &Backup, now_ms: u64) -> bool {
        let is_later = |other: &Arc<Backup>| {
            let is_alike = other.kind == backup.kind && other.table.name == backup.table.name;
            is_alike && other.id > backup.id && other.state == BackupState::Available
        };
        let is_last_of_schedule = || {
            let is_scheduled = backup.kind == BackupKind::Scheduled && self.schedules.contains_key(&backup.table.name);
            is_scheduled && backup.state == BackupState::Available && !self.backups.values().any(is_later)
        };
        backup.state != BackupState::Deleted
            && backup.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
            && !is_last_of_schedule()
            && !self.is_being_restored(backup.id)
    }

    /// The backup with the newest data among those of tables of that name. Ids are readings of a clock that may have
    /// been wrong, whereas table ids and the moments of one table only rise.
    pub fn latest_backup(&self, table: &str, is_wanted: impl Fn(&Backup) -> bool) -> Option<&Arc<Backup>> {
        let wanted = self.backups.values().filter(|backup| backup.table.name == table && is_wanted(backup));
        wanted.max_by_key(|backup| (backup.table.id, backup.moment.map_or(u64::MAX, |moment| moment.at_ms)))
    }

    /// Like [`has_expired`](Inventory::has_expired), but keeps a schedule's newest data, whatever its id.
    pub fn may_expire(&self, backup: &Backup, now_ms: u64) -> bool {
        let is_scheduled = |one: &Backup| one.kind == BackupKind::Scheduled && one.state == BackupState::Available;
        let latest = || self.latest_backup(&backup.table.name, is_scheduled).map(|latest| latest.id);
        self.has_expired(backup, now_ms)
            && !(self.schedules.contains_key(&backup.table.name) && latest() == Some(backup.id))
    }

    pub(super) fn change_backup(
        &mut self,
        id: JobId,
        change: BackupChange,
        format: u32,
        now_ms: u64,
    ) -> Result<Outcome, ArchiveRefusal> {
        let Some(before) = self.backups.get(&id).cloned() else {
            return if change == BackupChange::Delete {
                Err(ArchiveRefusal::NoSuchBackup)
            } else {
                Ok(Outcome::Unchanged)
            };
        };
        let mut backup = Backup::clone(&before);
        match (change, &before.state) {
            (BackupChange::CutOn(chain, _) | BackupChange::StoredOn(chain), _) if chain != before.chain => {}
            (BackupChange::Cut(moment) | BackupChange::CutOn(_, moment), BackupState::Creating) => {
                backup.moment = backup.moment.or(Some(moment));
            }
            // Nodes of format 4 accept it without a moment, and all replicas of the catalog must agree.
            (BackupChange::Stored | BackupChange::StoredOn(_), BackupState::Creating)
                if before.moment.is_some() || format < SAFEGUARDS_FORMAT =>
            {
                backup.state = BackupState::Available;
                // An outage of the archive may have used up the period. A delay of less than a day is ignored.
                if backup.kind == BackupKind::System && format >= KEEP_BACKUPS_FORMAT {
                    let kept_ms = u64::from(RECOVERY_DAYS_MAX - 1) * DAY_MS;
                    backup.expires_ms = backup.expires_ms.max(Some(now_ms.saturating_add(kept_ms)));
                }
            }
            (BackupChange::Delete, BackupState::Deleted) => return Err(ArchiveRefusal::NoSuchBackup),
            // One that is not whole yet may be deleted: its table waits for it, and the archive may be gone for good.
            (BackupChange::Delete, BackupState::Available) if backup.kind == BackupKind::System => {
                return Err(ArchiveRefusal::SystemBackup { expires_ms: backup.expires_ms.unwrap_or_default() });
            }
            (BackupChange::Delete, _) if self.is_being_restored(id) => return Err(ArchiveRefusal::BackupInUse),
            (BackupChange::Delete, _) => backup.state = BackupState::Deleted,
            (BackupChange::Expire { now_ms }, _) if self.has_expired(&before, now_ms) => {
                backup.state = BackupState::Deleted;
            }
            (BackupChange::Forget, BackupState::Deleted) => return Ok(done_if(self.backups.remove(&id).is_some())),
            _ => {}
        }
        let is_changed = backup != *before;
        self.backups.insert(id, Arc::new(backup));
        Ok(done_if(is_changed))
    }

    /// The backups of a broken chain that are not whole yet will never be. But the last one of a table that is being deleted begins anew:
    /// nobody has written since, and the table's items are the only good copy.
    pub(super) fn fail_backups(&mut self, chain: ChainId, reason: &str, is_damage: bool, format: u32, at: &Stamp) {
        let unfinished = self.backups_of(chain).filter(|backup| backup.state == BackupState::Creating);
        for mut backup in unfinished.map(|backup| Backup::clone(backup)).collect::<Vec<_>>() {
            let later = self.chains_of(backup.table.id).filter(|chain| chain.id.0 >= backup.id.created_ms);
            // After a clock was ahead, older chains have later ids, too. `Break` counts them, as format 4 did.
            let attempts = later.filter(|chain| chain.failure.is_some() || !is_damage).count();
            let may_retry = format >= KEEP_BACKUPS_FORMAT || attempts < LAST_BACKUP_ATTEMPTS_MAX;
            if backup.kind == BackupKind::System && may_retry {
                (backup.chain, backup.moment) = (self.chain_for_backup(&backup.table, at), None);
            } else {
                backup.state = BackupState::Failed(reason.to_owned());
            }
            self.backups.insert(backup.id, Arc::new(backup));
        }
    }
}
