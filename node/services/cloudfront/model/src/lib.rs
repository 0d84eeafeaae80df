//! CloudFront without I/O: its catalog section, and the events of edge functions.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod events;
pub mod state;
