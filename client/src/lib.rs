//! Stator's client library: node discovery, and the load generator behind `stator bench`. The crate in `aws-sdk/`
//! balances the requests of the AWS SDK for Rust across the discovered nodes. It is a separate crate because the server
//! does not need the SDK.

mod address;
pub mod bench;
mod discovery;
mod endpoints;
mod error;
#[cfg(test)]
mod test_server;

pub use address::Address;
pub use endpoints::{Endpoints, REFRESH_INTERVAL};
pub use error::Error;
