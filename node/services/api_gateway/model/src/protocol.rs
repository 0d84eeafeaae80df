//! The data plane of REST APIs, HTTP APIs and function URLs, without I/O: parses and routes a public request, decides
//! on access, and converts between HTTP and the formats of backends.
//!
//! Source: Amazon API Gateway Developer Guide, and AWS Lambda Developer Guide, "Invoking Lambda function URLs".

pub mod access_log;
pub mod authorizer;
pub mod context;
pub mod cors;
pub mod definition;
pub mod domain;
pub mod error;
pub mod event;
pub mod fuzz;
pub mod integration;
mod json;
pub mod mapping;
pub mod media;
pub mod path;
pub mod policy;
pub mod request;
pub mod response;
pub mod router;
pub mod size;
#[cfg(test)]
mod testing;
mod validate;
pub mod validation;
pub mod websocket;

pub use context::{Context, EndpointKind, StageContext};
pub use definition::CompiledDefinition;
pub use error::GatewayError;
pub use request::{Request, RequestMetadata};
pub use validate::validate;
