//! Serves the AWS Security Token Service (STS): temporary credentials for roles, users and web identities, and the
//! caller's identity. `stator_iam::session` defines the credentials.
//!
//! Source: AWS Security Token Service API Reference.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod access_keys;
pub mod api;
mod assume_role;
mod credentials;
pub mod handler;
mod role_request;
mod web_identity;
