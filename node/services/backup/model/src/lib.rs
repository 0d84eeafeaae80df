//! Backups, exports and imports without I/O: their API, their catalog section and their file formats.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
pub mod archive;
pub mod export;
pub mod import;
pub mod state;
