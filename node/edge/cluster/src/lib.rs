//! The cluster as one node sees it: the catalog's copy, routing, the Door, members, and the replicas that run here.
//!
//! Not here: HTTP, DynamoDB JSON, expressions, sockets, nor background work on the contents of tables
//! (`node/consumers`, `node/controllers`).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod accelerators;
mod access;
mod catalog;
mod contributors;
mod door;
mod error;
mod forward;
mod heartbeat;
mod host;
mod intents;
mod leftovers;
mod lending;
mod majority;
mod members;
mod metrics;
mod node;
mod questions;
mod reporting;
mod requests;
mod router;
mod settings;
mod tables;

pub use accelerators::Accelerators;
pub use access::Places;
pub use catalog::{ReplicaReport, Report, stored_catalog};
pub use door::{Consistency, Deadline, Door, RECORD_WAIT_MAX};
pub use error::{ChangeError, ClusterError};
pub use majority::NoMajority;
pub use node::{Node, NodeParts};
pub use reporting::ReplicaDigest;
pub use requests::Requests;
pub use settings::Settings;
pub use tables::{CatalogTest, Tables, known_system_table, system_table};
