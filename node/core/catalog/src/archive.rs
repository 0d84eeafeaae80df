//! What the cluster has in its archive, and what it does with it: `docs/backups.md`.
//!
//! All is kept in *chains*. A chain is one copy of a table's items with the changes from then on, so it has the table at every moment from
//! its beginning to its end. A backup names one moment of a chain; point-in-time recovery is a row of chains that overlap. A chain goes as a
//! whole, when nothing needs it.

mod backup;
mod chain;
mod change;
mod clocks;
mod restore;
mod schedule;
#[cfg(test)]
mod tests;

pub use backup::{BACKUPS_MAX, Backup, BackupChange, BackupKind, BackupState, LAST_BACKUP_ATTEMPTS_MAX, Moment};
pub use chain::{Chain, ChainChange, ChainId, ChainState, RECOVERED, WrappedKey};
pub use change::{ArchiveChange, ArchiveRefusal};
pub(crate) use change::{go_on, recovered};
pub use clocks::{
    ClockChange, Clocks, JUMP_TOLERANCE_MS, RetentionClock, SKEW_TOLERANCE_MS, Skew, chain_begun_by, is_new_skew,
};
pub use restore::{RESTORES_MAX, Restore, RestoreChange, RestoreProgress, RestoreSource, restored_spec};
pub use schedule::{Schedule, is_backup_due};

use crate::{Catalog, JobId};
use serde::{Deserialize, Serialize};
use stator_item::TableId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub const DAY_MS: u64 = 86_400_000;
/// The longest recovery period, and for how long the backup of a deleted table is kept. Source: AWS API reference.
pub const RECOVERY_DAYS_MAX: u8 = 35;
/// The first cluster format with the lease, the protection from wrong clocks, and policies that outlive their tables.
pub const SAFEGUARDS_FORMAT: u32 = 5;
/// The first cluster format in which a longer `keep_ms` applies to existing backups, and in which the last backup of a
/// deleted table is never given up.
const KEEP_BACKUPS_FORMAT: u32 = 6;

/// The times to which a table can be restored, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    pub days: u8,
    pub earliest_ms: u64,
    /// All changes up to then are in the archive. A later time, up to now, is restored as soon as they are.
    pub latest_ms: u64,
}

/// The catalog's part of the archive.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// A random number that also stands in the archive: by it a node knows that it has the same one as the others.
    pub claim: Option<u128>,
    pub last_chain: ChainId,
    pub chains: BTreeMap<(TableId, ChainId), Arc<Chain>>,
    /// The recovery period of each table with point-in-time recovery.
    pub recovery_days: BTreeMap<TableId, u8>,
    pub backups: BTreeMap<JobId, Arc<Backup>>,
    /// By the table that is made: those that run, and the latest that failed.
    pub restores: BTreeMap<TableId, Arc<Restore>>,
    /// By the name of the table, which may be deleted and made again.
    pub schedules: BTreeMap<String, Schedule>,
}

impl Inventory {
    /// The chains of a table, the oldest first.
    pub fn chains_of(&self, table: TableId) -> impl DoubleEndedIterator<Item = &Arc<Chain>> + Clone {
        self.chains.range((table, ChainId(0))..=(table, ChainId(u64::MAX))).map(|(_, chain)| chain)
    }

    pub fn chain(&self, table: TableId, id: ChainId) -> Option<&Arc<Chain>> {
        self.chains.get(&(table, id))
    }

    /// The chains whose files are needed.
    pub fn kept_chains(&self) -> impl Iterator<Item = &Arc<Chain>> {
        self.chains.values().filter(|chain| !matches!(chain.state, ChainState::Dropped { .. }))
    }

    /// Whether the archive has, or is getting, files that are needed.
    pub fn has_files(&self) -> bool {
        self.kept_chains().next().is_some()
    }

    /// Whether changes of the table are still to be stored, so that its partitions must not be closed.
    pub fn is_writing(&self, table: TableId) -> bool {
        self.chains_of(table).any(|chain| chain.is_written())
    }

    /// A backup that was not deleted.
    pub fn backup(&self, id: JobId) -> Option<&Arc<Backup>> {
        self.backups.get(&id).filter(|backup| backup.state != BackupState::Deleted)
    }

    /// The restore that makes this table, while it runs.
    pub fn restore(&self, table: TableId) -> Option<&Arc<Restore>> {
        self.restores.get(&table).filter(|restore| restore.failure.is_none())
    }

