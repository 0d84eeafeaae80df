//! Plans: the parsed and validated form of expressions. They are plain data and can also be built directly, which the
//! legacy parameters need.
//!
//! Plans are flat, with boolean and arithmetic operators in postfix order. Building, decoding, evaluating and dropping
//! a plan therefore needs no recursion, however deeply the expression was nested.

pub mod condition;
pub mod condition_builder;
pub mod key_condition;
mod memory;
pub mod path;
pub mod projection;
pub mod search_condition;
pub mod update;
