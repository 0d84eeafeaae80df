//! Parses and validates DynamoDB expressions, and evaluates their parsed form (a *plan*) against items.
//!
//! The parser rejects the same expressions as DynamoDB, with the same messages ([`ExpressionError`]). A plan can be
//! evaluated against any stored item without panicking and without unbounded recursion. [`UpdateError`] is a normal
//! result for the client, not an internal failure. Plans are flat, so decoding one from another node needs no unbounded
//! recursion either.
//!
//! This crate does not depend on tables, partitions or JSON. It learns about key attributes only from the names passed
//! to [`KeyCondition::resolve`] and [`SearchCondition::resolve`].

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod check;
mod error;
mod evaluate;
pub mod legacy;
mod lexer;
mod parser;
mod placeholders;
mod plan;
mod reserved;
#[cfg(test)]
mod tests;

pub use error::{ExpressionError, Kind, Problem, UpdateError};
pub use evaluate::Updated;
pub use placeholders::{Expressions, Placeholders, REPEATED_BYTES_MAX, check_names, check_values};
pub use plan::{
    condition::{Comparator, Condition, ConditionStep, Operand, Test, ValueType},
    condition_builder::ConditionBuilder,
    key_condition::{KeyCondition, KeyTest, RangeCondition, ResolvedCompound, ResolvedKeyCondition},
    path::{PATH_DEPTH_MAX, Path, PathTooDeep, Step},
    projection::Projection,
    search_condition::{ResolvedSearch, SearchCondition, SearchFilter, SearchSchema},
    update::{Assignment, Update, ValueStep},
};
pub use reserved::is_reserved;
