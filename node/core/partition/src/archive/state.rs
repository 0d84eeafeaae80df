//! The progress of each backup chain (a base snapshot plus the later changes) in a partition.
//!
//! The state stays small: a table has only a few chains at a time, and a base snapshot has one file per several
//! megabytes of the partition.

use crate::{
    keys::tag,
    parts::{ApplyContext, InFlight, Merge, Part, Split, stored},
    state::{PartitionState, Progress},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::archive::ChainId;
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber,
    archive::{ArchiveLog, BaseSnapshotProgress, ChainCursor, LogProgress, MoveChain, RetainChains},
    resize::Drain,
};
use stator_format::first_version;
use stator_mutants::{Mutant, is};
use stator_rows::ReadError;
use std::collections::BTreeMap;

/// A partition's replicated state for backups, restores and imports.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Archive {
    /// The highest backup chain id that the partition has seen.
    last: ChainId,
    /// The progress of each active backup chain.
    pub chains: BTreeMap<ChainId, ChainCursor>,
    /// The latest point in time that a backup has fixed with a barrier command, in milliseconds since the Unix epoch.
    pub barrier_ms: u64,
    pub(super) is_sealed: bool,
}

/// A replicated change to a partition's [`Archive`] state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// Starts and ends backup chains, each of which is a base snapshot plus the later changes.
    Keep(RetainChains),
    /// Fixes a point in time for a backup, so that new writes get later timestamps. In milliseconds since the Unix
    /// epoch.
    Barrier(u64),
    /// Saves a backup chain's progress.
    Move(MoveChain),
    /// Marks a restore or import as complete.
    Seal,
}

first_version!(1, Archive => "partition's archive state", ArchiveChange => "change of a partition's archive state");

/// Tracks two Raft entries that are proposed but not applied yet: the latest that may start a backup chain, and the
/// latest that completes a restore or import.
#[derive(Debug, Default)]
pub struct ArchiveInFlight {
    pub(super) keeps: Option<EntryNumber>,
    pub(super) seals: Option<EntryNumber>,
}

impl InFlight<ArchiveChange> for ArchiveInFlight {
    fn add(&mut self, entry: EntryNumber, change: &ArchiveChange) {
        match change {
            ArchiveChange::Keep(keep) if !keep.chains.is_empty() => self.keeps = Some(entry),
            ArchiveChange::Seal => self.seals = Some(entry),
            ArchiveChange::Keep(_) | ArchiveChange::Barrier(_) | ArchiveChange::Move(_) => {}
        }
    }

    fn release(&mut self, applied: EntryNumber) {
        self.keeps.take_if(|entry| *entry <= applied);
        self.seals.take_if(|entry| *entry <= applied);
    }
}

impl PartitionState {
    /// Returns the approximate size in bytes of the change records that the backup chain has not stored yet.
    pub fn unstored_bytes(&self, chain: &ChainCursor) -> u64 {
        self.change_log().estimate_after(chain.log.up_to, self.last_change())
    }

    /// Returns the partition's state for backups, restores and imports.
    pub fn archive(&self) -> &Archive {
        &self.parts.archive
    }
}

impl Archive {
    fn keep(&mut self, RetainChains { last, chains }: RetainChains, after: SequenceNumber) {
        self.chains.retain(|chain, _| *chain > last || chains.contains(chain));
        for chain in chains.into_iter().filter(|chain| *chain > self.last) {
            let (log, base_snapshot) =
                (LogProgress { up_to: after, ..LogProgress::default() }, BaseSnapshotProgress::UpTo(Bytes::new()));
            self.chains.insert(chain, ChainCursor { after, log, files: Vec::new(), base_snapshot });
        }
        self.last = self.last.max(last);
    }

    fn move_chain(&mut self, moved: MoveChain) {
        match moved {
            MoveChain::BaseSnapshot { chain, files, file, to } => {
                let is_continuation = |cursor: &&mut ChainCursor| {
                    cursor.files.len() == files && matches!(cursor.base_snapshot, BaseSnapshotProgress::UpTo(_))
                };
                if let Some(cursor) = self.chains.get_mut(&chain).filter(is_continuation) {
                    cursor.files.extend(file);
                    cursor.base_snapshot = to;
                }
            }
            MoveChain::Log { chain, from, to } => {
                if let Some(cursor) = self.chains.get_mut(&chain).filter(|cursor| cursor.log == from) {
                    cursor.log = to;
                }
            }
            MoveChain::End { chain } => drop(self.chains.remove(&chain)),
        }
    }

