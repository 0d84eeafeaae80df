//! DynamoDB items and their building blocks: values, numbers, keys, rows, sizes, partition key hashes and timestamps.
//!
//! This crate uses no I/O, clock or async code, and does not depend on tables or expressions.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[cfg(test)]
mod arbitrary;
pub mod id;
pub mod json;
pub mod key;
pub mod lineage;
pub mod number;
mod plain;
pub mod row;
pub mod size;
pub mod timestamp;
pub mod value;

pub use id::{IndexNumber, NodeId, PartitionId, RegionId, ReplicaId, TableId, Uuid};
pub use json::ValueError;
pub use key::{Bounds, Key, KeyError, KeyPart, KeyPosition, KeyType, Token};
pub use lineage::Lineage;
pub use number::{Number, NumberError};
pub use row::{RowError, RowHeader};
pub use timestamp::Timestamp;
pub use value::{Item, NameError, Value};
