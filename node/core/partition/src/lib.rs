//! A partition as arithmetic: commands in, effects and replies out. No Raft, no disk, no nodes, no time.
//!
//! The leader [evaluates](evaluate::evaluate()) each [`Command`] in order, against applied rows under the [`overlay`], and [packs](pack)
//! the effects into entries; every replica [applies](apply::apply()) each committed entry and gets the row writes back; reads are answered
//! from committed rows.
//!
//! Each feature has a folder: its commands (what they read, cost and do, and how they are answered), its part of the state, and how that
//! splits. Two lists name them all: [`command`] and [`parts`]. Everything else is the same for all of them.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// The spine.
pub mod apply;
#[cfg(test)]
mod asking;
mod change_log;
pub mod check;
pub mod codec;
pub mod command;
pub mod cursors;
pub mod description;
pub mod effects;
pub mod evaluate;
pub mod keys;
pub mod overlay;
pub mod pack;
pub mod parts;
pub mod reply;
pub mod rows;
pub mod state;
#[cfg(test)]
mod testing;

// Features.
pub mod archive;
pub mod caches;
pub mod expiry;
pub mod global_indexes;
pub mod items;
pub mod regions;
pub mod streams;
pub mod transactions;
pub mod triggers;
pub mod vectors;

// What commands consume, and whether that is there.
pub mod admission;
pub mod capacity;
pub mod insights;
pub mod throttle;

pub use apply::{Applied, Outcome, apply};
pub use change_log::{TRIM_GAPS_FORMAT, TrimGaps};
pub use command::{Ask, Command, CommandId};
pub use description::{Close, RaiseMark, ShowLatestBirth};
pub use effects::{Effects, Entry, EntryNumber, RowWrite};
pub use evaluate::{Attempt, Base, Call, Evaluated, Now, evaluate};
pub use overlay::Overlay;
pub use pack::Pack;
pub use reply::{Refusal, RefusalKind, Reply};
pub use rows::{Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrites};
pub use state::{PartitionState, ReadState};
pub use throttle::{Throttle, Throttled};
