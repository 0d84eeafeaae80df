//! Converts between APIs and Swagger 2.0 or OpenAPI 3.0 documents, in JSON or YAML. The crate is pure.
//!
//! Source: the two specifications, and "OpenAPI extensions for API Gateway" in AWS's developer guide.

/// Expands to the full name of one of API Gateway's OpenAPI extensions.
macro_rules! extension {
    ($name:literal) => {
        concat!("x-amazon-apigateway-", $name)
    };
}

mod document;
mod export;
mod import;
mod names;
mod policy;
#[cfg(test)]
mod tests;
mod yaml;

use crate::state::ControlError;
pub use export::{ExportOptions, export};
pub use import::{ImportOptions, import};
pub use policy::expand_policy;

type Result<T> = std::result::Result<T, ControlError>;

fn invalid(reason: impl std::fmt::Display) -> ControlError {
    ControlError::BadRequest(format!("Invalid OpenAPI input: {reason}."))
}
