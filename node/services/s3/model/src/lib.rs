//! The buckets of S3, without I/O. See `docs/services/buckets.md`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod cors;
pub mod documents;
pub mod error;
pub mod form_policy;
pub mod request;
pub mod state;
pub mod xml;
