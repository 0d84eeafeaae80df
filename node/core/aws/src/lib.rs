//! The parts of AWS's APIs that all services share: request signatures, validation against an API model, the wire
//! protocols, errors, ARNs, pagination, tags and JSON paths.
//!
//! The crate is pure and depends on no service. For any input, parsing terminates and does not panic.
//! `docs/design/aws-apis.md` describes how a service uses it with the code that `generator/` writes.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod arn;
pub mod cbor;
pub mod cursor;
pub mod date_time;
mod error;
pub mod json_path;
pub mod memory;
pub mod model;
pub mod pagination;
pub mod query;
pub mod raw_json;
pub mod reader;
pub mod render;
pub mod rest;
pub mod route_hint;
pub mod sigv4;
pub mod tags;
#[cfg(test)]
mod tests;
pub mod wildcard;
pub mod xml;

pub use error::{Error, ErrorResponse, Spelling};
