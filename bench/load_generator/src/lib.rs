//! `stator bench`: measures throughput, latency and CPU cost, optionally in comparison with other databases (peers).
//!
//! Requests are signed the way an SDK signs them. In an open loop, latency is measured from the time at which the
//! operation was due, not from the time at which it could be sent. An operation only counts if its reply has status 200
//! and a body of plausible length. Peers take turns within one run, so that a temporary slowdown of the machine affects
//! all of them.

mod args;
mod calibration;
mod connection;
mod error;
mod etcd;
mod load;
mod pace;
mod peer;
mod replica;
mod report;
mod request;
mod routed;
mod run;
mod signed;
mod streams;
mod tables;
mod tally;
#[cfg(test)]
#[path = "../../../client/src/test_server.rs"]
mod test_server;
#[cfg(test)]
mod tests;
mod worker;
mod workload;

pub use args::BenchArgs;
pub use error::Error;
pub use run::run;
pub use workload::Workload;

// The test server imports it from the root of the crate.
#[cfg(test)]
use stator_client::Address;