    /// Returns the state of a successor that takes over from `sources`, together with `siblings - 1` others.
    ///
    /// It continues each chain after the sources' last record. A chain that lacks a source or a base snapshot has
    /// ended, because the catalog plans no resize while an active chain has no manifest.
    fn inherit(sources: &[(&Archive, &Progress)], siblings: u64) -> Archive {
        let (mut successor, mut after, mut latest_ms) = (Archive::default(), SequenceNumber(0), 0);
        for (source, progress) in sources {
            successor.last = successor.last.max(source.last);
            successor.barrier_ms = successor.barrier_ms.max(source.barrier_ms);
            successor.is_sealed |= source.is_sealed;
            after = after.max(progress.last_change);
            // The sources place no more barriers, so the successor must place one after their last change.
            latest_ms = latest_ms.max(progress.last_timestamp.wall_ms);
        }
        let inherit_cursor = |chain: &ChainId| {
            let mut log = LogProgress { up_to: after, resolved_ms: u64::MAX, latest_ms, segments: 0, bytes: 0 };
            for (source, _) in sources {
                let cursor = source.chains.get(chain).filter(|cursor| cursor.snapshot_consistent_at().is_some())?;
                log.resolved_ms = log.resolved_ms.min(cursor.log.resolved_ms);
                log.bytes += cursor.log.bytes / siblings;
            }
            let base_snapshot = BaseSnapshotProgress::Done { read_at: after };
            Some((*chain, ChainCursor { after, log, files: Vec::new(), base_snapshot }))
        };
        let chains = sources.iter().flat_map(|(source, _)| source.chains.keys());
        Archive { chains: chains.filter_map(inherit_cursor).collect(), ..successor }
    }
}

impl Part for Archive {
    const TAGS: &'static [u8] = &[tag::ARCHIVE];
    type Change = ArchiveChange;
    type InFlight = ArchiveInFlight;
    /// The partition's backup progress for the reads that describe it, and `None` for all other reads.
    type Read = Option<Box<ArchiveLog>>;

    fn load_row(&mut self, _tag: u8, _rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        *self = stored(value)?;
        Ok(())
    }

    fn for_reads(&self) -> Self::Read {
        None
    }

    fn apply(&mut self, change: ArchiveChange, at: &mut ApplyContext<'_>) {
        match change {
            ArchiveChange::Keep(keep) => self.keep(keep, at.progress.last_change),
            ArchiveChange::Barrier(at_ms) => self.barrier_ms = self.barrier_ms.max(at_ms),
            ArchiveChange::Move(moved) => self.move_chain(moved),
            ArchiveChange::Seal => self.is_sealed = true,
        }
        at.put(tag::ARCHIVE, &[], self);
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        if std::mem::take(self) != Archive::default() {
            at.delete(tag::ARCHIVE, &[]);
        }
    }

    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        self.chains.values().map(|cursor| cursor.log.up_to).min()
    }

    fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
        self.chains.values().any(|cursor| {
            let LogProgress { up_to, resolved_ms, latest_ms, .. } = cursor.log;
            cursor.snapshot_consistent_at().is_none()
                || up_to < last_change
                || resolved_ms < self.barrier_ms.max(latest_ms)
        })
    }

    fn split(&self, at: &Split) -> (Archive, Archive) {
        let mut half = Archive::inherit(&[(self, &at.progress)], 2);
        half.chains.retain(|_, _| !is(Mutant::SplitDropsChains));
        (half.clone(), half)
    }

    fn merge(left: &Archive, right: &Archive, at: &Merge) -> Archive {
        Archive::inherit(&[(left, &at.left), (right, &at.right)], 1)
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        if *self != Archive::default() {
            at.put(tag::ARCHIVE, &[], self);
        }
    }

    /// A retired partition keeps each cursor until [`MoveChain::End`] drops it.
    fn is_drained(&self, consumer: Drain, _progress: &Progress) -> bool {
        match consumer {
            Drain::Chain(chain) => !self.chains.contains_key(&chain),
            Drain::All => self.chains.is_empty(),
            _ => true,
        }
    }
}
