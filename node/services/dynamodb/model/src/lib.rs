//! DynamoDB's API without I/O: operations on items and on tables, and PartiQL.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod control;
pub mod partiql;
