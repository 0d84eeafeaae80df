//! The rows of a partition: interfaces to read and write them without a storage engine, and the layout of each kind of
//! row in the `Items` column family (items, index entries, the expiry index and tombstones), and the keys of change
//! records.
//!
//! This crate knows no commands and no partition state. Its encodings are persisted, so they must not change.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod access;
pub mod bulk;
pub mod changes;
pub mod expiry;
pub mod global_index;
pub mod items;
pub mod local_index;
pub mod tombstones;
pub mod vector;

pub use access::{
    Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrite, RowWrites, Visit, visit_all, visit_until,
};
