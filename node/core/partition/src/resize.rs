//! A partition's part in splits and merges. `docs/design/resize.md` describes the protocol.
//!
//! Applying `Retire` stores the source's *final state* in a row that is local to the replica, and reduces the source to
//! its change log. The node then builds the successors' first states from the final states. No item row moves.

mod counts;
mod successors;
#[cfg(test)]
mod tests;

pub use counts::Recount;
pub(crate) use counts::correct_counts;
#[cfg(test)]
pub(crate) use successors::successor_states;
pub use successors::{FinalState, successor_rows};

use crate::{
    command::{Answer, Read, Write},
    effects::{Effects, StateChange},
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::{self, tag},
    parts::{ApplyContext, stored},
    state::{PartitionState, Progress, ReadState, RememberedIds},
};
use serde::{Deserialize, Serialize};
use stator_catalog::PartitionDescription;
use stator_commands::{
    Command, EntryNumber, Refusal, Reply,
    resize::{DescribeResize, Drain, Phase, Resize, ResizeStatus},
};
use stator_item::{PartitionId, Timestamp};
use stator_rows::{FamilyKind, ReadError, ReadRows, RowWrites, visit_all};
use std::sync::Arc;

/// A partition's replicated state of resizes. It is stored only once it differs from the default.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ResizeState {
    pub phase: Phase,
    /// The highest id of a plan that can no longer be prepared. It guards against a delayed `Prepare`.
    cancelled: PartitionId,
    /// The sources of the resize that started this partition.
    predecessors: Vec<PartitionId>,
    /// Whether the counts are estimates. They then wrap around instead of stopping at zero.
    pub has_estimated_counts: bool,
}

stator_format::first_version!(1, ResizeState => "partition's split or merge");

/// Returns the partition's phase.
pub fn phase(state: &PartitionState) -> &Phase {
    &state.resize.phase
}

/// Returns the partitions that took over the range in token order, or nothing unless the partition is retired.
pub fn successors(state: &PartitionState) -> &[PartitionDescription] {
    match &state.resize.phase {
        Phase::Retired(plan) => &plan.successors,
        Phase::Idle | Phase::Prepared(_) => &[],
    }
}

/// Returns the sources of the resize that started this partition, in token order. They may be deleted by now.
pub fn predecessors(state: &PartitionState) -> &[PartitionId] {
    &state.resize.predecessors
}

/// Returns whether the counts are estimates, as they are after a split until a [`Recount`] has corrected them.
pub fn has_estimated_counts(state: &PartitionState) -> bool {
    state.resize.has_estimated_counts
}

