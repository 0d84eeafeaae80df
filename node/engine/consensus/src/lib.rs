//! Runs many Raft groups on one node (multi-Raft), each on openraft. Start with `adapter.rs` for one replica, and with
//! `driver.rs` for the way in which the groups of a node share messages and syncs.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// Lets the helper files in `tests/groups` refer to this crate by name when the unit tests include them.
#[cfg(test)]
extern crate self as stator_consensus;

mod adapter;
mod backpressure;
mod batch;
mod bootstrap;
mod catch_up;
mod check;
mod check_quorum;
mod commit_notices;
mod confirmation;
mod digest;
mod driver;
mod encoding;
mod error;
mod failover;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod group;
mod groups;
mod inherited;
mod leader_search;
mod leases;
mod log_repair;
mod log_store;
mod maintenance;
mod members;
mod metrics;
mod node;
mod quiescence;
mod receive;
mod recovery;
mod replica;
mod send;
mod settings;
mod snapshot;
pub mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod timing;
mod unsynced;
mod wire;

pub use check::{CheckedLog, check_log};
pub use digest::Digest;
pub use error::{ConsensusError, Member, ProposeError};
pub use group::Group;
pub use groups::Groups;
pub use inherited::first_applied;
pub use settings::Settings;
pub use snapshot::DiscardedState;
pub use state_machine::{Applied, Committed, LogPosition, SnapshotSink, SnapshotSource, StateMachine};
pub use status::{Activity, CACHE_LEASE_DURATION, CLOCK_RATIO, Failure, Leadership, Lease, Members, Status};
pub use wire::append_receivers;
