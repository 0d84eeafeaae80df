//! Stator's client library: node discovery and routing by partition. The crate in `aws-sdk/` sends the requests of the
//! AWS SDK for Rust to the discovered nodes. It is a separate crate because the server does not need the SDK.

#![warn(missing_docs)]

mod address;
mod discovery;
mod endpoints;
mod error;
mod routing;
#[cfg(test)]
mod test_server;

pub use address::Address;
pub use endpoints::{Endpoints, REFRESH_INTERVAL};
pub use error::Error;
pub use routing::{Attempt, Router};
pub use stator_aws::route_hint::ROUTE_HEADER;
