//! AWS Certificate Manager (ACM): imports the TLS certificates of custom domains, or orders and renews them by ACME
//! (RFC 8555). See `docs/services/custom-domains.md`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
mod client;
mod controller;
pub mod handler;
mod metrics;
mod order;
pub mod state;
pub mod status;
mod x509;

pub use controller::{AcmeSettings, start_jobs};
pub use x509::certified_key;
