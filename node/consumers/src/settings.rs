//! The numbers of this crate that tests and operators change.

use stator_catalog::STREAM_RETENTION_MS;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// How often a node looks for shards to close or drop, in the partitions that it leads.
    pub streams_look_every: Duration,
    /// After this time a shard with records is closed, and its child is opened (AWS: about four hours).
    pub shard_open_for: Duration,
    /// For how long a closed shard and its records are kept. At least AWS's 24 hours.
    pub shard_listed_for: Duration,
    /// How often a node looks for expired items, in the partitions that it leads.
    pub expiries_look_every: Duration,
    /// How often a node looks for tombstones of global tables that are needed no more.
    pub tombstones_look_every: Duration,
    /// Bytes of change records, and of copied items, that are read at once for another region.
    pub region_batch_bytes: u64,
    /// Whether a trigger may read a stream only if the stream's policy allows it for the function. `false` on nodes without authentication.
    pub policies_are_enforced: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            streams_look_every: Duration::from_secs(30),
            shard_open_for: Duration::from_secs(4 * 60 * 60),
            shard_listed_for: Duration::from_millis(STREAM_RETENTION_MS),
            expiries_look_every: Duration::from_millis(500),
            tombstones_look_every: Duration::from_secs(60),
            region_batch_bytes: 1 << 20,
            policies_are_enforced: true,
        }
    }
}
