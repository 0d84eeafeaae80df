//! Backup schedules, which create and delete backups automatically.

use super::{BackupKind, BackupState, Inventory, SKEW_TOLERANCE_MS};
use crate::Catalog;
use serde::{Deserialize, Serialize};

/// The schedule for a table's automatic backups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schedule {
    /// The interval between backups, in milliseconds.
    pub interval_ms: u64,
    /// The retention of each backup, in milliseconds.
    pub retention_ms: u64,
    /// The time at which the schedule was created, in milliseconds since 1970.
    pub since_ms: u64,
    /// The start time of the last scheduled backup, in milliseconds since 1970. 0 before the first backup.
    pub last_ms: u64,
}

/// Returns whether a scheduled backup of the table should start. A backup is also due if the last one has a start time
/// in the future: the clock was ahead then, and the schedule must not pause until that time is reached.
pub fn is_backup_due(catalog: &Catalog, table: &str, now_ms: u64) -> bool {
    let began_in_future =
        catalog.archive.schedules.get(table).is_some_and(|schedule| is_future(schedule.last_ms, now_ms));
    catalog.archive.is_due(table, if began_in_future { u64::MAX } else { now_ms })
}

fn is_future(at_ms: u64, now_ms: u64) -> bool {
    at_ms > now_ms.saturating_add(SKEW_TOLERANCE_MS)
}

impl Inventory {
    /// Returns whether a scheduled backup of the table should start: the interval has elapsed, and no scheduled backup
    /// is still being created.
    pub(super) fn is_due(&self, table: &str, now_ms: u64) -> bool {
        let is_time = |schedule: &Schedule| now_ms >= schedule.last_ms.saturating_add(schedule.interval_ms);
        self.schedules.get(table).is_some_and(is_time)
            && self.scheduled_ms(table, &BackupState::Creating).next().is_none()
    }

    /// Returns the milliseconds by which the table's next completed scheduled backup is overdue, or 0 if it is not.
    /// This includes the time spent creating the backup.
    pub fn overdue_ms(&self, table: &str, now_ms: u64) -> u64 {
        let Some(schedule) = self.schedules.get(table) else { return 0 };
        let is_past = |ms: &u64| !is_future(*ms, now_ms);
        let last_ms = self.scheduled_ms(table, &BackupState::Available).filter(is_past).max();
        let next_ms = last_ms.map(|ms| ms.saturating_add(schedule.interval_ms));
        let due_ms = next_ms.max(Some(schedule.since_ms).filter(is_past));
        now_ms.saturating_sub(due_ms.unwrap_or(schedule.last_ms))
    }

    /// Returns the start times of the table's scheduled backups that are in the given state.
    fn scheduled_ms(&self, table: &str, state: &BackupState) -> impl Iterator<Item = u64> {
        let scheduled = self.backups.values().filter(|backup| backup.kind == BackupKind::Scheduled);
        scheduled
            .filter(move |backup| backup.table.name == table && backup.state == *state)
            .map(|backup| backup.id.created_ms)
    }
}
