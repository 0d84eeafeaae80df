//! Tombstones go by knowledge, not by age: one is dropped when every other region has it, and has sent all that it wrote before. Then no write
//! can come any more that only the tombstone would keep out.

use super::{
    feeds::{RegionsChange, SentTo},
    tombstones,
};
use crate::{
    command::{Answer, Read, Write, answered},
    effects::{Effects, RowWrite},
    evaluate::{Outcome, Reading, Turn},
    global_indexes::Backfill,
    parts::PartChange,
    reply::{Refusal, Reply},
    rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until},
    state::ReadState,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, TokenRange};
use stator_item::{RegionId, Token, key};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Most tombstones of one command.
const DROPPED_MAX: usize = 512;
/// Most tombstones that one read looks at.
const LOOKED_AT_MAX: usize = 20_000;
/// Ranges of tokens that are remembered of a region: it may have other partitions than this one, and they may be split.
const RANGES_MAX: usize = 4_096;

/// Everything that a region wrote among these tokens has come, if its version is lower than that time, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Watermark {
    pub region: RegionId,
    /// Of the partition there.
    pub tokens: TokenRange,
    pub up_to_ms: u64,
}

/// Asks for tombstones that are needed no more, behind a row key; an empty one: from the first on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadOldTombstones {
    pub after: Bytes,
}

/// Row keys, and where to go on; `None`: nothing is behind them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OldTombstones {
    pub row_keys: Vec<Bytes>,
    pub next: Option<Bytes>,
}

/// Drops those tombstones of a read that are still needed no more.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DropTombstones {
    pub row_keys: Vec<Bytes>,
}

answered!(Watermark, Done);
answered!(ReadOldTombstones, OldTombstones(OldTombstones));
answered!(DropTombstones, Done);

/// What has come of each region, by its ranges of tokens.
pub(super) type Watermarks = BTreeMap<RegionId, Vec<(TokenRange, u64)>>;

impl Write for Watermark {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let state = reading.state();
        let is_known = state.parts.regions.sent_to(self.region).is_some();
        let concerns = self.tokens.intersection(&state.tokens()).is_some();
        Ok(turn.done(Ok((is_known && concerns).then_some(PartChange::Regions(RegionsChange::Hear(*self))))))
    }
}

/// Notes a watermark in place of those that it covers.
pub(super) fn note(watermarks: &mut Watermarks, Watermark { region, tokens, up_to_ms }: Watermark) {
    let of_region = watermarks.entry(region).or_default();
    let is_covered = |range: &TokenRange, ms: u64| tokens.intersection(range) == Some(*range) && ms <= up_to_ms;
    of_region.retain(|(range, ms)| !is_covered(range, *ms));
    if of_region.len() < RANGES_MAX {
        of_region.push((tokens, up_to_ms));
    }
}

/// The time up to which everything has come among these tokens; 0: it is not known of all of them.
fn heard_ms(of_region: &[(TokenRange, u64)], tokens: TokenRange) -> u64 {
    let mut starts = vec![tokens.first];
    for (range, _) in of_region {
        let next = range.last.0.checked_add(1).map(Token);
        starts.extend([Some(range.first), next].into_iter().flatten().filter(|start| tokens.contains(*start)));
    }
    // Between two of these places no range begins or ends.
    let heard_at = |start: &Token| {
        let there = of_region.iter().filter(|(range, _)| range.contains(*start));
        there.map(|(_, ms)| *ms).max().unwrap_or(0)
    };
    starts.iter().map(heard_at).min().unwrap_or(0)
}

/// Tombstones with a lower version than this, in milliseconds since 1970, are needed no more.
pub(super) fn needed_from_ms(sent: &BTreeMap<RegionId, SentTo>, watermarks: &Watermarks, tokens: TokenRange) -> u64 {
    if is(Mutant::DropTombstonesEarly) {
        return u64::MAX;
    }
    let of_region = |(region, sent): (&RegionId, &SentTo)| {
        let has_ms = if sent.copied == Backfill::Done { sent.watermark_ms } else { 0 };
        has_ms.min(watermarks.get(region).map_or(0, |of_region| heard_ms(of_region, tokens)))
    };
    sent.iter().map(of_region).min().unwrap_or(0)
}

impl Read for ReadOldTombstones {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        if let Err(refusal) = state.table() {
            return Ok(Err(refusal));
        }
        let needed_from_ms = state.parts.regions.needed_from_ms(state.progress.tokens);
        let mut bounds = tombstones::bounds(state.progress.table, state.progress.tokens);
        if needed_from_ms == 0 {
            return Ok(Ok(Reply::OldTombstones(OldTombstones::default())));
        }
        if !self.after.is_empty() {
            bounds.0 = key::successor(&self.after);
        }
        let (mut old, mut looked_at) = (OldTombstones::default(), 0);
        visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
            if tombstones::version(stored)?.wall_ms < needed_from_ms {
                old.row_keys.push(Bytes::copy_from_slice(row_key));
            }
            looked_at += 1;
            if old.row_keys.len() >= DROPPED_MAX || looked_at >= LOOKED_AT_MAX {
                old.next = Some(Bytes::copy_from_slice(row_key));
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Ok(Reply::OldTombstones(old)))
    }
}

impl Write for DropTombstones {
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        self.row_keys.iter().map(|row_key| row_key.to_vec()).collect()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        if self.row_keys.len() > DROPPED_MAX {
            return Ok(turn.refused(Refusal::Invalid("a command drops fewer tombstones".to_owned())));
        }
        let state = reading.state();
        let needed_from_ms = state.parts.regions.needed_from_ms(state.tokens());
        let mut effects = Effects::default();
        for row_key in self.row_keys.iter().filter(|row_key| tombstones::is_tombstone(row_key)) {
            // The item may have been written and deleted again since.
            let Some(stored) = reading.row(row_key)? else { continue };
            if tombstones::version(&stored)?.wall_ms < needed_from_ms {
                effects.rows.push(RowWrite { key: row_key.clone(), value: None });
            }
        }
        let has_effects = !effects.rows.is_empty();
        Ok((has_effects.then_some(effects), turn.timestamp, Ok(Reply::Done)))
    }
}
