//! A partition's support for the backup archive: it retains changes for each backup chain, writes barriers that fix a
//! point in time, and is loaded by restores and imports.
//!
//! Guarantees:
//! - After an [`ArchiveBarrier`], no write happens at or before the barrier's time, except by transactions that had
//!   intents then.
//! - Once [`RetainChains`] has started a chain, every change stays in the log until that chain has stored it.
//! - The successors of a split or merge continue each chain, while the source keeps its own changes for it.
//! - After [`Seal`](stator_commands::archive::Seal), a `Fill` has no effect.

mod fill;
mod read;
mod state;
#[cfg(test)]
mod tests;

pub use fill::is_being_built;
pub use state::{Archive, ArchiveChange};

use crate::{
    command::Write,
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
};
use stator_catalog::archive::PointInTime;
use stator_changelog::ChangeRecord;
use stator_commands::{
    Refusal, Reply,
    archive::{ArchiveBarrier, MoveChain, RetainChains},
    regions::CLOCK_SKEW_MS_MAX,
};
use stator_item::Timestamp;
use stator_mutants::{Mutant, is};
use stator_rows::ReadError;

fn changed(ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>, change: ArchiveChange) -> Outcome {
    ctx.done(if reader.is_closed() { Err(Refusal::NoSuchTable) } else { Ok(Some(PartChange::Archive(change))) })
}

impl Write for RetainChains {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(ctx, reader, ArchiveChange::Keep(self.clone())))
    }
}

impl Write for MoveChain {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(ctx, reader, ArchiveChange::Move(self.clone())))
    }
}

impl Write for ArchiveBarrier {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let state = reader.state();
        let count = state.counts().first().copied().unwrap_or_default();
        let at_ms = self.at_ms.max(reader.last_timestamp().wall_ms);
        let reply = Ok(Reply::Barrier(PointInTime { at_ms, items: count.items, bytes: count.bytes }));
        if self.at_ms <= state.parts.archive.barrier_ms {
            return Ok((None, ctx.timestamp, reply));
        }
        let lifted = reader.last_timestamp().next(self.at_ms.saturating_add(1), ctx.now.node);
        let timestamp =
            if is(Mutant::BarrierWithoutAdvancingClock) { ctx.timestamp } else { ctx.timestamp.max(lifted) };
        let parts = vec![PartChange::Archive(ArchiveChange::Barrier(self.at_ms))];
        Ok((Some(Effects { parts, ..Effects::default() }), timestamp, reply))
    }
}

impl EvalReader<'_> {
    /// Returns whether a write needs a change record for the backup archive. Stays true until the command that stops
    /// the last of the table's backups is applied, so a record may be written that is never read.
    pub(crate) fn is_archived(&self) -> bool {
        !self.state().parts.archive.chains.is_empty() || self.in_flight().archive.keeps.is_some()
    }

    /// Marks a command's change records as backdated, which makes backups use the time at which they were applied. This
    /// is needed if item versions take their time from the other regions' clocks, and those clocks lag behind `now`.
    /// Otherwise the changes could fall before a point in time that a backup has already captured.
    pub(crate) fn mark_backdated(&self, effects: &mut Effects, now: Timestamp) {
        let is_ahead = |agreed_ms: u64| now.wall_ms.saturating_sub(agreed_ms) > CLOCK_SKEW_MS_MAX;
        if self.regions_ms.is_some_and(is_ahead) {
            let records = effects.items.iter_mut().map(|item| &mut item.change).chain([&mut effects.change]);
            records.flatten().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        }
    }
}

impl Effects {
    /// Marks the change record of a replicated write or an anti-entropy repair as backdated. The backup archive then
    /// uses the time at which the change was applied, instead of its timestamp.
    ///
    /// The archive cannot recognize such a record by the region in the item's version. That region may be the local
    /// one, or may have left the global table before the archive reads the record.
    pub(crate) fn backdated(mut self) -> Effects {
        self.change.iter_mut().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        self
    }
}
