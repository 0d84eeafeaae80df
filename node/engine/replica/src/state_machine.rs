//! Applies committed entries identically on every replica. Rows, change records and the applied position are written in
//! one batch.

use crate::{
    claims::Claim,
    rows,
    shared::{AppliedNotice, Shared},
    snapshot::{self, Sink, Source},
};
use bytes::Bytes;
use stator_consensus::{Applied, Committed, LogPosition, SnapshotSink, SnapshotSource, StateMachine};
use stator_environment::{DiskError, Family, Reservation, WriteBatch, disk::Write};
use stator_mutants::Mutant;
use stator_partition::{Outcome, PartitionState, apply::apply, codec, keys};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Format version, stored as the first byte of the row that holds the applied position.
const APPLIED_VERSION: u8 = 1;

pub(crate) fn encode_applied(applied: &Applied) -> Bytes {
    let mut bytes = vec![APPLIED_VERSION];
    let position = applied.position.map_or([0; 16], |position| {
        let mut both = [0; 16];
        both[..8].copy_from_slice(&position.term.to_be_bytes());
        both[8..].copy_from_slice(&position.index.to_be_bytes());
        both
    });
    bytes.push(u8::from(applied.position.is_some()));
    bytes.extend_from_slice(&position);
    bytes.extend_from_slice(&applied.membership);
    bytes.into()
}

pub(crate) fn decode_applied(bytes: &[u8]) -> Result<Applied, DiskError> {
    let damaged = || DiskError::Damaged("the stored applied log position cannot be decoded".to_owned());
    let (head, membership) = bytes.split_first_chunk::<18>().ok_or_else(damaged)?;
    let [version, is_some, position @ ..] = head;
    if *version != APPLIED_VERSION {
        return Err(damaged());
    }
    let (term, index) = position.split_at(8);
    let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).map_err(|_| damaged());
    let position = match is_some {
        0 => None,
        _ => Some(LogPosition { term: number(term)?, index: number(index)? }),
    };
    Ok(Applied { position, membership: Bytes::copy_from_slice(membership) })
}

/// The Raft state machine of a partition.
pub(crate) struct PartitionStateMachine {
    pub shared: Arc<Shared>,
    /// Whether this replica's leader task must be notified of applied log entries.
    pub leads: Arc<AtomicBool>,
}

impl PartitionStateMachine {
    /// Applies one entry to the state and adds its writes to the batch. Returns `None` for Raft-internal entries.
    fn apply_one(
        &self,
        committed: &Committed,
        state: &mut PartitionState,
        batch: &mut WriteBatch,
    ) -> Result<Option<AppliedNotice>, DiskError> {
        let Some(payload) = &committed.payload else { return Ok(None) };
        let entry = codec::decode_entry(payload).map_err(|error| {
            DiskError::Damaged(format!(
                "entry {} of partition {} cannot be read, so this replica stops applying its log: {error}",
                committed.position.index, self.shared.partition
            ))
        })?;
        let (term, number, commands) = (entry.term, entry.number, entry.effects.len());
        self.shared.request_tokens.hold_tokens_of(&entry, || self.shared.environment.clock.elapsed());
        let applied = apply(entry, committed.position.term, state);
        let had_effect = applied.outcome == Outcome::HadEffect;
        self.shared.metrics.applied(had_effect, commands);
        if state.has_expiries()
            && let Some(second) = applied.writes.soonest_expiry_s()
        {
            // Lower the partition's earliest TTL expiry time while holding the state lock, to avoid a race with
            // `Replica::start_expiry_pass`, which raises that time under the same lock.
            self.shared.due.no_expiry_before_s.fetch_min(second, Ordering::AcqRel);
        }
        self.shared.due.messages.record(state.table(), &applied.writes, &*self.shared.environment.clock);
        self.shared.vector_codes().apply(&applied.writes);
        rows::add_to(batch, applied.writes);
        Ok(Some(AppliedNotice { term, number, had_effect }))
    }

    /// Marks the claim as final if the applied entries have retired the partition, so that the node builds the
    /// successors.
    fn follow_retirement(&self, state: &PartitionState) {
        let retirement = &self.shared.retirement;
        let was_retired = retirement.is_retired();
        retirement.follow(state);
        if retirement.is_retired()
            && !was_retired
            && let Some(range) = self.shared.claimed_items()
        {
            retirement.claims.set(self.shared.partition, Claim::Final(range));
        }
    }

