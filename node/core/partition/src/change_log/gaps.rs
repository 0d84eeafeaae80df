//! Deletes unneeded records from the middle of the change log. A *gap* is a range of records that belong to no stream,
//! and that all other consumers have processed.
//!
//! A disabled stream keeps its records for a day. Meanwhile new records are written for indexes, other regions and the
//! archive. They come after the stream's records, so trimming the start of the log cannot delete them. The leader
//! deletes them with [`TrimGaps`] instead.
//!
//! Guarantees: before [`contiguous_from`], the log contains exactly the records of listed stream shards that are not
//! archived. From there on, it contains all records.

use crate::{
    command::Write,
    effects::{Effects, StateChange},
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::{self, tag},
    state::PartitionState,
};
use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_commands::{Reply, TrimGaps};
use stator_format::first_version;
use stator_rows::{FamilyKind, ReadError, RowWrites};

/// The stored sequence number of the last change record that [`TrimGaps`] deleted.
#[derive(Serialize, Deserialize)]
pub(crate) struct LastGapEnd(pub SequenceNumber);

first_version!(1, LastGapEnd => "end of a change log's last gap");

impl PartitionState {
    /// Returns whether a `TrimGaps` command would delete any change record.
    pub fn has_gaps_to_trim(&self) -> bool {
        gaps(self).last().is_some_and(|(_, last)| *last > self.last_gap_end)
    }
}

impl Write for TrimGaps {
    /// Only check whether any change record can be deleted. The ranges to delete are computed again at apply time,
    /// because Raft entries that are not applied yet may add consumers of the change log.
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let is_due = reader.state().has_gaps_to_trim();
        let effects = is_due.then(|| Effects { state: Some(StateChange::TrimGaps), ..Effects::default() });
        Ok((effects, ctx.timestamp, Ok(Reply::Done)))
    }
}

/// Returns the sequence number from which the change log has no gaps.
pub(crate) fn contiguous_from(state: &PartitionState) -> SequenceNumber {
    state.progress.first_change.max(state.last_gap_end.next())
}

/// Returns the first and last record of each range that the change log retains, in order.
pub(crate) fn kept_ranges(state: &PartitionState) -> Vec<(SequenceNumber, SequenceNumber)> {
    let (from, last_change) = (contiguous_from(state), state.last_change());
    let mut ranges: Vec<_> = state.parts.streams.ranges(last_change).filter(|(_, last)| *last < from).collect();
    ranges.sort();
    ranges.extend((from <= last_change).then_some((from, last_change)));
    ranges
}

/// Returns the first and last record of each range that no consumer needs, in order. Includes ranges that are already
/// deleted.
fn gaps(state: &PartitionState) -> Vec<(SequenceNumber, SequenceNumber)> {
    let last_change = state.last_change();
    let end = state.parts.consumed_by_cursors().map_or(last_change, |passed| passed.min(last_change)).next();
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
