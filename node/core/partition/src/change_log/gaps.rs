//! Gaps in the change log: records that belong to no stream, and that all other consumers have passed.
//!
//! A disabled stream keeps its records for a day, while indexes, other regions and the archive add new ones. Trimming
//! the log's start cannot drop those, so the leader has them dropped with [`TrimGaps`].
//!
//! Guarantees: before [`contiguous_from`] the log has exactly the records of listed shards. From there on it has all.

use crate::{
    command::{Write, answered},
    effects::{Effects, StateChange},
    evaluate::{Outcome, Reading, Turn},
    keys::{self, tag},
    reply::Reply,
    rows::{FamilyKind, ReadError, RowWrites},
    state::PartitionState,
};
use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_format::first_version;

/// The first cluster format whose nodes know [`TrimGaps`].
pub const TRIM_GAPS_FORMAT: u32 = 6;

/// Drops the change records that belong to no stream, and that all other consumers have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrimGaps;

/// The last record that [`TrimGaps`] dropped, as it is stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct LastGapEnd(pub SequenceNumber);

first_version!(1, LastGapEnd => "end of a change log's last gap");
answered!(TrimGaps, Done);

impl TrimGaps {
    /// Whether the command would drop any record.
    pub fn is_due(state: &PartitionState) -> bool {
        gaps(state).last().is_some_and(|(_, last)| *last > state.last_gap_end)
    }
}

impl Write for TrimGaps {
    /// The gaps are found again when the entry is applied, as entries in flight may add consumers.
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let is_due = TrimGaps::is_due(reading.state());
        let effects = is_due.then(|| Effects { state: Some(StateChange::TrimGaps), ..Effects::default() });
        Ok((effects, turn.timestamp, Ok(Reply::Done)))
    }
}

/// The record from which the log is complete.
pub(crate) fn contiguous_from(state: &PartitionState) -> SequenceNumber {
    state.progress.first_change.max(state.last_gap_end.next())
}

/// The first and last record of each stretch that the log holds, in order.
pub(crate) fn kept_ranges(state: &PartitionState) -> Vec<(SequenceNumber, SequenceNumber)> {
    let (from, last_change) = (contiguous_from(state), state.last_change());
    let mut ranges: Vec<_> = state.parts.streams.ranges(last_change).filter(|(_, last)| *last < from).collect();
    ranges.sort();
    ranges.extend((from <= last_change).then_some((from, last_change)));
    ranges
}

/// The first and last record of each stretch that no consumer needs, dropped or not, in order.
fn gaps(state: &PartitionState) -> Vec<(SequenceNumber, SequenceNumber)> {
    let last_change = state.last_change();
    let end = state.parts.passed_by_cursors().map_or(last_change, |passed| passed.min(last_change)).next();
    let mut streams: Vec<_> = state.parts.streams.ranges(last_change).collect();
    streams.sort();
    let (mut gaps, mut from) = (Vec::new(), state.progress.first_change);
    for (first, last) in streams.into_iter().chain([(end, end)]) {
        let until = first.min(end);
        if from < until {
            gaps.push((from, SequenceNumber(until.0 - 1)));
        }
        from = from.max(last.next());
    }
    gaps
}

/// Applies [`TrimGaps`].
pub(crate) fn trim_gaps(state: &mut PartitionState, writes: &mut RowWrites) {
    let partition = state.partition;
    for (first, last) in gaps(state) {
        if last <= state.last_gap_end {
            continue;
        }
        let start = keys::change_key(partition, first.max(contiguous_from(state))).to_vec();
        writes.delete_range(FamilyKind::Changes, (start, Some(keys::change_key(partition, last.next()).to_vec())));
        for record in state.log_size.trim_gap(first, last) {
            writes.delete(FamilyKind::State, keys::log_mark_key(partition, record));
        }
        state.last_gap_end = last;
        let row = stator_format::encode(&LastGapEnd(last), 10);
        writes.put(FamilyKind::State, keys::state_key(partition, tag::LAST_GAP_END, &[]), row);
    }
}
