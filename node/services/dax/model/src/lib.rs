//! The accelerator without I/O: the DAX control API, its catalog section and the DAX protocol.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod protocol;
pub mod state;
