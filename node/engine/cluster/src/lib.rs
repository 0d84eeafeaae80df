//! One node's view of the cluster: its copy of the catalog, command routing, membership, and the local replicas.
//!
//! This crate does not handle HTTP, DynamoDB JSON, expressions or sockets. Background work on table contents is in
//! `stator_jobs` and the services.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod accelerators;
mod access;
pub mod admin;
pub mod balance;
mod capacity_grants;
mod catalog;
mod clock;
pub mod clone;
mod contributors;
mod decommission;
pub mod disk;
mod distance;
mod error;
mod forward;
pub mod health;
mod heartbeat;
pub mod history;
mod host;
mod impairments;
mod intents;
mod leader_probes;
mod lease;
mod leftovers;
mod majority;
mod members;
mod metrics;
mod node;
mod partition_client;
mod peer_requests;
pub mod progress;
pub mod recovery;
mod removed;
mod reporting;
mod requests;
pub mod resize;
mod retired;
mod router;
mod settings;
mod snapshot_progress;
mod start_ts_clock;
pub mod stream_quota;
pub mod system_tables;
mod tables;
#[cfg(test)]
mod testing;
mod watchdog;

pub use accelerators::Accelerators;
pub use access::PartitionLocator;
pub use catalog::{ReplicaReport, Report, erasure, stored_catalog};
pub use decommission::decommission;
pub use error::{ChangeError, ClusterError};
pub use impairments::{Impairment, Impairments};
pub use lease::CatalogLease;
pub use majority::NoMajority;
pub use node::{Node, NodeDeps, newest_reported_revision, peer_silence};
pub use partition_client::{
    Consistency, Deadline, PartitionClient, RECORD_WAIT_MAX, ReplyFormat, ReplyKey, SubmitOptions,
};
pub use reporting::ReplicaDigest;
pub use requests::InFlightRequests;
pub use retired::PartitionOutcome;
pub use router::DirectRoute;
pub use settings::Settings;
pub use snapshot_progress::snapshot_progress;
pub use tables::{CatalogPredicate, Tables, known_system_table, system_table};

use std::time::Duration;

/// Timeout of a request that the receiver can answer from memory.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
