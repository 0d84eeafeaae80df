//! Drives one replica of a partition: mailbox, evaluate, pack, propose, apply, answer; snapshots and leases.
//!
//! Not here: DynamoDB JSON, other partitions, routing.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod backlogs;
mod check;
mod effects_memory;
mod handover;
mod leader;
mod machine;
mod mailbox;
mod metering;
mod metrics;
mod pass;
mod read;
mod region_clocks;
mod replica;
mod request;
mod request_tokens;
mod rows;
mod settings;
mod shared;
mod snapshot;
#[cfg(test)]
mod testing;
mod waiting_read;
mod watchers;

pub use backlogs::{Backlog, Backlogs};
pub use check::{Stored, StoredIndex, check_stored, check_stored_indexes, stored_partitions};
pub use effects_memory::EffectsMemory;
pub use handover::{HandoverGate, HandoverGuard};
pub use metering::{CapacityRequest, ConsumedHalves, Meters, Throttling};
pub use metrics::Metrics;
pub use pass::Pass;
pub use region_clocks::RegionClocks;
pub use replica::{Lent, Parts, Replica, remove, stored_description};
pub use request::{Consistency, Request};
pub use rows::{StoredState, stored_state};
pub use settings::Settings;
pub use shared::Feeding;
pub use stator_consensus::LENT_FOR;
pub use watchers::{Holds, News, Watcher};
