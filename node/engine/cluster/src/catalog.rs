//! This node's part of the catalog: the Raft state machine, the local copy that all readers use, and the client that
//! makes changes.

mod client;
mod copy;
pub mod erasure;
mod messages;
mod poller;
mod state_machine;
pub(crate) mod updates;
mod watcher;

pub(crate) use client::{CatalogClient, wake};
pub(crate) use messages::{Answer, Message, decode, encode};
pub use messages::{ReplicaReport, Report};
pub use state_machine::stored_catalog;
pub(crate) use state_machine::{CatalogStateMachine, key_range, removed_key, scrub_key};
pub(crate) use watcher::CatalogWatcher;
