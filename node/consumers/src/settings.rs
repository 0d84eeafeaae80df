//! Tunable settings of the change log consumers.

use stator_catalog::STREAM_RETENTION_MS;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often a node checks the partitions that it leads for stream shards to close or drop.
    pub streams_poll_interval: Duration,
    /// Age at which a non-empty shard is closed and its child shard is opened. AWS uses about four hours.
    pub shard_rollover_age: Duration,
    /// How long a closed shard and its records are retained. At least 24 hours, as in AWS.
    pub shard_retention: Duration,
    /// How often a node looks for expired items, in the partitions that it leads.
    pub expiry_poll_interval: Duration,
    /// How often a node checks for obsolete tombstones of global tables.
    pub tombstones_poll_interval: Duration,
    /// Maximum bytes of change records, and of items in a full copy, read per batch for another region.
    pub region_batch_bytes: u64,
    /// Whether triggers obey the resource policy of the stream that they read. `false` on nodes without authentication.
    pub policies_are_enforced: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            streams_poll_interval: Duration::from_secs(30),
            shard_rollover_age: Duration::from_secs(4 * 60 * 60),
            shard_retention: Duration::from_millis(STREAM_RETENTION_MS),
            expiry_poll_interval: Duration::from_millis(500),
            tombstones_poll_interval: Duration::from_secs(60),
            region_batch_bytes: 1 << 20,
            policies_are_enforced: true,
        }
    }
}
