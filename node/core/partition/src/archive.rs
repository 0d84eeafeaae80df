//! What a partition does for the archive: it keeps its changes for each chain, is cut at moments, and is loaded by restores and imports.
//!
//! Guarantees: after a [`Cut`] nothing happens at or before its time, but for transactions whose intents stood then. From its
//! [`KeepChains`] on, a chain finds every change in the log until it has stored it. After [`Seal`] no [`Fill`] has an effect.

mod fill;
mod read;
mod state;
#[cfg(test)]
mod tests;

pub use fill::{FILL_BYTES_MAX, FILL_ITEMS_MAX, Fill, Seal};
pub use read::{ArchiveStatus, Changes, CopyPage, ItemChange, ReadChanges, ReadCopy, Row, ShowArchive};
pub use state::{Archive, ArchiveChange, ChainCursor, CopyFile, CopyProgress, LogProgress};

use crate::{
    command::{Write, answered},
    effects::Effects,
    evaluate::{Outcome, Reading, Turn},
    parts::PartChange,
    regions::CLOCKS_APART_MS_MAX,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use serde::{Deserialize, Serialize};
use stator_catalog::archive::{ChainId, Moment};
use stator_changelog::ChangeRecord;
use stator_item::{IndexNumber, Timestamp};
use stator_mutants::{Mutant, is};
use std::collections::BTreeSet;

/// Tells a partition for which chains it keeps its changes. Ids only grow and no chain begins twice, so a late one changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeepChains {
    /// The last id that was given out: nothing is said of later chains.
    pub last: ChainId,
    pub chains: BTreeSet<ChainId>,
}

/// Ends a millisecond: whatever is written from now on is later. The chains then store all that has happened up to it. The answer's time is
/// the partition's own, if that was further.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cut {
    pub at_ms: u64,
}

/// Saves what the archive has taken. It has no effect unless it goes on from where the chain stands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MoveChain {
    /// The copy had `files` files before; `file` is one more.
    Copy {
        chain: ChainId,
        files: usize,
        file: Option<CopyFile>,
        to: CopyProgress,
    },
    Log {
        chain: ChainId,
        from: LogProgress,
        to: LogProgress,
    },
}

answered!(KeepChains, Done);
answered!(Cut, Moment(Moment));
answered!(MoveChain, Done);

fn changed(turn: &Turn<'_>, reading: &mut Reading<'_>, change: ArchiveChange) -> Outcome {
    turn.done(if reading.is_closed() { Err(Refusal::NoSuchTable) } else { Ok(Some(PartChange::Archive(change))) })
}

impl Write for KeepChains {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(turn, reading, ArchiveChange::Keep(self.clone())))
    }
}

impl Write for MoveChain {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(turn, reading, ArchiveChange::Move(self.clone())))
    }
}

impl Write for Cut {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        let state = reading.state();
        let count = state.counts.get(&IndexNumber::ITEMS).copied().unwrap_or_default();
        let at_ms = self.at_ms.max(reading.last_timestamp().wall_ms);
        let reply = Ok(Reply::Moment(Moment { at_ms, items: count.items, bytes: count.bytes }));
        if self.at_ms <= state.parts.archive.cut_ms {
            return Ok((None, turn.timestamp, reply));
        }
        let lifted = reading.last_timestamp().next(self.at_ms.saturating_add(1), turn.now.node);
        let timestamp = if is(Mutant::CutWithoutLifting) { turn.timestamp } else { turn.timestamp.max(lifted) };
        let parts = vec![PartChange::Archive(ArchiveChange::Cut(self.at_ms))];
        Ok((Some(Effects { parts, ..Effects::default() }), timestamp, reply))
    }
}

impl Reading<'_> {
    /// Whether a write needs a change record for the archive. While an end is in flight, one is written that nobody reads.
    pub(crate) fn is_archived(&self) -> bool {
        !self.state().parts.archive.chains.is_empty() || self.in_flight().archive.keeps.is_some()
    }

    /// Marks the change records of a command at `now` if their versions have the earlier time of other regions. The
    /// archive would otherwise date them before cuts that are already settled.
    pub(crate) fn mark_backdated(&self, effects: &mut Effects, now: Timestamp) {
        let is_ahead = |agreed_ms: u64| now.wall_ms.saturating_sub(agreed_ms) > CLOCKS_APART_MS_MAX;
        if self.regions_ms.is_some_and(is_ahead) {
            let records = effects.items.iter_mut().map(|item| &mut item.change).chain([&mut effects.change]);
            records.flatten().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        }
    }
}

impl Effects {
    /// Marks the change record of a merge or repair. Its version cannot date it: the version may be this region's own,
    /// and the other region may have left before the archive reads the record.
    pub(crate) fn backdated(mut self) -> Effects {
        self.change.iter_mut().for_each(|record| record.origin = ChangeRecord::BACKDATED);
        self
    }
}
