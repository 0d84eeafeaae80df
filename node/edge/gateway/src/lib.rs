//! The edge, HTTP and the accelerator's protocol (DAX): bytes -> request -> authenticate -> parse -> Door -> render -> bytes.
//!
//! Guarantees: every request that arrives whole is answered, with 500 after a panic. Requests are limited in number, memory and time, and
//! those beyond a limit are throttled before they cost anything. No secret and no part of an item reaches the log. Knows no replicas and
//! no storage.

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
mod strangers;
mod streams;
#[cfg(test)]
mod tests;
mod tls;
mod transaction_retries;
mod transactions;

pub use admin::{ADMIN_REQUEST_BYTES_MAX, ADMIN_TARGET_PREFIX, AdminOperation, Administrator};
pub use authorization::Rights;
pub use error::GatewayError;
pub use gateway::{Alive, Gateway, GatewayParts, Ready};
pub use serve::Port;
pub use settings::{Authentication, Settings};
pub use stator_lambda::CODE_BODY_BYTES_MAX;
pub use tls::{Tls, TlsSettings, provider};
