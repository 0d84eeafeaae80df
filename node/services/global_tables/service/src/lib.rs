//! Global tables across clusters: replication, the messages between linked regions, and their handlers.
//!
//! A linked region may use only this service. Any message may be duplicated, delayed or reordered. This is safe because
//! items and a table's replica metadata are both merged by version.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admin;
pub mod anti_entropy;
mod archives;
mod backlog;
mod conflicts;
mod consumer;
mod controllers;
mod handshake;
mod iam;
mod jobs;
mod links;
mod merge;
mod messages;
mod metrics;
mod policies;
mod replica_health;
mod requests;
mod service;
mod sharing;
mod split_tables;
pub mod strong;

pub use archives::call_archive;
pub use backlog::{Backlog, backlogs};
pub use conflicts::{ClusterConflicts, Conflict, ConflictQuery};
pub use controllers::anti_entropy::AntiEntropySettings;
pub use jobs::{JobSettings, are_replicas_changing, start_jobs};
pub use links::{Links, start_strong_tables, with_strong_tables};
pub use messages::{
    Answer, ClientReply, ClientRequest, HandshakeResult, Message, Principal, PrincipalAttributes, ReplicaAccess,
    SharedTable,
};
pub use policies::{Access, copy_policy};
pub use replica_health::REPLICATION_CONSUMER;
pub use requests::ForwardedRequestHandler;
pub use service::RegionService;
pub use sharing::{ShareError, share, share_with_all};
