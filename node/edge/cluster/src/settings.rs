//! The numbers of this crate, with their bounds.

use std::time::Duration;

/// How a node takes part in its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Partitions of a new table, whatever DynamoDB would give it; `None`: as DynamoDB.
    pub partitions_of_new_table: Option<u64>,
    /// Most tables of the cluster, as this node asks for new ones; `None`: as DynamoDB.
    pub tables_max: Option<u64>,
    /// Between two heartbeats from node to node.
    pub heartbeat_every: Duration,
    /// A node that has not answered for this long counts as dead, and its groups elect other leaders.
    pub dead_after: Duration,
    /// How long one attempt of a forwarded command may take. The next one may go to another replica.
    pub attempt_max: Duration,
    /// Between two attempts: at least, and at most after several.
    pub retry_least: Duration,
    pub retry_most: Duration,
    /// Whether time to live of a table may be changed again within an hour, as this node asks for it. AWS refuses that.
    pub time_to_live_at_any_time: bool,
    /// How long one change of members may take before it is given up.
    pub move_max: Duration,
    /// Memory for commands that other nodes forward to this one, and as much again for the replies to their reads.
    pub forwarded_bytes_max: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            partitions_of_new_table: None,
            tables_max: None,
            heartbeat_every: Duration::from_millis(250),
            dead_after: Duration::from_millis(1_000),
            attempt_max: Duration::from_secs(1),
            retry_least: Duration::from_millis(2),
            retry_most: Duration::from_millis(100),
            time_to_live_at_any_time: false,
            move_max: Duration::from_secs(60),
            forwarded_bytes_max: 128 << 20,
        }
    }
}
