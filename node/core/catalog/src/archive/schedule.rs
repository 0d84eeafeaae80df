//! Backups that are made, and deleted, by themselves.

use super::{BackupKind, BackupState, Inventory, SAFEGUARDS_FORMAT, SKEW_TOLERANCE_MS};
use crate::Catalog;
use serde::{Deserialize, Serialize};

/// All times are milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schedule {
    pub every_ms: u64,
    pub keep_ms: u64,
    /// When the schedule was made.
    pub since_ms: u64,
    /// When the last backup was begun; 0 before the first.
    pub last_ms: u64,
}

/// Whether a scheduled backup of the table is to begin. One is also due if the last one began in the future: the clock
/// was ahead then, and the schedule must not pause until it has caught up.
pub fn is_backup_due(catalog: &Catalog, table: &str, now_ms: u64) -> bool {
    let began_in_future = catalog.format() >= SAFEGUARDS_FORMAT
        && catalog.archive.schedules.get(table).is_some_and(|schedule| is_future(schedule.last_ms, now_ms));
    catalog.archive.is_due(table, if began_in_future { u64::MAX } else { now_ms })
}

fn is_future(at_ms: u64, now_ms: u64) -> bool {
    at_ms > now_ms.saturating_add(SKEW_TOLERANCE_MS)
}

impl Inventory {
    /// Whether a scheduled backup of the table is to begin: its time has come, and the last one is not being made any more.
    pub(super) fn is_due(&self, table: &str, now_ms: u64) -> bool {
        let is_time = |schedule: &Schedule| now_ms >= schedule.last_ms.saturating_add(schedule.every_ms);
        self.schedules.get(table).is_some_and(is_time)
            && self.scheduled_ms(table, &BackupState::Creating).next().is_none()
    }

    /// For how long a whole backup of the schedule has been missing; 0 if none is. Making one takes some of that time.
    pub fn late_ms(&self, table: &str, now_ms: u64) -> u64 {
        let Some(schedule) = self.schedules.get(table) else { return 0 };
        let is_past = |ms: &u64| !is_future(*ms, now_ms);
        let last_ms = self.scheduled_ms(table, &BackupState::Available).filter(is_past).max();
        let next_ms = last_ms.map(|ms| ms.saturating_add(schedule.every_ms));
        let due_ms = next_ms.max(Some(schedule.since_ms).filter(is_past));
        now_ms.saturating_sub(due_ms.unwrap_or(schedule.last_ms))
    }

    /// When the table's scheduled backups in that state were begun.
    fn scheduled_ms(&self, table: &str, state: &BackupState) -> impl Iterator<Item = u64> {
        let scheduled = self.backups.values().filter(|backup| backup.kind == BackupKind::Scheduled);
        scheduled
            .filter(move |backup| backup.table.name == table && backup.state == *state)
            .map(|backup| backup.id.created_ms)
    }
}
