//! Runs one replica of a partition. It queues and evaluates commands, proposes the resulting writes (effects) to Raft,
//! applies committed entries and sends replies. It also handles snapshots and leases.
//!
//! This crate knows nothing about DynamoDB JSON, other partitions or routing.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod backlogs;
mod bulk_load;
mod check;
mod claims;
mod damage;
mod disk_reads;
mod effects_memory;
mod expiry_pass;
mod ingestion;
mod leader;
mod load;
mod mailbox;
mod messages;
mod metering;
mod metrics;
mod read;
mod region_clocks;
mod replica;
mod request;
mod request_tokens;
mod resize;
mod rounds;
mod rows;
mod settings;
mod shared;
mod snapshot;
mod state_machine;
mod stream_archive;
#[cfg(test)]
mod testing;
mod transfer_gate;
mod vector_codes;
mod waiting_read;
mod watchers;

pub use backlogs::{Backlog, Backlogs};
pub use bulk_load::{BulkLoad, Merge, SortedRuns};
pub use check::{PartitionCheck, StoredIndex, check_stored, check_stored_indexes, stored_partitions};
pub use claims::{Claim, Claims, ItemRange, StoredReplica};
pub use damage::DiscardedReplica;
pub use disk_reads::DiskReads;
pub use effects_memory::EffectsMemory;
pub use expiry_pass::ExpiryPass;
pub use ingestion::compact_removed;
pub use load::{CountedLoad, HEAT_MAP_RANGES, LoadByToken};
pub use messages::{DueIndexes, ReplicaMessages, ResourceSizes, require_synchronized};
pub use metering::{CapacityRequest, ConsumedHalfUnits, Meters, TableUsage, Throttling};
pub use metrics::Metrics;
pub use region_clocks::RegionClocks;
pub use replica::{CacheLease, Replica, ReplicaDeps};
pub use request::{Consistency, Request};
pub use resize::{build_successors, is_stored_as_retired};
pub use rounds::Rounds;
pub use settings::Settings;
pub use shared::ChangeFeedStatus;
pub use stator_consensus::CACHE_LEASE_DURATION;
pub use stream_archive::StreamArchive;
pub use transfer_gate::{LeadershipTransferGate, LeadershipTransferGuard};
pub use vector_codes::{SearchMode, VectorPools};
pub use watchers::{Invalidation, WaitPolicy, Watcher};

use stator_environment::DiskError;
use stator_rows::ReadError;

/// Converts a row read error into a `DiskError`, so that the node stops instead of continuing without the rows.
pub(crate) fn damaged(error: ReadError) -> DiskError {
    match error {
        ReadError::Rows(source) => match source.downcast::<DiskError>() {
            Ok(disk) => *disk,
            Err(other) => DiskError::Damaged(other.to_string()),
        },
        other => DiskError::Damaged(other.to_string()),
    }
}
