//! The Lambda API as pure functions. Turns an HTTP request (method, path, query, headers and body) into validated input
//! and catalog changes, and turns catalog state into response bytes.
//!
//! Guarantees: for any input, parsing terminates, does not panic, and fails with Lambda's error messages. JSON syntax
//! and types are checked first, then the constraints of the API model, then the rules of the operation. This crate runs
//! no functions and does not use the network, the clock or other nodes.

pub mod error_table;
pub mod event_stream;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod generated;
mod layer_names;
mod names;
pub mod operation;
pub mod package;
mod request;
mod session;

pub use error_table::{LambdaError, ThrottleReason};
pub use generated::Operation;
pub use layer_names::{LayerReference, layer_arn};
pub use names::{FunctionReference, function_arn, mapping_arn};
pub use request::{CODE_BODY_BYTES_MAX, is_lambda_path, route};
pub use session::{Session, SessionKey};
