//! Changes of the archive's inventory, and what follows from other changes for it.

use super::{
    BackupChange, BackupKind, BackupState, ChainChange, ChainId, ClockChange, Inventory, RestoreChange,
    SAFEGUARDS_FORMAT, Schedule, clocks, is_backup_due, needed_chains,
};
use crate::{
    Catalog, CatalogRefusal, JobId, Outcome, Stamp, TableDescription, TableStatus, global_table::is_being_filled,
    step::done_if,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// The archive with this number is the cluster's. Changes nothing while another one has files that are needed.
    Claim(u128),
    /// UpdateContinuousBackups; `None` disables.
    Recovery {
        table: String,
        days: Option<u8>,
    },
    /// CreateBackup. `number` is random.
    CreateBackup {
        table: String,
        name: String,
        number: u32,
    },
    /// Sets how often a table is backed up and for how long each backup is kept, in milliseconds; `None` ends that.
    Schedule {
        table: String,
        every_and_keep_ms: Option<(u64, u64)>,
    },
    /// Makes the table's scheduled backup, if one is due.
    ScheduledBackup {
        table: String,
        number: u32,
    },
    Chain(TableId, ChainId, ChainChange),
    Backup(JobId, BackupChange),
    Restore(RestoreChange),
    Clock(ClockChange),
    /// A node's process asks to be listed in the archive's lease. `id` is random.
    Session {
        node: NodeId,
        id: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ArchiveRefusal {
    /// Also of one that is being made or deleted.
    #[error("Table not found: {0}")]
    NoSuchTable(String),
    #[error("there is no such backup")]
    NoSuchBackup,
    #[error("the backup is being made")]
    BackupNotReady,
    #[error("the backup is being restored already: it serves one restore at a time")]
    RestoredAlready,
    #[error("the backup is being restored")]
    BackupInUse,
    #[error("the backup of a deleted table cannot be deleted: it expires by itself")]
    SystemBackup { expires_ms: u64 },
    #[error("Table already exists: {0}")]
    TargetExists(String),
    #[error("Table is being restored: {0}")]
    TargetInUse(String),
    #[error("point-in-time recovery does not have that moment")]
    OutsideOfWindow,
}

impl ArchiveChange {
    /// Whether a second attempt would be refused, or change something again.
    pub(crate) fn needs_once(&self) -> bool {
        matches!(
            self,
            ArchiveChange::Recovery { .. }
                | ArchiveChange::CreateBackup { .. }
                | ArchiveChange::Backup(_, BackupChange::Delete)
                | ArchiveChange::Restore(RestoreChange::Begin { .. })
        )
    }

    /// Whether it needs [`SAFEGUARDS_FORMAT`].
    pub(crate) fn is_safeguard(&self) -> bool {
        matches!(
            self,
            ArchiveChange::Clock(_)
                | ArchiveChange::Session { .. }
                | ArchiveChange::Chain(_, _, ChainChange::Damaged { .. })
                | ArchiveChange::Backup(_, BackupChange::CutOn(..) | BackupChange::StoredOn(_))
        )
    }

    pub(crate) fn make(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match self {
            ArchiveChange::Claim(claim) => {
                Ok(done_if(!catalog.archive.has_files() && inventory(catalog).claim.replace(claim) != Some(claim)))
            }
            ArchiveChange::Recovery { table, days } => {
                let table = serving_table(catalog, &table)?.id;
                let is_changed = catalog.archive.recovery_days.get(&table) != days.as_ref();
                match days {
                    Some(days) => drop(inventory(catalog).recovery_days.insert(table, days)),
                    None => inventory(catalog).end_recovery(table),
                }
                Ok(done_if(is_changed))
            }
            ArchiveChange::CreateBackup { table, name, number } => {
                let table = serving_table(catalog, &table)?;
                catalog.archive.check_backups(catalog.format)?;
                Ok(Outcome::Job(add_backup(catalog, &table, (name, BackupKind::User), number, at)))
            }
            ArchiveChange::Schedule { table, every_and_keep_ms: None } => {
                Ok(done_if(inventory(catalog).schedules.remove(&table).is_some()))
            }
            ArchiveChange::Schedule { table, every_and_keep_ms: Some((every_ms, keep_ms)) } => {
                serving_table(catalog, &table)?;
                if catalog.format >= super::KEEP_BACKUPS_FORMAT {
                    inventory(catalog).extend_scheduled_backups(&table, keep_ms);
                }
                let new = Schedule { every_ms, keep_ms, since_ms: at.now_ms, last_ms: 0 };
                let schedule = inventory(catalog).schedules.entry(table).or_insert(new);
                (schedule.every_ms, schedule.keep_ms) = (every_ms, keep_ms);
                Ok(Outcome::Done)
            }
            ArchiveChange::ScheduledBackup { table, .. } if !is_backup_due(catalog, &table, at.now_ms) => {
                Ok(Outcome::Unchanged)
            }
            ArchiveChange::ScheduledBackup { table, number } => {
                let described = serving_table(catalog, &table)?;
                catalog.archive.check_backups(catalog.format)?;
                inventory(catalog).schedules.entry(table).and_modify(|schedule| schedule.last_ms = at.now_ms);
                let named = ("scheduled".to_owned(), BackupKind::Scheduled);
                Ok(Outcome::Job(add_backup(catalog, &described, named, number, at)))
            }
            ArchiveChange::Chain(table, id, change) => Ok(change_chain(catalog, (table, id), change, at)),
            ArchiveChange::Backup(id, change) => {
                let (format, now_ms) = (catalog.format, retained_from_ms(catalog, at.now_ms));
                Ok(inventory(catalog).change_backup(id, change, format, now_ms)?)
            }
            ArchiveChange::Restore(change) => change.make(catalog, at),
            ArchiveChange::Clock(change) => Ok(change.make(catalog)),
            ArchiveChange::Session { node, id } => Ok(set_session(catalog, node, id)),
        }
    }
}

/// The time from which something is retained. A clock that is behind would make it expire early.
fn retained_from_ms(catalog: &Catalog, now_ms: u64) -> u64 {
    now_ms.max(catalog.archive_clocks.retention.now_ms)
}

fn add_backup(
    catalog: &mut Catalog,
    table: &TableDescription,
    named: (String, BackupKind),
    number: u32,
    at: &Stamp,
) -> JobId {
    let behind_ms = retained_from_ms(catalog, at.now_ms) - at.now_ms;
    let inventory = inventory(catalog);
    let id = inventory.add_backup(table, named, number, at);
    if let Some(backup) = inventory.backups.get_mut(&id).map(Arc::make_mut) {
        backup.expires_ms = backup.expires_ms.map(|expires_ms| expires_ms.saturating_add(behind_ms));
    }
    id
}

fn change_chain(catalog: &mut Catalog, key @ (_, id): (TableId, ChainId), change: ChainChange, at: &Stamp) -> Outcome {
    let (is_needed, change) = match change {
        ChainChange::End { until_ms } => (is_read_after(catalog, id, until_ms), change),
        ChainChange::Drop { now_ms } => {
            let is_needed = needed_chains(catalog, now_ms).contains(&id);
            (is_needed, ChainChange::Drop { now_ms: retained_from_ms(catalog, now_ms) })
        }
        _ => (false, change),
    };
    let at = Stamp { now_ms: retained_from_ms(catalog, at.now_ms) };
    let format = catalog.format;
    inventory(catalog).change_chain(key, change, is_needed, format, &at)
}

fn set_session(catalog: &mut Catalog, node: NodeId, id: u64) -> Outcome {
    let joined: BTreeSet<NodeId> = catalog.joined_nodes().map(|node| node.id).collect();
    if !joined.contains(&node) || catalog.archive_sessions.insert(node, id) == Some(id) {
        return Outcome::Unchanged;
    }
    catalog.archive_sessions.retain(|node, _| joined.contains(node));
    Outcome::Done
}

/// Removes the policy of a deleted table when its last backup is gone. Until then the policy guards the backups.
fn prune_policies(catalog: &mut Catalog) {
    let (tables, policies) = (&catalog.tables, &mut catalog.resource_policies.0);
    if catalog.format < SAFEGUARDS_FORMAT
        || policies.keys().all(|(table, stream)| stream.is_some() || tables.contains_key(table))
    {
        return;
    }
    let backups = catalog.archive.backups.values().filter(|backup| backup.state != BackupState::Deleted);
    let backed_up: BTreeSet<TableId> = backups.map(|backup| backup.table.id).collect();
    policies.retain(|(table, stream), _| stream.is_some() || tables.contains_key(table) || backed_up.contains(table));
}

fn inventory(catalog: &mut Catalog) -> &mut Inventory {
    Arc::make_mut(&mut catalog.archive)
}

fn serving_table(catalog: &Catalog, name: &str) -> Result<Arc<TableDescription>, ArchiveRefusal> {
    let serves = |table: &&Arc<TableDescription>| {
        matches!(table.status, TableStatus::Active | TableStatus::Updating) && !is_being_filled(catalog, table.id)
    };
    catalog.table(name).filter(serves).cloned().ok_or_else(|| ArchiveRefusal::NoSuchTable(name.to_owned()))
}

/// Called after every change. Each table with point-in-time recovery has a chain that goes on, or a last backup if it is being deleted.
pub(crate) fn go_on(catalog: &mut Catalog, at: &Stamp) {
    let tables = catalog.archive.recovery_days.keys().filter_map(|table| catalog.tables.get(table));
    let goes_on = |table: TableId| {
        catalog
            .archive
            .chains_of(table)
            .rev()
            .any(|chain| chain.is_continuous && chain.is_written() && !chain.is_outgrown)
    };
    let due: Vec<_> =
        tables.filter(|table| table.status == TableStatus::Deleting || !goes_on(table.id)).cloned().collect();
    for table in due {
        if table.status == TableStatus::Deleting {
            add_backup(catalog, &table, (format!("{}$DeletedTableBackup", table.name), BackupKind::System), 0, at);
            inventory(catalog).end_recovery(table.id);
        } else {
            inventory(catalog).add_chain(&table, true, at);
        }
    }
    clocks::prune(catalog);
    prune_policies(catalog);
}

/// Whether a restore or an export needs a later moment of the chain. It may have begun while the end was being stored, or by a clock that is ahead.
fn is_read_after(catalog: &Catalog, chain: ChainId, until_ms: u64) -> bool {
    let restored =
        catalog.archive.running_restores().filter_map(|restore| Some((restore.source.chain()?, restore.at_ms)));
    let exported = catalog.exports.in_progress().flat_map(|export| export.chains.iter().copied());
    restored.chain(exported).any(|(read, at_ms)| read == chain && at_ms > until_ms) && !is(Mutant::EndBeforeRestore)
}

/// After `stator recover` partitions may have lost changes that are in the archive, and number other ones alike: no chain goes on.
pub(crate) fn recovered(catalog: &mut Catalog, at: &Stamp) {
    let written: Vec<_> =
        catalog.archive.chains.iter().filter(|(_, chain)| chain.is_written()).map(|(key, _)| *key).collect();
    for key in written {
        change_chain(catalog, key, ChainChange::Break { reason: super::RECOVERED.to_owned() }, at);
    }
}
