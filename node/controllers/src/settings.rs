//! The numbers of this crate that tests and operators change.

use crate::AntiEntropySettings;
use stator_catalog::placement::ClusterView;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often placement, and tables on their way, are looked at.
    pub look_every: Duration,
    /// How often it is looked at what was consumed of scalable targets.
    pub scaling_look_every: Duration,
    /// Changes of members, and of leaders, that are on their way at once.
    pub moves_max: usize,
    /// How long a change of members may go without progress before it is reversed. Default one hour.
    pub move_stall_timeout: Duration,
    /// How many deleted tables may keep their streams.
    pub deleted_tables_max: u64,
    pub anti_entropy: AntiEntropySettings,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            look_every: Duration::from_millis(500),
            scaling_look_every: Duration::from_secs(60),
            moves_max: 8,
            move_stall_timeout: ClusterView::default().stall_timeout,
            deleted_tables_max: 1_000,
            anti_entropy: AntiEntropySettings::default(),
        }
    }
}
