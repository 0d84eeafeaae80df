//! Commands that save and read how far an event source mapping has processed a partition's stream.

use crate::ask::impl_ask;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{MappingId, StartingPosition, StreamLabel};
use stator_changelog::{SequenceNumber, ShardId};
use stator_format::first_version;

/// Maximum length of the list of out-of-order processed record ranges in an event source mapping's checkpoint
/// (`TriggerPosition`). The list is limited because the checkpoint is rewritten often.
pub const FINISHED_MAX: usize = 1_000;
/// Maximum number of failed batches that an event source mapping's checkpoint lists for retry. There is normally at
/// most one per concurrent invocation, but changing the parallelization factor can leave more.
pub const RETRIES_MAX: usize = 1_000;
/// Maximum size in bytes of a tumbling window's state (Lambda Developer Guide, "Tumbling windows": 1 MB per shard).
pub const WINDOW_STATE_BYTES_MAX: usize = 1 << 20;

/// A command that registers a new event source mapping in a partition. The starting position is resolved when the
/// command is evaluated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StartTrigger {
    /// The id of the new event source mapping.
    pub mapping: MappingId,
    /// The stream that the mapping reads.
    pub stream: StreamLabel,
    /// The mapping's `StartingPosition`.
    pub starting: StartingPosition,
    /// Whether the mapping starts out disabled.
    pub is_disabled: bool,
}

/// A read that returns the partition's state for an event source mapping, including its position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeTrigger {
    /// The id of the event source mapping to look up.
    pub mapping: MappingId,
}

first_version!(1, Trigger => "trigger", TriggerChange => "trigger state change");
impl_ask!(StartTrigger, Done);
impl_ask!(TriggerChange, Done);
impl_ask!(DescribeTrigger, Trigger(Option<Box<Trigger>>));

/// An inclusive range of stream records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SequenceRange {
    /// The sequence number of the first record in the range.
    pub first: SequenceNumber,
    /// The sequence number of the last record in the range.
    pub last: SequenceNumber,
}

/// The progress of an event source mapping in this partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TriggerPosition {
    /// The shard that the mapping is reading, or `None` if it has reached the end of the last shard.
    pub shard: Option<ShardId>,
    /// The sequence number up to which all records are processed: accepted by the function, filtered out or discarded.
    pub done: SequenceNumber,
    /// Ranges of processed records after `done`. They are sorted and neither overlap nor touch.
    pub finished: Vec<SequenceRange>,
    /// The failed batches that await a retry, in sequence order.
    pub retries: Vec<Retry>,
    /// The open tumbling window, if there is one.
    pub window: Option<TriggerWindow>,
}

/// A failed batch of records that awaits a retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retry {
    /// A range that contains all records of the batch, and possibly others.
    pub records: SequenceRange,
    /// The number of failed attempts so far.
    pub attempts: u32,
}

/// The currently open tumbling window of an event source mapping.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TriggerWindow {
    /// The start of the window, in milliseconds since 1970.
    pub start_ms: u64,
    /// The window state that the function last returned, as JSON.
    pub state: Bytes,
}

/// The state that a partition stores for one event source mapping.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trigger {
    /// The stream that the mapping reads.
    pub stream: StreamLabel,
    /// Fencing id of the only delivery task (session) that may advance the event source mapping's stream position, or 0
    /// if there is none.
    pub session: u64,
    /// Whether the mapping is disabled. Its unprocessed records then do not keep the Raft group from quiescing.
    pub is_disabled: bool,
    /// The mapping's progress in the stream.
    pub position: TriggerPosition,
}

