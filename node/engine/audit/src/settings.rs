//! Audit log settings, and the region, account and node that events are attributed to.

use stator_encryption::Encryption;
use std::path::PathBuf;

#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub folder: PathBuf,
    /// Limit for the total size of all audit log files. The oldest files are deleted to stay below it.
    pub bytes_max: u64,
    /// Names of the tables whose item reads are recorded. `*` matches all tables.
    pub reads: Vec<String>,
    /// Names of the tables whose item writes are recorded. `*` matches all tables.
    pub writes: Vec<String>,
    /// If true, requests wait while the audit log is backlogged. If false, their events are dropped.
    pub is_required: bool,
    pub region: String,
    pub account_id: String,
    pub node: u64,
    pub encryption: Encryption,
}

impl Settings {
    /// Returns whether item reads or writes are recorded for any table.
    pub fn records_items(&self) -> bool {
        !(self.reads.is_empty() && self.writes.is_empty())
    }

    pub fn records(&self, table: &str, is_write: bool) -> bool {
        let tables = if is_write { &self.writes } else { &self.reads };
        tables.iter().any(|name| name == "*" || name == table)
    }
}
