//! Settings for the recovery of abandoned transactions.

use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often a node scans the partitions that it leads for unfinished transactions.
    pub scan_interval: Duration,
    /// A transaction that stays unfinished for this long counts as abandoned. This is longer than any request may take.
    pub abandoned_after: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { scan_interval: Duration::from_millis(250), abandoned_after: Duration::from_secs(6) }
    }
}
