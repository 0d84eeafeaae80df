//! Tunable settings of the controllers.

use crate::AntiEntropySettings;
use stator_catalog::placement::ClusterView;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often the controllers check for pending work, such as replica placement and table changes.
    pub poll_interval: Duration,
    /// How often auto scaling samples the consumed capacity of scalable targets.
    pub scaling_interval: Duration,
    /// Maximum number of concurrent membership changes, and of concurrent leadership transfers.
    pub moves_max: usize,
    /// How long a membership change may go without progress before it is reversed. Defaults to one hour.
    pub move_stall_timeout: Duration,
    /// Maximum number of deleted tables whose streams are retained.
    pub deleted_tables_max: u64,
    pub anti_entropy: AntiEntropySettings,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            poll_interval: Duration::from_millis(500),
            scaling_interval: Duration::from_secs(60),
            moves_max: 8,
            move_stall_timeout: ClusterView::default().stall_timeout,
            deleted_tables_max: 1_000,
            anti_entropy: AntiEntropySettings::default(),
        }
    }
}
