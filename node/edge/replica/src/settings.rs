//! The numbers of this crate, with their bounds.

use crate::metering::Throttling;
use std::time::Duration;

/// How replicas behave. A node may differ from another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Commands that wait in one partition's mailbox; the next one is refused as overload.
    pub mailbox_commands_max: usize,
    /// Entries of one partition that are proposed and not yet applied.
    pub entries_in_flight_max: usize,
    /// While entries are in flight, another one is proposed only when this many commands wait. Large entries make a busy node fast;
    /// several entries in flight hide a slow network.
    pub commands_ahead_min: usize,
    /// An entry is closed when its effects reach this size. The last effect may exceed it.
    pub entry_bytes_target: usize,
    /// When a batch has been evaluated for this long, its remaining writes to large items move to the next batch.
    pub batch_time_slice: Duration,
    /// How long a lost proposal's companions may stay unresolved before evaluation begins anew.
    pub settle_max: Duration,
    /// How often a leader looks whether remembered ids can be forgotten.
    pub mark_every: Duration,
    /// Memory for the request tokens of all replicas of the node. Above it, leaders here throttle transactions that bring a new one.
    pub request_tokens_bytes_max: usize,
    /// Memory for the effects in flight of all leaders of the node. Above it, they refuse large writes as overload.
    pub effects_bytes_max: usize,
    /// Bytes of stream records that one partition may keep; above zero. At the quota, leaders here throttle its writes.
    pub stream_quota_bytes: u64,
    /// Whether strong reads may rely on the lease. `false`: they always ask a quorum.
    pub lease_reads: bool,
    /// What the node does about requests beyond a table's capacity. Should be the same on all nodes.
    pub throttling: Throttling,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            mailbox_commands_max: 4_096,
            entries_in_flight_max: 4,
            commands_ahead_min: 64,
            entry_bytes_target: 512 << 10,
            batch_time_slice: Duration::from_millis(50),
            settle_max: Duration::from_secs(2),
            mark_every: Duration::from_secs(5),
            request_tokens_bytes_max: 256 << 20,
            effects_bytes_max: 256 << 20,
            stream_quota_bytes: stator_partition::streams::STREAM_BYTES_MAX,
            lease_reads: true,
            throttling: Throttling::Count,
        }
    }
}
