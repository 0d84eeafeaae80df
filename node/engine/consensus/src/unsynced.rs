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
