//! API Gateway without I/O: the definitions of APIs, both control APIs, OpenAPI, and what happens to a request.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod openapi;
pub mod protocol;
pub mod state;
pub mod templates;
pub mod v1;
pub mod v2;
