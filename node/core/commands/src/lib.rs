//! The interface of a partition: the [commands](Command) that it accepts, and its [replies](Reply) and
//! [refusals](Refusal), with their limits and their encoding between nodes. The commands are grouped into modules by
//! topic.
//!
//! Senders of commands need only this crate. It knows nothing of a partition's state: `stator-partition` executes the
//! commands.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admission;
pub mod archive;
mod ask;
pub mod caches;
pub mod capacity;
pub mod codec;
mod command;
mod control;
pub mod destination;
pub mod expiry;
pub mod global_indexes;
pub mod items;
pub mod messages;
pub mod regions;
mod reply;
pub mod resize;
pub mod streams;
pub mod strong_tables;
pub mod transactions;
pub mod triggers;
pub mod vectors;

pub use command::{Ask, Command, CommandId, EntryNumber};
pub use control::{AdvanceLowWaterMark, Close, GetLatestStartTs, TrimGaps};
pub use reply::{Refusal, RefusalKind, Reply};
