//! Capacity accounting: the [`Cost`] of a command in capacity units, [throttling](throttle) by provisioned and
//! on-demand limits, and the most accessed keys ([`insights`]).
//!
//! This crate sees only commands, their outcomes and the time. Its state is local to a node and is not replicated.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod cost;
pub mod insights;
pub mod throttle;

pub use cost::{Cost, EntryCost};
