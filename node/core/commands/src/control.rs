//! Commands for the partition as a whole: set or update the table description, close the partition, forget old
//! command ids, and trim the change log. All are idempotent, because the values that they set only increase.

use crate::ask::impl_ask;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;

/// Deletes the change log records that belong to no DynamoDB stream, and that all other readers of the log have
/// processed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrimGaps;

impl_ask!(TrimGaps, Done);

/// Closes the partition of a deleted table. The partition deletes its rows and refuses further requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Close;

/// Advances the low-water mark. The partition rejects client writes that started before this time, so it no longer
/// needs their ids to deduplicate retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdvanceLowWaterMark {
    /// The new low-water mark: client writes that started before this time are rejected. In milliseconds since the Unix
    /// epoch.
    pub start_ms: u64,
}

/// Returns a start timestamp that a new write can use without being rejected as too old. It is the later of two values:
/// the newest start timestamp among the commands kept for deduplication, and the oldest one still accepted (the
/// low-water mark).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GetLatestStartTs;

// A table description from the catalog is itself a command. It has no effect unless its version is newer than the
// partition's.
impl_ask!(TableDescription, Done);
impl_ask!(Close, Done);
impl_ask!(AdvanceLowWaterMark, Done);
impl_ask!(GetLatestStartTs, StartTs(u64));
