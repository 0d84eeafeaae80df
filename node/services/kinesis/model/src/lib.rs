//! Kinesis Data Streams without I/O: its API and its catalog section.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod state;
