//! Commands for the partition as a whole: set or update the table description, close the partition, forget old
//! command ids, and trim the change log. All are idempotent, because the values that they set only increase.

use crate::command::impl_ask;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;

/// The first cluster format in which all nodes support [`TrimGaps`].
pub const TRIM_GAPS_FORMAT: u32 = 6;

/// Deletes the change records that belong to no stream, and that all other consumers have processed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrimGaps;

impl_ask!(TrimGaps, Done);

/// Closes the partition of a deleted table. The partition deletes its rows and refuses further requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Close;

/// Advances the low-water mark. The partition may forget the ids of commands that started before it, and rejects client
/// writes that old.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdvanceLowWaterMark {
    /// The new low-water mark: the wall-clock part of a start timestamp, in milliseconds since the Unix epoch.
    pub start_ms: u64,
}

/// Reads a start timestamp that the partition would not reject as too old: the latest start timestamp of any remembered
/// command, or the low-water mark if that is later. Requires cluster format 3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowLatestStartTs;

// A table description from the catalog is itself a command. It has no effect unless its version is newer than the
// partition's.
impl_ask!(TableDescription, Done);
impl_ask!(Close, Done);
impl_ask!(AdvanceLowWaterMark, Done);
impl_ask!(ShowLatestStartTs, StartTs(u64));
