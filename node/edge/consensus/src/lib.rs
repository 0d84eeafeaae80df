//! Many Raft groups on one node, over openraft. The crate's public interface has no type of openraft.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// For the files of `tests/groups` that the crate's own tests share.
#[cfg(test)]
extern crate self as stator_consensus;

mod catch_up;
mod check;
mod check_quorum;
mod commit_notices;
mod confirmation;
mod digest;
mod encoding;
mod error;
mod founding;
pub mod fuzz;
mod group;
mod groups;
mod heartbeats;
mod leader_search;
mod link;
mod log_store;
mod members;
mod metrics;
mod node;
mod quiescence;
mod raft_types;
mod receive;
mod recovery;
mod replica;
mod runtime;
mod settings;
mod snapshot;
mod state;
pub mod state_machine;
mod status;
mod tend;
#[cfg(test)]
mod tests;
mod unsynced;
mod wire;

pub use check::{CheckedLog, check_log};
pub use digest::Digest;
pub use error::{ConsensusError, Member, ProposeError};
pub use group::Group;
pub use groups::Groups;
pub use settings::Settings;
pub use state_machine::{Applied, Committed, LogPosition, SnapshotSink, SnapshotSource, StateMachine};
pub use status::{Activity, CLOCK_RATIO, Failure, LENT_FOR, Leadership, Lease, Members, Status};
pub use wire::append_receiver;
