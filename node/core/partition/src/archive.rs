//! A partition's support for the backup archive: it retains changes for each backup chain, writes barriers that fix a
//! point in time, and is loaded by restores and imports.
//!
//! Guarantees:
//! - After a [`ArchiveBarrier`], no write happens at or before the barrier's time, except by transactions that had
//!   intents then.
//! - Once [`KeepChains`] has started a chain, every change stays in the log until that chain has stored it.
//! - After [`Seal`], a [`Fill`] has no effect.

mod fill;
mod read;
mod state;
#[cfg(test)]
mod tests;

pub use fill::{FILL_BYTES_MAX, FILL_ITEMS_MAX, Fill, Seal};
pub use read::{ArchiveStatus, BaseSnapshotPage, Changes, ItemChange, ReadBaseSnapshot, ReadChanges, Row, ShowArchive};
pub use state::{Archive, ArchiveChange, BaseSnapshotFile, BaseSnapshotProgress, ChainCursor, LogProgress};

use crate::{
    command::{Write, impl_ask},
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
    regions::CLOCK_SKEW_MS_MAX,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use serde::{Deserialize, Serialize};
use stator_catalog::archive::{ChainId, PointInTime};
use stator_changelog::ChangeRecord;
use stator_item::{IndexNumber, Timestamp};
use stator_mutants::{Mutant, is};
use std::collections::BTreeSet;

/// Sets the backup chains for which the partition retains its changes. A delayed command changes nothing, because chain
/// ids only increase and a chain is never started twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeepChains {
    /// The highest backup chain id assigned so far. The command does not affect chains with higher ids.
    pub last: ChainId,
    /// The active backup chains. All other chains up to `last` are ended.
    pub chains: BTreeSet<ChainId>,
}

/// A backup barrier: every later write gets a timestamp after `at_ms`. The backup chains then store all changes up to
/// that time. The reply contains `at_ms` or the partition's latest timestamp, whichever is later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveBarrier {
    /// The barrier's time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Saves a backup chain's progress. The command has no effect unless it continues from the saved progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MoveChain {
    /// Advances the backup chain's base snapshot.
    BaseSnapshot {
        /// The backup chain to advance.
        chain: ChainId,
        /// The number of snapshot files that the backup chain must have before this command.
        files: usize,
        /// The snapshot file to append, if one was written.
        file: Option<BaseSnapshotFile>,
        /// The new progress of the snapshot.
        to: BaseSnapshotProgress,
    },
    /// Advances the backup chain's position in the change log.
    Log {
        /// The backup chain to advance.
        chain: ChainId,
        /// The progress that the backup chain must have before this command.
        from: LogProgress,
        /// The new progress.
        to: LogProgress,
    },
}

impl_ask!(KeepChains, Done);
impl_ask!(ArchiveBarrier, Barrier(PointInTime));
impl_ask!(MoveChain, Done);

fn changed(ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>, change: ArchiveChange) -> Outcome {
    ctx.done(if reader.is_closed() { Err(Refusal::NoSuchTable) } else { Ok(Some(PartChange::Archive(change))) })
}

impl Write for KeepChains {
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
        let count = state.counts.get(&IndexNumber::ITEMS).copied().unwrap_or_default();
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
    /// Returns whether a write needs a change record for the backup archive. Stays true until the command that ends the
    /// last backup chain is applied, so a record may be written that is never read.
    pub(crate) fn is_archived(&self) -> bool {
        !self.state().parts.archive.chains.is_empty() || self.in_flight().archive.keeps.is_some()
    }

    /// Marks a command's change records as backdated if their item versions use the other regions' time, and that time
    /// lags behind `now`. Otherwise the backup archive would date the changes before backup barriers that it has
    /// already completed.
    pub(crate) fn mark_backdated(&self, effects: &mut Effects, now: Timestamp) {
        let is_ahead = |agreed_ms: u64| now.wall_ms.saturating_sub(agreed_ms) > CLOCK_SKEW_MS_MAX;
        if self.regions_ms.is_some_and(is_ahead) {
            let records = effects.items.iter_mut().map(|item| &mut item.change).chain([&mut effects.change]);
            records.flatten().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        }
    }
}

impl Effects {
    /// Marks the change record of a replicated write or an anti-entropy repair as backdated, so that the backup archive
    /// dates it by its apply time. The item's version cannot be used: it may be this region's own, and the other region
    /// may have left the global table before the archive reads the record.
    pub(crate) fn backdated(mut self) -> Effects {
        self.change.iter_mut().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        self
    }
}
