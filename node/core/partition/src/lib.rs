//! The pure state machine of a partition: it turns commands into changes (effects) and replies, without Raft, disk,
//! network or clock.
//!
//! The leader [evaluates](evaluate::evaluate()) each command in order against the applied rows and the [`overlay`] of
//! unapplied changes, and [packs](pack) the effects into log entries. Every replica [applies](apply::apply()) each
//! committed entry, which yields the row writes. Reads are served from committed rows.
//!
//! Each subsystem, such as transactions or streams, has a folder with the execution of its commands, its share of the
//! state, and the logic to split that state. The module [`parts`] lists all subsystems, and the remaining code is
//! common to them. The commands and replies are defined in `stator-commands`, and the layout of item and index rows in
//! `stator-rows`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// Core modules that all subsystems of a partition share.
pub mod apply;
mod change_log;
pub mod check;
pub mod codec;
pub mod command;
pub mod cursors;
mod description;
pub mod disk_usage;
pub mod effects;
pub mod evaluate;
pub mod integrity;
pub mod keys;
pub mod overlay;
pub mod pack;
pub mod parts;
pub mod resize;
pub mod scan;
pub mod state;
#[cfg(test)]
mod test_helpers;
#[cfg(test)]
mod testing;

// One module per subsystem, such as transactions or streams.
mod admission;
pub mod archive;
mod caches;
pub mod destination;
pub mod expiry;
pub mod global_indexes;
mod items;
pub mod messages;
pub mod regions;
pub mod streams;
pub mod strong_tables;
pub mod transactions;
pub mod triggers;
mod vectors;

pub use apply::{ApplyResult, Outcome, apply};
pub use effects::{Effects, Entry};
pub use evaluate::{Attempt, Base, Call, EvalResult, Now, evaluate};
pub use overlay::Overlay;
pub use pack::Pack;
pub use state::{PartitionState, ReadState};
