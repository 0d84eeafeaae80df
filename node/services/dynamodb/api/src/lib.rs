//! DynamoDB's API as pure functions: request bytes -> validated input -> commands, and replies -> response bytes.
//!
//! For any input, parsing terminates and does not panic. Errors have DynamoDB's wording and precedence: JSON syntax and
//! types first, then the model's constraints, then the operation's semantics. The crate has no access to the network,
//! the clock or other nodes. It sees a table only through the [`TableDescription`](stator_catalog::TableDescription)
//! passed in.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod accelerator;
pub mod arn;
pub mod capacity;
mod collection_metrics;
pub mod date_time;
pub mod error_table;
pub mod fuzz;
pub mod memory;
pub mod operation;
pub mod reader;
mod render;
pub mod scaling;
pub mod sigv4;

pub use error_table::{ApiError, ErrorResponse};
pub use operation::Operation;
