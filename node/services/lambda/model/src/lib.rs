//! Lambda without I/O: its API, its catalog section, and the batching of triggers.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod state;
pub mod trigger;
