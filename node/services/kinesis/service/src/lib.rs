//! The API of Kinesis Data Streams. `docs/services/kinesis.md` is its guide.
//!
//! [`handler`] authorizes and answers requests, [`shards`] stores the records and runs the background jobs, and
//! [`destination`] puts a table's changes into a stream.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod destination;
pub mod handler;
mod metrics;
pub mod shards;
mod takeover;
#[cfg(test)]
mod tests;
