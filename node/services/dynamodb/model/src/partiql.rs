//! DynamoDB's PartiQL dialect. Parses a statement into a validated syntax tree and lowers it to the same internal
//! representation that DynamoDB's condition and update expressions use.
//!
//! Guarantees: parsing rejects anything outside DynamoDB's subset, with DynamoDB's error messages where they are known
//! ([`PartiqlError`]). For any text it terminates, does not panic, and recurses no deeper than the nesting limit of
//! values. Parameters are substituted during parsing, each exactly once. Planning ([`Select::plan`], [`extract_key`])
//! needs only the key attributes ([`KeySchema`], [`KeyNames`]), and a plan has at most [`BRANCHES_MAX`] key ranges.
//!
//! This crate does not depend on tables, partitions or JSON.

mod error;
pub mod fuzz;
mod lexer;
mod lower;
mod parser;
mod statement;
#[cfg(test)]
mod tests;

pub use error::{PartiqlError, Problem};
pub use lower::{
    Access, BRANCHES_MAX, Columns, Interval, KeyNames, KeyRange, KeySchema, KeyedCondition, SelectPlan, extract_key,
};
pub use parser::STATEMENT_BYTES_MAX;
pub use statement::{Delete, Direction, Insert, OrderKey, Returning, Select, Source, Statement, Update};