/// A command that changes a partition's state for an event source mapping. Each is safe to deliver twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TriggerChange {
    /// Registers a newly created mapping, which starts reading at `position`.
    Begin {
        /// The event source mapping.
        mapping: MappingId,
        /// The stream that the mapping reads.
        stream: StreamLabel,
        /// The mapping's position in the stream.
        position: Box<TriggerPosition>,
        /// Whether the mapping starts out disabled.
        is_disabled: bool,
    },
    /// Enables the event source mapping and registers a new task (session) that delivers its records. From then on,
    /// only this session can advance the mapping's stream position. The session id is never 0.
    Open {
        /// The event source mapping.
        mapping: MappingId,
        /// Fencing id of the task that will deliver the stream's records to the function.
        session: u64,
    },
    /// Saves the stream position up to which an event source mapping has delivered records.
    Move {
        /// The event source mapping.
        mapping: MappingId,
        /// Fencing id of the task that delivered the stream's records to the function.
        session: u64,
        /// The mapping's position in the stream.
        position: Box<TriggerPosition>,
    },
    /// Disables the event source mapping, so that its current delivery task can no longer advance the stream position.
    Disable {
        /// The event source mapping.
        mapping: MappingId,
    },
    /// Removes the state of a deleted event source mapping.
    End {
        /// The event source mapping.
        mapping: MappingId,
    },
}

impl TriggerChange {
    /// Returns the id of the event source mapping that the command changes.
    pub fn mapping(&self) -> MappingId {
        match self {
            TriggerChange::Begin { mapping, .. }
            | TriggerChange::Open { mapping, .. }
            | TriggerChange::Move { mapping, .. }
            | TriggerChange::Disable { mapping }
            | TriggerChange::End { mapping } => *mapping,
        }
    }

    /// Returns the approximate size in bytes that the command adds to a log entry. Only `Move` commands, which carry a
    /// stream position, are counted.
    pub fn bytes(&self) -> usize {
        match self {
            TriggerChange::Move { position, .. } => position.bytes(),
            _ => 0,
        }
    }
}

impl TriggerPosition {
    /// Returns a position in `shard` at which all records up to `done`, and no others, are processed.
    pub fn at(shard: Option<ShardId>, done: SequenceNumber) -> TriggerPosition {
        TriggerPosition { shard, done, finished: Vec::new(), retries: Vec::new(), window: None }
    }

    /// Returns whether the record with this sequence number is processed.
    pub fn is_processed(&self, sequence: SequenceNumber) -> bool {
        sequence <= self.done || self.finished.iter().any(|range| (range.first..=range.last).contains(&sequence))
    }

    /// Returns the position at which all records up to `up_to` are processed, except for the records in `open`, which
    /// must be sorted.
    pub fn new(
        shard: Option<ShardId>,
        up_to: SequenceNumber,
        open: impl IntoIterator<Item = SequenceNumber>,
    ) -> TriggerPosition {
        let mut ranges = Vec::new();
        let mut from = SequenceNumber(0);
        for sequence in open {
            debug_assert!(
                from <= sequence && sequence <= up_to,
                "unprocessed records must be sorted and within the records read"
            );
            // The first range of processed records ends just before the first unprocessed record, and may be empty.
            if ranges.is_empty() || from < sequence {
                ranges.push(SequenceRange { first: from, last: SequenceNumber(sequence.0.saturating_sub(1)) });
            }
            from = sequence.next();
        }
        if ranges.is_empty() || from <= up_to {
            ranges.push(SequenceRange { first: from, last: up_to });
        }
        let mut ranges = ranges.into_iter();
        let done = ranges.next().map_or(up_to, |first| first.last);
        // Only a limited number of ranges of processed records is saved. The records of the remaining ranges are
        // delivered again after a leader change.
        let finished = ranges.take(FINISHED_MAX).collect();
        TriggerPosition { finished, ..TriggerPosition::at(shard, done) }
    }

    /// Returns whether this stream position may replace `before`. It must not move backwards, its ranges of finished
    /// records must be sorted with gaps between them, and it must be within all size limits.
    pub fn follows(&self, before: &TriggerPosition) -> bool {
        let state_bytes = self.window.as_ref().map_or(0, |window| window.state.len());
        let mut last = self.done;
        let in_order = self.finished.iter().all(|range| {
            let is_apart = range.first.0 > last.0.saturating_add(1) && range.first <= range.last;
            last = range.last;
            is_apart
        });
        self.done >= before.done
            && in_order
            && self.finished.len() <= FINISHED_MAX
            && self.retries.len() <= RETRIES_MAX
            && state_bytes <= WINDOW_STATE_BYTES_MAX
    }

    fn bytes(&self) -> usize {
        let state_bytes = self.window.as_ref().map_or(0, |window| window.state.len());
        64 + state_bytes + 20 * self.finished.len() + 25 * self.retries.len()
    }
}
