//! The state of Cognito user pools that other services read. This crate is pure and deterministic.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[cfg(test)]
mod encodings;
pub mod state;
pub mod users;
