//! EventBridge without I/O: its API, its catalog section, and schedule expressions.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod delivery;
pub mod schedule_expression;
pub mod state;
