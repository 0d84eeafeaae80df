//! The API of Kinesis Data Streams. `docs/services/kinesis.md` is its guide.
//!
//! This crate authorizes and answers requests. `stator-kinesis-state` has the definitions of streams, and
//! `stator-kinesis-shards` stores their records and runs the background jobs.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod handler;
mod metrics;
mod takeover;
#[cfg(test)]
mod tests;
