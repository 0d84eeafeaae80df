//! The overlay holds the changes (effects) that a partition's leader has computed for commands but not yet applied.
//!
//! Guarantees: a read through the overlay sees exactly the changes that this leader has computed. Each lookup also
//! returns the log entry that contains the value, because the reply must wait for that entry. The overlay is never
//! persisted, and is reset in each new term and after a refused or lost proposal. Only evaluation adds to it, and only
//! applying removes from it. The replica checks [`is_full`](Overlay::is_full) before evaluating, which bounds the size
//! by [`OVERLAY_BYTES_MAX`].

#[cfg(test)]
mod tests;

use crate::{
    effects::{Effects, StateChange},
    parts::PartsInFlight,
    state::PartitionState,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{CommandId, EntryNumber};
use stator_item::Timestamp;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// Size in bytes of unapplied changes at which the leader stops evaluating commands until some are applied.
pub const OVERLAY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A value that is not applied yet, and the log entry that contains it.
#[derive(Clone, Debug)]
struct InFlight<T> {
    value: T,
    entry: EntryNumber,
}

/// The size of the unapplied changes in one Raft entry.
#[derive(Debug)]
struct EntryContents {
    entry: EntryNumber,
    bytes: usize,
}

/// The changes that the leader has computed for commands but not yet applied.
#[derive(Debug)]
pub struct Overlay {
    term: u64,
    applied_entry: EntryNumber,
    last_entry: EntryNumber,
    /// The highest number assigned to a Raft entry in this term, including entries that were discarded.
    last_number: EntryNumber,
    last_timestamp: Timestamp,
    rows: BTreeMap<Bytes, InFlight<Option<Bytes>>>,
    dedup: BTreeMap<(Timestamp, CommandId), InFlight<Bytes>>,
    description: Option<InFlight<Arc<TableDescription>>>,
    closed: Option<EntryNumber>,
    low_water_mark_ms: Option<InFlight<u64>>,
    pub(crate) parts: PartsInFlight,
    entries: VecDeque<EntryContents>,
    bytes: usize,
}

impl Overlay {
    /// Creates an empty set of unapplied changes (an overlay) on top of the applied `state`. The leader must already
    /// have applied an entry of its own term.
    ///
    /// If the previous overlay belonged to the same term, pass its `last_number`. Otherwise pass any entry number that
    /// is not greater than `state.last_entry()`.
    pub fn new(term: u64, state: &PartitionState, last_number: EntryNumber) -> Overlay {
        Overlay {
            term,
            applied_entry: state.last_entry(),
            last_entry: state.last_entry(),
            last_number: state.last_entry().max(last_number),
            last_timestamp: state.last_timestamp(),
            rows: BTreeMap::new(),
            dedup: BTreeMap::new(),
            description: None,
            closed: None,
            low_water_mark_ms: None,
            parts: PartsInFlight::default(),
            entries: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Returns the Raft term in which the leader computed these changes.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the last Raft entry that is known to be applied: the last one passed to `release`, or else the last one
    /// applied before `new`.
    pub fn applied_entry(&self) -> EntryNumber {
        self.applied_entry
    }

    /// Returns the last Raft entry whose changes were added, or else the last one applied before `new`.
    pub fn last_entry(&self) -> EntryNumber {
        self.last_entry
    }

    /// Returns the highest number assigned to a Raft entry in this term.
    pub fn last_number(&self) -> EntryNumber {
        self.last_number
    }

    /// Returns the approximate size of the unapplied changes, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the leader must stop evaluating commands, because its unapplied changes have reached
    /// [`OVERLAY_BYTES_MAX`].
    pub fn is_full(&self) -> bool {
        self.bytes >= OVERLAY_BYTES_MAX
    }

    /// Returns whether every write that the leader has evaluated is already applied.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds the changes of one command, which was evaluated at `timestamp` and will be part of Raft entry `entry`.
    ///
    /// # Panics
    /// Panics if the timestamp does not increase or the entry number is reused, which means that the caller built the
    /// entry for a different `Overlay`.
    pub fn add(&mut self, entry: EntryNumber, effects: &Effects, timestamp: Timestamp) {
        assert!(timestamp > self.last_timestamp, "partition timestamps must increase");
        assert!(
            entry > self.last_number || entry == self.last_entry && !self.is_empty(),
            "effects for entry {} were added after entry {}: entry numbers must not be reused",
            entry.0,
            self.last_number.0,
        );
        (self.last_entry, self.last_number, self.last_timestamp) = (entry, entry, timestamp);
        if self.entries.back().is_none_or(|last| last.entry != entry) {
            self.entries.push_back(EntryContents { entry, bytes: 0 });
        }
        let contents = self.entries.back_mut().expect("the current entry was pushed above");
        for write in effects.items.iter().flat_map(|item| &item.rows).chain(&effects.rows) {
            self.rows.insert(write.key.clone(), InFlight { value: write.value.clone(), entry });
        }
        for change in &effects.parts {
            self.parts.add(entry, change);
        }
        if let Some(dedup) = &effects.dedup_record {
            let key = (dedup.start_ts, dedup.id);
            self.dedup.insert(key, InFlight { value: dedup.outcome.clone(), entry });
        }
        match &effects.state {
            Some(StateChange::Describe(table)) => {
                self.description = Some(InFlight { value: Arc::new((**table).clone()), entry });
            }
            Some(StateChange::Close) => self.closed = Some(entry),
            Some(StateChange::AdvanceLowWaterMark { start_ms }) => {
                self.low_water_mark_ms = Some(InFlight { value: *start_ms, entry })
            }
            Some(StateChange::TrimGaps | StateChange::Resize(_) | StateChange::CorrectCounts(_)) | None => {}
        }
        let bytes = effects.bytes();
        contents.bytes += bytes;
        self.bytes += bytes;
    }

    /// Removes the changes of all log entries up to and including `entry`. These entries must be applied, and no caller
    /// may still use a row that it read before they were applied.
    pub fn release(&mut self, entry: EntryNumber) {
        debug_assert!(entry <= self.last_entry, "an entry was applied that was never added to this overlay");
        self.applied_entry = self.applied_entry.max(entry);
        while let Some(contents) = self.entries.pop_front_if(|contents| contents.entry <= entry) {
            self.bytes -= contents.bytes;
        }
        // Only a few entries are in flight, so one pass is faster than a search for each key.
        self.rows.retain(|_, row| row.entry > entry);
        self.dedup.retain(|_, outcome| outcome.entry > entry);
        self.description.take_if(|description| description.entry <= entry);
        self.closed.take_if(|closed| *closed <= entry);
        self.low_water_mark_ms.take_if(|mark| mark.entry <= entry);
        self.parts.release(entry);
    }

    /// Returns the latest unapplied value of a row (an inner `None` is a delete) and its Raft entry. Returns `None` if
    /// no unapplied write touches the row.
    pub(crate) fn row(&self, key: &[u8]) -> Option<(Option<Bytes>, EntryNumber)> {
        self.rows.get(key).map(|row| (row.value.clone(), row.entry))
    }

    pub(crate) fn outcome(&self, start_ts: Timestamp, id: CommandId) -> Option<(&Bytes, EntryNumber)> {
        self.dedup.get(&(start_ts, id)).map(|outcome| (&outcome.value, outcome.entry))
    }

    pub(crate) fn description(&self) -> Option<(&Arc<TableDescription>, EntryNumber)> {
        self.description.as_ref().map(|description| (&description.value, description.entry))
    }

    pub(crate) fn closed(&self) -> Option<EntryNumber> {
        self.closed
    }

    pub(crate) fn low_water_mark_ms(&self) -> Option<(u64, EntryNumber)> {
        self.low_water_mark_ms.as_ref().map(|mark| (mark.value, mark.entry))
    }

    pub(crate) fn last_timestamp(&self) -> Timestamp {
        self.last_timestamp
    }
}
