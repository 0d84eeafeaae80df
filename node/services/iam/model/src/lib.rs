//! The IAM API, and the tools that explain and suggest policies. Neither does I/O.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod tools;
