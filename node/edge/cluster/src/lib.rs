//! The cluster as one node sees it: the catalog's copy, routing, the Door, members, and the replicas that run here.
//!
//! Not here: HTTP, DynamoDB JSON, expressions, sockets, nor background work on the contents of tables
//! (`node/consumers`, `node/controllers`).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod accelerators;
mod access;
mod births;
mod catalog;
mod clock;
pub mod clone;
mod contributors;
mod decommission;
mod door;
mod error;
mod forward;
pub mod health;
mod heartbeat;
mod host;
mod impairments;
mod intents;
mod leftovers;
mod lending;
mod majority;
mod members;
mod metrics;
mod node;
pub mod progress;
mod questions;
pub mod recovery;
mod removed;
mod reporting;
mod requests;
mod router;
mod settings;
mod snapshot_progress;
mod tables;
#[cfg(test)]
mod testing;
mod watchdog;

pub use accelerators::Accelerators;
pub use access::Places;
pub use catalog::{ReplicaReport, Report, stored_catalog};
pub use decommission::decommission;
pub use door::{Consistency, Deadline, Door, RECORD_WAIT_MAX};
pub use error::{ChangeError, ClusterError};
pub use impairments::{Impairment, Impairments};
pub use majority::NoMajority;
pub use node::{Node, NodeParts};
pub use reporting::ReplicaDigest;
pub use requests::Requests;
pub use settings::Settings;
pub use snapshot_progress::snapshot_progress;
pub use tables::{CatalogTest, Tables, known_system_table, system_table};
