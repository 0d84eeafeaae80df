//! Corrects the estimated counts of a split's successors. The leader counts the rows of one snapshot, and proposes the
//! difference from the estimates in that snapshot. Later writes change both equally, so the difference stays valid.

use super::{successors::add_wrapping, write_row};
use crate::{
    command::Write,
    effects::{Effects, StateChange},
    evaluate::{EvalContext, EvalReader, Outcome},
    state::PartitionState,
};
use stator_commands::{Reply, items::IndexCount, resize::CorrectCounts};
use stator_item::{Bounds, IndexNumber, row};
use stator_messages::KeySpace;
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, RowWrites, visit_until};
use std::ops::ControlFlow;

/// A count of a partition's rows that proceeds in steps, so that it can be rate-limited.
#[derive(Debug)]
pub struct Recount {
    /// For each index that is not fully counted, its remaining rows, and the rows counted so far minus the estimate.
    pending: Vec<(Bounds, IndexCount)>,
    differences: Vec<IndexCount>,
    /// Set in the table of durable messages, whose rows are not items.
    messages: Option<KeySpace>,
}

impl Recount {
    /// Starts a count. All steps must read one snapshot of the rows, taken together with `state`.
    pub fn new(state: &PartitionState) -> Recount {
        let span = state.span();
        let pending = state.counts().into_iter().map(|IndexCount { index, .. }| {
            let estimate = state.counts.get(&index).copied().unwrap_or_default();
            let difference =
                IndexCount { index, items: estimate.items.wrapping_neg(), bytes: estimate.bytes.wrapping_neg() };
            (span.bounds(state.table(), index), difference)
        });
        let messages = crate::messages::index(state).map(|_| KeySpace { table: state.table() });
        Recount { pending: pending.collect(), differences: Vec::new(), messages }
    }

    /// Starts a count of only the items, from zero. So its result is their number and size, and not a difference.
    pub fn of_items(state: &PartitionState) -> Recount {
        let (span, index) = (state.span(), IndexNumber::ITEMS);
        let bounds = span.bounds(state.table(), index);
        Recount {
            pending: vec![(bounds, IndexCount { index, items: 0, bytes: 0 })],
            differences: Vec::new(),
            messages: None,
        }
    }

    /// Counts about `bytes_max` more bytes of rows. Returns the correction once all rows are counted.
    pub fn step(&mut self, rows: &dyn ReadRows, bytes_max: usize) -> Result<Option<CorrectCounts>, ReadError> {
        let mut bytes_read = 0;
        while let Some((bounds, mut difference)) = self.pending.pop() {
            let mut next = None;
            visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |key, value| {
                if bytes_read >= bytes_max {
                    next = Some(key.to_vec());
                    return Ok(ControlFlow::Break(()));
                }
                bytes_read += key.len() + value.len();
                let (items, bytes) = match self.messages {
                    Some(space) => (0, space.stored_bytes(key, value)?),
                    None => (1, row::split_row(value)?.item_bytes as u64),
                };
                difference.items = difference.items.wrapping_add(items);
                difference.bytes = difference.bytes.wrapping_add(bytes);
                Ok(ControlFlow::Continue(()))
            })?;
            if let Some(next) = next {
                self.pending.push(((next, bounds.1), difference));
                return Ok(None);
            }
            self.differences.push(difference);
        }
        Ok(Some(CorrectCounts(self.differences.clone())))
    }
}

impl Write for CorrectCounts {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let change = || Effects { state: Some(StateChange::CorrectCounts(self.0.clone())), ..Effects::default() };
        Ok((reader.state().resize.has_estimated_counts.then(change), ctx.timestamp, Ok(Reply::Done)))
    }
}

/// Applies a correction, unless an earlier one was applied since it was evaluated.
pub(crate) fn correct_counts(differences: &[IndexCount], state: &mut PartitionState, writes: &mut RowWrites) {
    if !std::mem::take(&mut state.resize.has_estimated_counts) {
        return;
    }
    if !state.is_closed() {
        differences.iter().for_each(|difference| add_wrapping(&mut state.counts, difference));
    }
    state.write_counts(writes);
    write_row(state, writes);
}