/// Refuses the commands that a partition does not execute in its phase.
pub fn admit(phase: &Phase, command: &Command) -> Result<(), Refusal> {
    match phase {
        Phase::Retired(plan) if !command.is_served_when_retired() => {
            Err(Refusal::Retired { successors: plan.successors.clone() })
        }
        // Both sources of a merge must retire with the same settings.
        Phase::Prepared(plan) if plan.is_merge() && command.changes_settings() => {
            Err(Refusal::Unavailable("the partition is being merged".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Returns whether a row of the `State` column family records the partition's retirement.
pub fn is_retirement(partition: PartitionId, key: &[u8], value: &[u8]) -> bool {
    matches!(keys::parse_state_key(partition, key), Some((tag::RESIZE, _)))
        && stored::<ResizeState>(value).is_ok_and(|resize| resize.phase.is_retired())
}

/// Reads a stored partition's progress and whether it is retired, without loading its whole state.
pub fn stored_progress(partition: PartitionId, rows: &dyn ReadRows) -> Result<Option<(Progress, bool)>, ReadError> {
    let (mut progress, mut is_retired) = (None, false);
    visit_all(rows, FamilyKind::State, &keys::tag_bounds(partition, tag::PROGRESS), |_, value| {
        stored(value).map(|stored| progress = Some(stored))
    })?;
    visit_all(rows, FamilyKind::State, &keys::tag_bounds(partition, tag::RESIZE), |_, value| {
        stored(value).map(|resize: ResizeState| is_retired = resize.phase.is_retired())
    })?;
    Ok(progress.map(|progress| (progress, is_retired)))
}

/// The leader evaluates this command only while no entry is in flight, and evaluates nothing else until it is applied.
/// So the applied state is current, and the overlay need not track the phase.
impl Write for Resize {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let state = reader.state();
        let Some(phase) = next_phase(&state.resize, self) else {
            return Ok((None, ctx.timestamp, Ok(Reply::Phase(state.resize.phase.clone()))));
        };
        if !matches!(self, Resize::Cancel(_)) && (state.is_closed() || state.description().is_none()) {
            return Ok(ctx.refused(Refusal::Invalid("its table is being created or deleted".to_owned())));
        }
        let effects = Effects { state: Some(StateChange::Resize(Box::new(self.clone()))), ..Effects::default() };
        Ok((Some(effects), ctx.timestamp, Ok(Reply::Phase(phase))))
    }
}

/// Returns the phase after a step, or `None` if the step has no effect.
fn next_phase(resize: &ResizeState, step: &Resize) -> Option<Phase> {
    match (&resize.phase, step) {
        (Phase::Retired(_), _) => None,
        (Phase::Prepared(prepared), Resize::Retire(id)) => {
            (prepared.id() == *id).then(|| Phase::Retired(prepared.clone()))
        }
        (Phase::Prepared(prepared), Resize::Prepare(plan)) if plan.id() <= prepared.id() => None,
        (Phase::Prepared(prepared), Resize::Cancel(id)) if *id < prepared.id() => None,
        (_, Resize::Prepare(plan)) => (plan.id() > resize.cancelled).then(|| Phase::Prepared(Arc::new(plan.clone()))),
        (_, Resize::Cancel(id)) => (*id > resize.cancelled).then_some(Phase::Idle),
        (Phase::Idle, Resize::Retire(_)) => None,
    }
}

/// Applies a step of a resize that is part of the given log entry.
pub(crate) fn apply(
    step: &Resize,
    entry: (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) {
    let Some(phase) = next_phase(&state.resize, step) else { return };
    if let Resize::Cancel(id) = step {
        state.resize.cancelled = *id;
    }
    if let Phase::Retired(plan) = &phase {
        // The successors continue after this entry.
        (state.progress.last_entry, state.progress.last_timestamp) = entry;
        writes.put(FamilyKind::State, keys::final_state_key(state.partition), FinalState::encode(plan, state));
        retire(&plan.successors, state, writes);
    }
    state.resize.phase = phase;
    write_row(state, writes);
}

/// Drops the state that has passed to the successors.
fn retire(successors: &[PartitionDescription], state: &mut PartitionState, writes: &mut RowWrites) {
    let PartitionState { partition, progress, parts, .. } = state;
    let now_ms = progress.last_timestamp.physical_ms();
    parts.retire(&mut ApplyContext { partition: *partition, progress, now_ms, is_retired: false, writes }, successors);
    writes.delete_range(FamilyKind::State, keys::tag_bounds(state.partition, tag::DEDUP));
    state.remembered = RememberedIds::default();
    state.counts.clear();
    state.write_counts(writes);
    state.resize.has_estimated_counts = false;
}

fn write_row(state: &PartitionState, writes: &mut RowWrites) {
    let row = stator_format::encode(&state.resize, 64);
    writes.put(FamilyKind::State, keys::state_key(state.partition, tag::RESIZE, &[]), row);
}

impl Read for DescribeResize {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        let version = state.description().map(|table| table.version);
        let regions: Vec<_> = state.regions().map(|(region, _)| region).collect();
        let chains: Vec<_> = state.archive().chains.keys().collect();
        let fences = (state.parts.regions.is_fenced(), state.parts.follower.follow);
        let settings = stator_format::encode_as(1, &(version, regions, chains, fences), 64);
        read.prepared_reply = Some(Box::new(Reply::Resize(ResizeStatus { phase: phase(state).clone(), settings })));
    }

    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        prepared_reply(state)
    }
}

impl Read for Drain {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        let is_drained = phase(state).is_retired() && state.parts.is_drained(*self, &state.progress);
        read.prepared_reply = Some(Box::new(Reply::Drained(is_drained)));
    }

    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        prepared_reply(state)
    }
}

fn prepared_reply(state: &ReadState) -> Answer {
    let not_strong = || Refusal::Invalid("this read must be strongly consistent".to_owned());
    Ok(state.prepared_reply.as_deref().cloned().ok_or_else(not_strong))
}
