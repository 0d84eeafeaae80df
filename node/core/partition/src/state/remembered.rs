//! Deduplication of commands: stores the id and outcome of each executed command, so that a retry has no second effect.
//!
//! Ids are ordered by start timestamp. Ids below the low-water mark are dropped, which is safe because commands that
//! old are rejected.

use crate::effects::DedupRecord;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_commands::{CommandId, EntryNumber};
use stator_format::{Record, first_version};
use stator_item::Timestamp;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of command ids kept for deduplication. Above it, the oldest should be dropped by advancing the
/// low-water mark.
pub const REMEMBERED_COUNT_MAX: usize = 65_536;
/// Maximum total size in bytes of the outcomes kept for deduplication. Above it, the oldest should be dropped by
/// advancing the low-water mark.
pub const REMEMBERED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Minimum time in milliseconds that a command id is kept for deduplication, unless the count or size limit is
/// exceeded. Far longer than any request deadline. Cleanup of old ids is due when the oldest id reaches twice this age.
pub const REMEMBERED_AGE_MS_MAX: u64 = 120_000;

/// Maximum number of rows over which a successor's inherited ids are spread, so that each fits in a snapshot chunk.
const INHERITED_ROWS_MAX: u64 = 64;

/// The stored form of the command ids of one log entry.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct IdsOfEntry(pub Vec<DedupRecord>);

first_version!(1, IdsOfEntry => "row of remembered ids");

/// The ids and encoded outcomes of executed commands, for deduplicating retries.
///
/// The ids of one log entry share a row. Rows are deleted in entry order, each once all its ids are below the low-water
/// mark.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RememberedIds {
    outcomes: BTreeMap<(Timestamp, CommandId), Bytes>,
    outcomes_bytes: usize,
    /// The entry number of each stored row, with the latest start time (in milliseconds) of the commands in that row.
    rows: VecDeque<(EntryNumber, u64)>,
    /// The deduplication records of the Raft entry that is being applied.
    open_row: Vec<DedupRecord>,
}

impl RememberedIds {
    /// Returns the number of remembered command ids.
    pub fn len(&self) -> usize {
        self.outcomes.len()
    }

    /// Returns whether no command id is remembered.
    pub fn is_empty(&self) -> bool {
        self.outcomes.is_empty()
    }

    pub(crate) fn get(&self, start_ts: Timestamp, id: CommandId) -> Option<&Bytes> {
        self.outcomes.get(&(start_ts, id))
    }

    pub(crate) fn latest_start_ms(&self) -> Option<u64> {
        self.outcomes.last_key_value().map(|((start_ts, _), _)| start_ts.wall_ms)
    }

    /// Remembers a command id of the log entry that is being applied.
    pub(crate) fn insert(&mut self, remembered: DedupRecord) {
        self.open_row.push(remembered.clone());
        let DedupRecord { start_ts, id, outcome } = remembered;
        self.outcomes_bytes += outcome.len();
        if let Some(replaced) = self.outcomes.insert((start_ts, id), outcome) {
            self.outcomes_bytes -= replaced.len();
        }
    }

    /// Called after a Raft entry is applied. Returns its deduplication records, to be stored in one row, or `None` if
    /// it had none.
    pub(crate) fn close_row(&mut self, entry: EntryNumber) -> Option<IdsOfEntry> {
        let ids = std::mem::take(&mut self.open_row);
        let latest = latest_start_ms(&ids)?;
        self.rows.push_back((entry, latest));
        Some(IdsOfEntry(ids))
    }

    /// Returns the ids of the stored rows, which must be in entry order.
    pub(crate) fn load(stored: Vec<(EntryNumber, IdsOfEntry)>, low_water_mark_ms: u64) -> RememberedIds {
        let rows = stored.iter().filter_map(|(entry, ids)| Some((*entry, latest_start_ms(&ids.0)?))).collect();
        let mut kept = Vec::with_capacity(stored.iter().map(|(_, ids)| ids.0.len()).sum());
        let ids = stored.into_iter().flat_map(|(_, ids)| ids.0);
        // A row is kept until its newest command id expires, so it may also contain ids that have already expired.
        let unexpired = ids.filter(|record| record.start_ts.wall_ms >= low_water_mark_ms);
        kept.extend(unexpired.map(|DedupRecord { start_ts, id, outcome }| ((start_ts, id), outcome)));
        // Build the map at once, because clients wait while the successors of a split load their ids.
        let outcomes = BTreeMap::from_iter(kept);
        let outcomes_bytes = outcomes.values().map(Bytes::len).sum();
        RememberedIds { outcomes, outcomes_bytes, rows, open_row: Vec::new() }
    }

    /// Returns all ids as encoded [`IdsOfEntry`] rows, at most as many as there were entries up to `last_entry`.
    pub(crate) fn encode_rows(&self, last_entry: EntryNumber) -> Vec<Vec<u8>> {
        // These tuples are encoded like a `DedupRecord`, but need no copy of the outcomes.
        let ids: Vec<_> = self.outcomes.iter().map(|((start_ts, id), outcome)| (id, start_ts, outcome)).collect();
        let ids_per_row = ids.len().div_ceil(last_entry.0.clamp(1, INHERITED_ROWS_MAX) as usize).max(1);
        ids.chunks(ids_per_row).map(|ids| stator_format::encode_as(IdsOfEntry::VERSION, &ids, ids.len() * 64)).collect()
    }

    /// Drops the ids of all commands that started before `start_ms`. The ids are stored in one row per Raft entry.
    /// Returns the Raft entry up to which (inclusive) these rows can now be deleted.
    pub(crate) fn forget_below(&mut self, start_ms: u64) -> Option<EntryNumber> {
        let mark = Timestamp { wall_ms: start_ms, counter: 0, node: 0 };
        let kept = self.outcomes.split_off(&(mark, CommandId(0)));
        let forgotten = std::mem::replace(&mut self.outcomes, kept);
        self.outcomes_bytes -= forgotten.values().map(Bytes::len).sum::<usize>();
        let mut last = None;
        while let Some((entry, _)) = self.rows.pop_front_if(|(_, latest)| *latest < start_ms) {
            last = Some(entry);
        }
        last
    }

    /// Returns a new low-water mark if one is needed. The ids of commands that started before the mark are dropped.
    ///
    /// If the stored ids exceed their count or size limit, the mark is chosen to reduce them to three quarters of the
    /// limits. Otherwise it is chosen to drop only the ids that are too old.
    pub(crate) fn low_water_mark_due(&self, now_ms: u64) -> Option<u64> {
        if self.outcomes.len() > REMEMBERED_COUNT_MAX || self.outcomes_bytes > REMEMBERED_BYTES_MAX {
            let (mut count, mut bytes) = (self.outcomes.len(), self.outcomes_bytes);
            for ((start_ts, _), outcome) in &self.outcomes {
                count -= 1;
                bytes -= outcome.len();
                if count <= REMEMBERED_COUNT_MAX / 4 * 3 && bytes <= REMEMBERED_BYTES_MAX / 4 * 3 {
                    return start_ts.wall_ms.checked_add(1);
                }
            }
        }
        let ((oldest, _), _) = self.outcomes.first_key_value()?;
        let too_old = oldest.wall_ms.saturating_add(2 * REMEMBERED_AGE_MS_MAX) <= now_ms;
        too_old.then(|| now_ms - REMEMBERED_AGE_MS_MAX)
    }
}

fn latest_start_ms(ids: &[DedupRecord]) -> Option<u64> {
    ids.iter().map(|remembered| remembered.start_ts.wall_ms).max()
}
