//! The balancer's settings, and the thresholds that follow from them.

use std::time::Duration;

/// The number of measurements over which a partition's load is averaged.
pub(crate) const AVERAGED_MEASUREMENTS: u32 = 6;

/// Selects the rules that run besides repairing, draining, the zone rule, and placing leaders by their number and by
/// the origin of their requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mode {
    /// No further rules.
    Off,
    /// Replicas and leaders follow zones, disk space, load and size.
    Moves,
    /// As `Moves`, and partitions split and merge.
    All,
}

/// The balancer's settings. The default moves no replica unless an operator adds or removes a node, which suits tests.
/// A server starts from [`Settings::automatic`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The optional rules that run.
    pub mode: Mode,
    /// Time between two measurements of the load. The balancer's other periods are multiples of it.
    pub interval: Duration,
    /// How long a node may be unresponsive before its replicas are replaced. `None` waits for an operator.
    pub replace_after: Option<Duration>,
    /// How long a membership change may go without progress while its nodes are responsive. A change that makes
    /// progress has no time limit, because sending the snapshot of a large partition can take many hours.
    pub stall_timeout: Duration,
    /// Load counts only while some node uses at least this percentage of its CPU.
    pub busy_cpu_percent: u8,
    /// The size of a partition's items above which it splits.
    pub split_bytes: u64,
    /// The load of a partition's leader above which the partition splits. See [`Rates`](crate::report::Rates).
    pub split_load: u64,
    /// How long two partitions must stay small and cold before they merge.
    pub merge_after: Duration,
    /// The configured number of partitions of a new table, below which no table is merged.
    pub partitions_min: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { mode: Mode::Off, replace_after: None, ..Settings::automatic() }
    }
}

impl Settings {
    /// Returns the settings with all rules enabled.
    pub fn automatic() -> Settings {
        Settings {
            mode: Mode::All,
            interval: Duration::from_secs(10),
            replace_after: Some(Duration::from_secs(10 * 60)),
            stall_timeout: Duration::from_secs(5 * 60),
            busy_cpu_percent: 30,
            split_bytes: 1 << 30,
            split_load: 50_000,
            merge_after: Duration::from_secs(24 * 60 * 60),
            partitions_min: 1,
        }
    }

    /// Returns how long a moved replica or leader stays on its new node.
    pub(crate) fn cooldown(&self) -> Duration {
        self.interval.saturating_mul(60)
    }

    /// Returns how long a partition must be hot before it splits.
    pub(crate) fn split_after(&self) -> Duration {
        self.interval.saturating_mul(12)
    }

    /// Returns the size of a partition's stream records above which it splits. It is higher than the limit for items,
    /// because the records expire, and each split leaves a retired partition behind for a day.
    pub(crate) fn split_stream_bytes(&self) -> u64 {
        self.split_bytes.max(1 << 20).saturating_mul(4)
    }

    /// Returns the size of items above which a partition that no cut divides is reported.
    pub(crate) fn oversized_bytes(&self) -> u64 {
        self.split_bytes.max(1 << 20).saturating_mul(4)
    }

    /// Returns the size below which two partitions together may merge.
    pub(crate) fn merge_bytes(&self) -> u64 {
        self.split_bytes / 4
    }

    /// Returns the size below which data is too cheap to store or copy to affect a decision.
    pub(crate) fn small_bytes(&self) -> u64 {
        self.split_bytes / 64
    }
}
