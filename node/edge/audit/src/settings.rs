//! What an operator can set of the audit log, and whose it is.

use std::path::PathBuf;

#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub folder: PathBuf,
    /// Of all files together; the oldest go.
    pub bytes_max: u64,
    /// Tables whose items' reads are recorded; `*`: all.
    pub reads: Vec<String>,
    /// The same of writes.
    pub writes: Vec<String>,
    /// Whether requests wait while the log is behind. Else their events are dropped.
    pub is_required: bool,
    pub region: String,
    pub account_id: String,
    pub node: u64,
}

impl Settings {
    /// Whether any operations on items are recorded.
    pub fn records_items(&self) -> bool {
        !(self.reads.is_empty() && self.writes.is_empty())
    }

    pub fn records(&self, table: &str, is_write: bool) -> bool {
        let tables = if is_write { &self.writes } else { &self.reads };
        tables.iter().any(|name| name == "*" || name == table)
    }
}
