//! Reclaims disk space by deleting the oldest segment once it holds no live data.
//!
//! Only the oldest segment is ever deleted, because records affect the data in older segments. For example, a
//! truncation record must outlive the entries that it removed. The segment's votes and purge markers are first
//! rewritten to the newest segment. Its entries are normally left until they are purged. If the log holds more dead
//! than live bytes, they are rewritten too, a few with each batch, so that an idle replica cannot pin the segments
//! filled by busy ones. The same happens to a segment that is plain or has an old data key while encryption is on,
//! unless the disk is nearly full, and to a damaged segment and all before it. A damaged entry cannot be rewritten, so
//! its segment stays until it is purged.

#[cfg(test)]
mod tests;

use super::{
    QueuedRecord, State,
    index::{EntryRun, EntrySource},
    load_entries,
    record::Change,
    writer::Writer,
};
use stator_environment::DiskError;
use std::time::{Duration, Instant};

/// Approximate limit on the bytes of entries that are copied out of an old segment per batch.
const MOVE_BYTES_MAX: usize = 1 << 20;
/// Delay between attempts to rewrite the entries of a segment in which one is damaged.
const DAMAGE_RETRY_DELAY: Duration = Duration::from_secs(1);

enum ReclaimStep {
    Nothing,
    Drop(u32),
    Move(u32, Vec<(EntryRun, Vec<(u64, EntrySource)>)>),
}

impl Writer {
    /// Deletes obsolete segments, or queues the live records of the oldest segment for rewriting. Called between
    /// batches.
    pub(super) fn reclaim(&mut self) -> Result<(), DiskError> {
        let is_requested = self.active.number < self.shared.state.lock().replace_before;
        let is_damaged = self.shared.state.lock().damaged_segment == Some(self.active.number);
        if is_damaged || self.should_rewrite(is_requested, self.active.cipher.as_ref().map(|cipher| cipher.id().key)) {
            self.roll_over(0)?;
        }
        while self.written >= self.reclaim_after {
            match self.next_step() {
                ReclaimStep::Nothing => return Ok(()),
                ReclaimStep::Drop(number) => {
                    // The records that made the segment obsolete must be durable before it is deleted.
                    self.sync()?;
                    self.moved_up_to = None;
                    if let Some(segment) = self.shared.state.lock().index.segments.remove(&number) {
                        self.file_worker.remove(segment);
                    }
                }
                ReclaimStep::Move(number, runs) if runs.is_empty() => {
                    tracing::error!(
                        segment = number,
                        "internal error: cannot free a Raft log segment, because it is counted as in use but no log \
                         entry refers to it"
                    );
                    self.moved_up_to = None;
                    return Ok(());
                }
                ReclaimStep::Move(number, runs) => match self.move_entries(runs) {
                    Err(DiskError::Damaged(reason)) => {
                        self.shared.state.lock().record_damage(number, &reason);
                        self.reclaim_paused_until = Some(Instant::now() + DAMAGE_RETRY_DELAY);
                        return Ok(());
                    }
                    moved => moved?,
                },
            }
        }
        Ok(())
    }

    fn next_step(&mut self) -> ReclaimStep {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        let (size, live) = (state.index.bytes(), state.index.live_bytes());
        let Some((&number, oldest)) = state.index.segments.first_key_value() else { return ReclaimStep::Nothing };
        if number == self.active.number || state.stopping {
            return ReclaimStep::Nothing;
        }
        if oldest.live_bytes > 0 {
            let dead = size.saturating_sub(live);
            let is_needed = dead > live.max(2 * self.segment_bytes)
                || state.damaged_segment >= Some(number)
                || self.should_rewrite(number < state.replace_before, oldest.data_key());
            if !is_needed || self.reclaim_paused_until.is_some_and(|until| Instant::now() < until) {
                return ReclaimStep::Nothing;
            }
            let runs = state.index.live_runs_in(number, self.moved_up_to, MOVE_BYTES_MAX);
            let with_sources = |run: EntryRun| {
                let sources =
                    state.index.read(run.replica, run.first, run.first + run.locations.len() as u64, usize::MAX);
                (run, sources)
            };
            return ReclaimStep::Move(number, runs.into_iter().map(with_sources).collect());
        }
        if oldest.released_at > self.written {
            return ReclaimStep::Nothing;
        }
        let kept = state.index.metadata_records_in(number);
        if kept.is_empty() {
            return ReclaimStep::Drop(number);
        }
        for (replica, change) in kept {
            self.reclaim_after = state.enqueue_rewrite(replica, change, None);
        }
        ReclaimStep::Nothing
    }

    /// Queues entries for rewriting to the newest segment, skipping any that were removed in the meantime.
    fn move_entries(&mut self, runs: Vec<(EntryRun, Vec<(u64, EntrySource)>)>) -> Result<(), DiskError> {
        for (run, sources) in runs {
            let entries = load_entries(sources)?;
            let mut state = self.shared.state.lock();
            self.moved_up_to = Some(run.replica);
            let still_there = entries.into_iter().zip(&run.locations);
            let still_there = still_there.filter(|((index, _), from)| state.index.is_at(run.replica, *index, **from));
            for ((first, entry), from) in still_there.collect::<Vec<_>>() {
                let change = Change::Entries { first, entries: vec![entry] };
                self.reclaim_after = state.enqueue_rewrite(run.replica, change, Some(vec![*from]));
            }
        }
        Ok(())
    }
}

impl State {
    /// Queues a record that rewrites existing data and does not change the log's visible state. Returns its sequence
    /// number.
    fn enqueue_rewrite(
        &mut self,
        replica: stator_item::ReplicaId,
        change: Change,
        moved_from: Option<Vec<super::Location>>,
    ) -> u64 {
        self.sequence += 1;
        let sequence = self.sequence;
        self.enqueue(QueuedRecord { replica, change, sequence, moved_from, refused: None, done: None });
        sequence
    }
}