    fn apply_all(&self, entries: &[Committed]) -> Result<(), DiskError> {
        let Some(last) = entries.last().map(|entry| entry.position) else { return Ok(()) };
        let mut batch = WriteBatch::default();
        let mut notices = Vec::with_capacity(entries.len());
        // Hold the state lock until the rows are written. Otherwise a retried command could be answered from the
        // in-memory state before the first attempt's write is readable.
        let mut state = self.shared.state.write();
        let before = self.shared.progress.borrow().position;
        debug_assert!(before.is_none_or(|before| before < last), "entries are applied in order");
        if before.is_none() {
            rows::add_to(&mut batch, state.first_rows());
            rows::put_owner(&mut batch, self.shared.partition, self.shared.replica);
        }
        let mut membership = self.shared.applied().membership;
        for committed in entries {
            if let Some(changed) = &committed.membership {
                membership = changed.clone();
            }
            notices.extend(self.apply_one(committed, &mut state, &mut batch)?);
        }
        let applied = Applied { position: Some(last), membership };
        if stator_mutants::is(Mutant::AppliedIndexBeforeRows) {
            let mut apart = WriteBatch::default();
            apart.put(Family::State, keys::applied_key(self.shared.partition), encode_applied(&applied));
            self.shared.rows.write(apart)?;
        }
        batch.put(Family::State, keys::applied_key(self.shared.partition), encode_applied(&applied));
        let apart = match stator_mutants::is(Mutant::ChangeRecordOutsideBatch) {
            true => batch.writes.extract_if(.., is_change_record).collect(),
            false => Vec::new(),
        };
        self.shared.rows.write(batch)?;
        if !apart.is_empty() {
            self.shared.rows.write(WriteBatch { writes: apart })?;
        }
        self.follow_retirement(&state);
        self.shared.set_applied(applied);
        self.shared.publish_feed_status(&state);
        self.shared.request_tokens.set(state.has_requests());
        drop(state);
        self.shared.notify(notices, self.leads.load(Ordering::Acquire));
        Ok(())
    }
}

fn is_change_record(write: &mut Write) -> bool {
    matches!(write, Write::Put { family: Family::Changes, .. })
}

impl StateMachine for PartitionStateMachine {
    fn applied(&self) -> Result<Applied, DiskError> {
        Ok(self.shared.applied())
    }

    fn apply(&self, entries: Vec<Committed>) -> Result<(), DiskError> {
        // After an error, the in-memory state may be partly updated and must not be served.
        self.apply_all(&entries).inspect_err(|_| self.shared.set_broken())
    }

    fn write_delay(&self) -> Duration {
        self.shared.rows.write_delay()
    }

    fn durable(&self) -> Result<Option<LogPosition>, DiskError> {
        if self.shared.is_installing() {
            return Ok(None);
        }
        if stator_mutants::is(Mutant::PurgeTooEarly) {
            return Ok(self.shared.applied().position);
        }
        let stored = self.shared.rows.get_durable(Family::State, &keys::applied_key(self.shared.partition))?;
        // Check for a resize after the read, so that the position is not from after an entry that the check missed.
        match stored.filter(|_| !self.shared.retirement.holds_log(&self.shared.state.read())) {
            Some(stored) => Ok(decode_applied(&stored)?.position),
            None => Ok(None),
        }
    }

    fn may_quiesce(&self) -> bool {
        !self.shared.state.read().has_unconsumed_changes()
    }

    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        // Hold the state lock, so that the view of the rows matches the applied position.
        let state = self.shared.state.read();
        let view = self.shared.rows.view()?;
        let applied = self.shared.applied();
        Ok(Arc::new(Source {
            rows: Some(self.shared.rows.clone()),
            view,
            applied,
            ranges: self.shared.snapshot_ranges(&state),
        }))
    }

    fn reserve(&self, bytes: u64, is_discarded: bool) -> Result<Option<Reservation>, DiskError> {
        let rows = &*self.shared.rows;
        match rows.space().reserve(bytes, snapshot::size(rows, &self.shared.every_range())) {
            Err(_) if is_discarded => rows.space().reserve_replacement(bytes).map(Some),
            reserved => reserved.map(Some),
        }
    }

    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError> {
        Ok(Box::new(Sink::begin(self.shared.clone())?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applied_log_position_encoding_round_trips_and_rejects_corrupt_bytes() {
        for position in [None, Some(LogPosition { term: 7, index: u64::MAX })] {
            let applied = Applied { position, membership: Bytes::from_static(b"members") };
            assert_eq!(decode_applied(&encode_applied(&applied)).unwrap(), applied);
        }
        assert!(decode_applied(b"").is_err());
        assert!(decode_applied(&[9; 18]).is_err());
    }
}
