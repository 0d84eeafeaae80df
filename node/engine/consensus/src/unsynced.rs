//! Tracks Raft log writes that are waiting for an fsync.
//!
//! A leader can commit using only its followers' disks, without waiting for its own. Raft itself therefore neither
//! notices a hung disk nor bounds the writes queued for it.

use crate::Settings;
use parking_lot::Mutex;
use stator_environment::{BackgroundBudget, Clock, DoneCallback, Environment};
use stator_item::ReplicaId;
use stator_mutants::Mutant;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// The log counts as busy until this many writes in a row did not follow a pending write of another replica.
const BUSY_WRITES: u8 = 6;

pub(crate) struct UnsyncedWrites {
    clock: Arc<dyn Clock>,
    budget: Arc<BackgroundBudget>,
    stalled_after: Duration,
    bytes_max: usize,
    waiting: Mutex<PendingWrites>,
}

#[derive(Default)]
struct PendingWrites {
    /// The replica and the start time of each pending write, oldest first. The log completes writes in this order.
    writes: VecDeque<(ReplicaId, Duration)>,
    bytes: usize,
    /// The number of further writes for which the log counts as [busy](UnsyncedWrites::is_busy).
    busy_for: u8,
}

impl UnsyncedWrites {
    pub(crate) fn new(environment: &Environment, settings: &Settings) -> Arc<UnsyncedWrites> {
        let stalled_after = Duration::from_millis(settings.stalled_after_ms);
        Arc::new(UnsyncedWrites {
            clock: environment.clock.clone(),
            budget: environment.budget.clone(),
            stalled_after,
            bytes_max: settings.unsynced_bytes_max,
            waiting: Mutex::default(),
        })
    }

    /// Tracks a write of `bytes` bytes as pending until the log calls the returned callback, which wraps `done`.
    pub(crate) fn track(self: &Arc<Self>, replica: ReplicaId, bytes: usize, done: DoneCallback) -> DoneCallback {
        if stator_mutants::is(Mutant::IgnoreStall) {
            return done;
        }
        let mut waiting = self.waiting.lock();
        let now = self.clock.elapsed();
        let overlaps = waiting.writes.back().is_some_and(|(other, _)| *other != replica);
        waiting.busy_for = if overlaps { BUSY_WRITES } else { waiting.busy_for.saturating_sub(1) };
        waiting.writes.push_back((replica, now));
        waiting.bytes += bytes;
        let unsynced = self.clone();
        Box::new(move |result| {
            let mut waiting = unsynced.waiting.lock();
            waiting.writes.pop_front();
            waiting.bytes -= bytes;
            drop(waiting);
            let synced_at = unsynced.clock.elapsed();
            unsynced.budget.record_sync(synced_at.saturating_sub(now), synced_at);
            done(result);
        })
    }

    /// Returns whether several replicas have lately written at the same time, so that waiting for others saves syncs.
    pub(crate) fn is_busy(&self) -> bool {
        self.waiting.lock().busy_for > 0
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.has_waited(self.stalled_after)
    }

    pub(crate) fn has_waited(&self, time: Duration) -> bool {
        self.waiting.lock().writes.front().is_some_and(|(_, oldest)| self.clock.elapsed() >= *oldest + time)
    }

    /// Returns whether a write of `replica` is pending.
    pub(crate) fn includes(&self, replica: ReplicaId) -> bool {
        self.waiting.lock().writes.iter().any(|(writer, _)| *writer == replica)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.lock().bytes >= self.bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_testkit::{TestClock, environment};

    #[tokio::test]
    async fn log_is_busy_only_for_a_few_writes_after_those_of_two_replicas_overlapped() {
        let unsynced = UnsyncedWrites::new(&environment(TestClock::new()), &Settings::default());
        let write = |replica| unsynced.track(ReplicaId(replica), 1, Box::new(drop));
        let same = [write(1), write(1)];
        assert!(!unsynced.is_busy());
        same.into_iter().chain([write(2)]).for_each(|done| done(Ok(())));
        for replica in 0..u64::from(BUSY_WRITES) {
            assert!(unsynced.is_busy());
            write(replica)(Ok(()));
        }
        assert!(!unsynced.is_busy());
    }
}
