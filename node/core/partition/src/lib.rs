//! The pure state machine of a partition: it turns commands into effects and replies, without Raft, disk, network or
//! clock.
//!
//! The leader [evaluates](evaluate::evaluate()) each [`Command`] in order against the applied rows and the [`overlay`],
//! and [packs](pack) the effects into log entries. Every replica [applies](apply::apply()) each committed entry, which
//! yields the row writes. Reads are served from committed rows.
//!
//! Each feature has a folder with its commands (reads, cost, effects and reply), its share of the state, and the logic
//! to split that state. The modules [`command`] and [`parts`] list all features. The remaining code is common to them.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// Core modules that all features share.
pub mod apply;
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
mod test_helpers;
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

// Capacity accounting, admission and throttling.
pub mod admission;
pub mod capacity;
pub mod insights;
pub mod throttle;

pub use apply::{ApplyResult, Outcome, apply};
pub use change_log::{TRIM_GAPS_FORMAT, TrimGaps};
pub use command::{Ask, Command, CommandId};
pub use description::{AdvanceLowWaterMark, Close, ShowLatestStartTs};
pub use effects::{Effects, Entry, EntryNumber, RowWrite};
pub use evaluate::{Attempt, Base, Call, EvalResult, Now, evaluate};
pub use overlay::Overlay;
pub use pack::Pack;
pub use reply::{Refusal, RefusalKind, Reply};
pub use rows::{Direction, FamilyKind, ReadError, ReadRow, ReadRows, RowChange, RowWrites};
pub use state::{PartitionState, ReadState};
pub use throttle::{Throttle, Throttled};
