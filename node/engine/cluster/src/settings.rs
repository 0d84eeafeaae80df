//! The settings of this crate and their defaults.

use std::time::Duration;

/// The settings that control how a node participates in its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Number of partitions of a new table. `None` uses the number that DynamoDB would choose.
    pub partitions_of_new_table: Option<u64>,
    /// Maximum number of tables in the cluster, checked for tables created through this node. `None` uses DynamoDB's
    /// limit.
    pub tables_max: Option<u64>,
    /// Interval between heartbeats to each other node.
    pub heartbeat_interval: Duration,
    /// A node that has not responded for this long is considered dead, and the Raft groups that it leads elect new
    /// leaders. The round trip to the farthest zone is added.
    pub dead_after: Duration,
    /// Timeout of one attempt of a command. The next attempt may go to another replica. Three round trips to the
    /// farthest zone are added.
    pub attempt_timeout: Duration,
    /// Initial backoff delay between attempts of a command. It doubles with each retry.
    pub retry_delay_min: Duration,
    /// Maximum backoff delay between attempts of a command.
    pub retry_delay_max: Duration,
    /// Whether requests through this node may change a table's time to live setting again within an hour. AWS rejects
    /// that.
    pub time_to_live_at_any_time: bool,
    /// Timeout of one Raft membership change.
    pub membership_change_timeout: Duration,
    /// Memory budget in bytes for commands forwarded to this node. Replies to forwarded reads have a second budget of
    /// the same size.
    pub forwarded_bytes_max: usize,
    /// Whether restores and imports write through the Raft log, as they do when too few nodes respond. The simulation
    /// sets this to test that path while all nodes are up.
    pub loads_through_log: bool,
    /// The disk space in bytes that the stream records of all this node's replicas may take.
    pub stream_quota_bytes: u64,
    /// How often the node measures its replicas' change logs, and checks the stream quota.
    pub measure_interval: Duration,
    /// Time between the starts of two passes in which the scrubber verifies all files.
    pub scrub_interval: Duration,
    /// The period whose growth is extrapolated to predict when the disk will be full.
    pub forecast_window: Duration,
    /// How long a damaged replica is kept while its partition needs it for a majority. Writes then wait for its
    /// snapshot.
    pub rebuild_wait: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            partitions_of_new_table: None,
            tables_max: None,
            heartbeat_interval: Duration::from_millis(250),
            dead_after: Duration::from_millis(1_000),
            attempt_timeout: Duration::from_secs(1),
            retry_delay_min: Duration::from_millis(2),
            retry_delay_max: Duration::from_millis(100),
            time_to_live_at_any_time: false,
            membership_change_timeout: Duration::from_secs(60),
            forwarded_bytes_max: 128 << 20,
            loads_through_log: false,
            stream_quota_bytes: 16 << 30,
            measure_interval: Duration::from_secs(1),
            scrub_interval: Duration::from_secs(7 * 24 * 3_600),
            forecast_window: Duration::from_secs(6 * 3_600),
            rebuild_wait: Duration::from_secs(10 * 60),
        }
    }
}
