//! Decides which replicas and leaders to move, and which partitions to split or merge. `docs/design/balancer.md`
//! explains the rules.
//!
//! [`Balancer`] runs on the catalog's leader. It turns the nodes' [load reports](report) into a view of the cluster,
//! and proposes [`Move`]s. It does no I/O and reads no clock. Its state is only in memory, and the catalog may refuse
//! any proposal, so a wrong decision costs performance but never data.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod balancer;
pub mod cut;
mod leaders;
mod lost_nodes;
mod moves;
mod origins;
mod repair;
mod replicas;
pub mod report;
mod resize;
mod round;
mod settings;
mod space;
pub mod status;
mod streams;
#[cfg(test)]
mod tests;
mod view;

pub use balancer::{Balancer, Observation};
pub use moves::{Exchange, Move, Reason};
pub use settings::{Mode, Settings};
