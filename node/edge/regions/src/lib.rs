//! Global tables between clusters: what linked regions tell each other, and how this one answers.
//!
//! A linked region may use this service and nothing else. Every message may come again, late, or in another order: items are merged by
//! their versions, and what is known of a table's replicas by theirs.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod anti_entropy;
mod backlog;
mod conflicts;
mod keys;
mod links;
mod meeting;
mod merge;
mod messages;
mod metrics;
mod policies;
mod replica_health;
mod requests;
mod service;
mod sharing;
mod split_tables;

pub use backlog::{Backlog, backlogs};
pub use conflicts::{Conflict, ConflictQuery, SeenConflicts};
pub use links::{Links, Met};
pub use messages::{Answer, Message, SharedTable};
pub use policies::{Access, Principal, ReplicaAccess, copy_policy};
pub use replica_health::REPLICATION_CONSUMER;
pub use requests::{ClientEdge, ClientReply, ClientRequest};
pub use service::RegionService;
pub use sharing::{ShareError, learn, share, share_with_all};
