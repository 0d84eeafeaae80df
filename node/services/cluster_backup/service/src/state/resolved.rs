//! How far the archive has all changes of each table. A table's own files cannot show that, because they end early
//! both if the table is idle and if its uploads are behind.

use crate::state::file::damaged;
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::FileError;
use stator_item::TableId;
use std::collections::BTreeMap;

/// The content of [`RESOLVED`](crate::state::layout::RESOLVED). It is stored as JSON, so its field names are a format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ResolvedTimes {
    /// How far other files may reach beyond the resolved times, in milliseconds. If they reach further, the cluster had
    /// stopped updating this file.
    pub lag_ms_max: u64,
    /// The tables with point-in-time recovery.
    pub tables: BTreeMap<TableId, ResolvedTime>,
}

/// How far the archive has all changes of one table. Times are in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResolvedTime {
    /// A time that the table's files reach.
    pub files_ms: u64,
    /// The table has no change after `files_ms` and up to this time.
    pub resolved_ms: u64,
}

impl ResolvedTimes {
    /// Returns the time that the table's files must reach to restore it as of `at_ms`, or `None` if that is unknown.
    pub fn needed_ms(&self, table: TableId, at_ms: u64) -> Option<u64> {
        self.tables.get(&table).filter(|time| at_ms <= time.resolved_ms).map(|time| time.files_ms.min(at_ms))
    }

    /// Returns the latest time up to which all tables are resolved, if it is recent enough for an archive whose files
    /// reach `latest_ms`. Ignores the tables that have been stuck for longer, so that they hold back no others.
    pub fn common_ms(&self, latest_ms: u64) -> Option<u64> {
        let times = self.tables.values().map(|time| time.resolved_ms);
        times.filter(|resolved_ms| resolved_ms.saturating_add(self.lag_ms_max) >= latest_ms).min()
    }

    /// Encodes the times as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the map's keys are numbers")
    }

    /// Decodes the output of [`ResolvedTimes::encode`].
    pub fn decode(bytes: &[u8]) -> Result<ResolvedTimes, FileError> {
        serde_json::from_slice(bytes).map_err(damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str =
        r#"{"lag_ms_max":10,"tables":{"1":{"files_ms":5,"resolved_ms":50},"2":{"files_ms":45,"resolved_ms":45}}}"#;

    #[test]
    fn idle_table_needs_only_its_last_file_up_to_its_resolved_time() {
        let times = ResolvedTimes::decode(STORED.as_bytes()).expect("the format is stable");
        assert_eq!(times.encode(), STORED.as_bytes());
        assert_eq!([3, 50, 51].map(|at_ms| times.needed_ms(TableId(1), at_ms)), [Some(3), Some(5), None]);
        assert_eq!(times.needed_ms(TableId(3), 1), None);
    }

    #[test]
    fn common_time_ignores_tables_that_are_far_behind_the_latest_file() {
        let times = ResolvedTimes::decode(STORED.as_bytes()).expect("the format is stable");
        assert_eq!([55, 56, 61].map(|latest_ms| times.common_ms(latest_ms)), [Some(45), Some(50), None]);
    }
}