    /// The chains that together have the table at every moment until now, the oldest first. Empty without point-in-time recovery.
    fn window(&self, table: TableId) -> Vec<&Arc<Chain>> {
        let begun = self.chains_of(table).filter(|chain| chain.is_continuous && chain.state != ChainState::Beginning);
        let mut unbroken: Vec<_> = begun.rev().take_while(|chain| chain.failure.is_none()).collect();
        unbroken.reverse();
        unbroken
    }

    /// `EarliestRestorableDateTime`, in milliseconds since 1970. `None`: point-in-time recovery is off, or has not begun yet.
    pub fn earliest_ms(&self, table: TableId, now_ms: u64) -> Option<u64> {
        Some(self.window(table).first()?.from_ms.max(self.period_from_ms(table, now_ms)?))
    }

    /// Whether times before [`earliest_ms`](Inventory::earliest_ms) were once restorable. The start of the window moves
    /// when a chain breaks, and with the clock once the recovery period is full.
    pub fn has_window_start_moved(&self, table: TableId, now_ms: u64) -> bool {
        let has_broken_chain = self.chains_of(table).any(|chain| chain.is_continuous && chain.failure.is_some());
        has_broken_chain || self.earliest_ms(table, 0) != self.earliest_ms(table, now_ms)
    }

    /// Whether point-in-time recovery is on, but has no time to restore until its next chain has begun.
    pub fn is_recovery_starting(&self, table: TableId) -> bool {
        self.recovery_days.contains_key(&table) && self.window(table).is_empty()
    }

    fn period_from_ms(&self, table: TableId, now_ms: u64) -> Option<u64> {
        self.recovery_days.get(&table).map(|days| now_ms.saturating_sub(u64::from(*days) * DAY_MS))
    }

    /// The chain from which the table is restored to that moment: the latest that has it, and if possible one whose copy is whole.
    pub fn chain_at(&self, table: TableId, at_ms: u64) -> Option<&Arc<Chain>> {
        self.window(table).into_iter().filter(|chain| chain.has(at_ms)).max_by_key(|chain| chain.is_copied())
    }

    /// The chains that have the changes behind `after_ms` and up to `up_to_ms`, each with the end of its share of that time.
    pub fn chains_between(&self, table: TableId, after_ms: u64, up_to_ms: u64) -> Option<Vec<(ChainId, u64)>> {
        let mut shares = Vec::new();
        let mut from_ms = after_ms;
        for chain in self.window(table) {
            if chain.has(from_ms) && chain.has(from_ms.saturating_add(1).min(up_to_ms)) {
                from_ms = chain.until_ms().map_or(up_to_ms, |until_ms| until_ms.min(up_to_ms));
                shares.push((chain.id, from_ms));
                if from_ms == up_to_ms {
                    return Some(shares);
                }
            }
        }
        None
    }

    /// Whether point-in-time recovery needs the chain's further changes: until a later one has its copy.
    pub fn is_current(&self, chain: &Chain) -> bool {
        let takes_over = |later: &Arc<Chain>| later.id > chain.id && later.is_continuous && later.is_copied();
        chain.is_continuous && chain.is_written() && !self.chains_of(chain.table).any(takes_over)
    }

    /// The backups of a chain, deleted ones too.
    pub fn backups_of(&self, chain: ChainId) -> impl Iterator<Item = &Arc<Backup>> {
        self.backups.values().filter(move |backup| backup.chain == chain)
    }

    fn running_restores(&self) -> impl Iterator<Item = &Arc<Restore>> {
        self.restores.values().filter(|restore| restore.failure.is_none())
    }
}

/// The chains whose files somebody needs at that time.
pub fn needed_chains(catalog: &Catalog, now_ms: u64) -> BTreeSet<ChainId> {
    let mut needed = chains_read_by_time(catalog, now_ms);
    needed.extend(catalog.archive.backups.values().filter(|backup| backup.is_kept()).map(|backup| backup.chain));
    needed
}

/// The chains that are needed for other moments than those of backups: such a one ends only when all of its changes are stored.
pub fn chains_read_by_time(catalog: &Catalog, now_ms: u64) -> BTreeSet<ChainId> {
    let inventory = &*catalog.archive;
    let is_in_period = |chain: &&Arc<Chain>| {
        let from_ms = inventory.period_from_ms(chain.table, now_ms).filter(|_| chain.is_continuous);
        from_ms.is_some_and(|from_ms| chain.until_ms().is_none_or(|until_ms| until_ms >= from_ms))
    };
    let for_recovery = inventory.chains.values().filter(is_in_period).map(|chain| chain.id);
    let for_restores = inventory.running_restores().filter_map(|restore| restore.source.chain());
    let for_exports = catalog.exports.in_progress().flat_map(|export| export.chains.iter().map(|(chain, _)| *chain));
    for_recovery.chain(for_restores).chain(for_exports).collect()
}
