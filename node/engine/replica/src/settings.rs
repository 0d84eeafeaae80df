//! Limits and tuning parameters of replicas.

use crate::metering::Throttling;
use std::time::Duration;

/// The settings of a node's replicas. They may differ between nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Maximum number of commands queued for one partition's leader. Further commands are refused as `Overloaded`.
    pub mailbox_commands_max: usize,
    /// Maximum number of entries per partition that are proposed but not yet applied.
    pub entries_in_flight_max: usize,
    /// Replaces `entries_in_flight_max` between distant zones.
    pub distant_entries_max: usize,
    /// While earlier entries are in flight, the leader proposes another entry only if at least this many commands are
    /// queued, or if the zones are distant. Larger entries improve throughput on a busy node.
    pub commands_ahead_min: usize,
    /// Time budget for evaluating one batch of commands. Once it is used up, the remaining writes to large items move
    /// to the next batch.
    pub batch_time_slice: Duration,
    /// Maximum number of threads that read single items from disk, and also of those that read ranges. At least 1.
    pub read_threads_max: usize,
    /// How often a leader checks for expired command ids and request tokens.
    pub cleanup_interval: Duration,
    /// Memory limit in bytes for the evaluated but not yet applied writes (effects) of all leaders on the node. Above
    /// the limit, large writes are refused as `Overloaded`.
    pub effects_bytes_max: usize,
    /// Memory limit in bytes for the codes of all vector indexes on the node. They take it from the block cache.
    pub vector_codes_bytes_max: usize,
    /// A key range of a snapshot with at least this many bytes is ingested as files. Smaller ones are written as rows.
    pub ingest_bytes_min: usize,
    /// Whether strong reads may rely on the leader's lease. If `false`, they always confirm leadership with a quorum.
    pub lease_reads: bool,
    /// How the node handles requests that exceed a table's capacity. This should be the same on all nodes.
    pub throttling: Throttling,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            mailbox_commands_max: 4_096,
            entries_in_flight_max: 4,
            distant_entries_max: 32,
            commands_ahead_min: 64,
            batch_time_slice: Duration::from_millis(50),
            read_threads_max: 8,
            cleanup_interval: Duration::from_secs(5),
            effects_bytes_max: 256 << 20,
            vector_codes_bytes_max: 256 << 20,
            ingest_bytes_min: 4 << 20,
            lease_reads: true,
            throttling: Throttling::Count,
        }
    }
}
