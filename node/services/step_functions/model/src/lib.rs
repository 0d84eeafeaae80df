//! Step Functions without I/O: its API, its catalog section and the Amazon States Language.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod expressions;
pub mod integrations;
pub mod language;
pub mod state;
