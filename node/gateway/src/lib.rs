//! The client-facing server for HTTP and DAX. It authenticates and parses each request, sends commands through the
//! partition client, and encodes the reply.
//!
//! Guarantees: every complete request is answered, with status 500 after a panic. Requests are limited in number,
//! memory and time, and those over a limit are throttled before any work is done. Secrets and item data never reach the
//! log. This crate does not depend on replicas or storage.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod accelerator;
mod admin;
mod admission;
mod archive;
mod audit;
mod authentication;
mod authorization;
mod body;
mod browsers;
mod control;
mod dax;
mod dynamodb;
mod error;
mod fan_out;
mod forwarding;
mod gateway;
mod items;
mod json;
mod lambda;
mod logs;
mod metrics;
mod other_services;
mod probes;
mod receive;
mod replica_policies;
mod reply;
mod reply_body;
mod reply_memory;
mod request_id;
mod request_memory;
mod resource_policies;
mod scaling;
mod serve;
mod service;
mod settings;
mod statements;
mod streams;
#[cfg(test)]
mod tests;
mod tls;
mod transaction_retries;
mod transactions;
mod unauthenticated;

pub use admin::{ADMIN_REQUEST_BYTES_MAX, ADMIN_TARGET_PREFIX, AdminOperation, Administrator};
pub use authorization::Rights;
pub use error::GatewayError;
pub use gateway::{Gateway, GatewayDeps, LiveNodes, ReadinessCheck};
pub use serve::Port;
pub use settings::{Authentication, Settings};
pub use stator_lambda_api::CODE_BODY_BYTES_MAX;
pub use tls::{Tls, TlsSettings, provider};
