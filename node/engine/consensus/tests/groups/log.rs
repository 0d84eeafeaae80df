//! An in-memory Raft log for tests. It tracks which writes are durable, and a simulated crash discards the rest.

#![allow(dead_code, reason = "the unit tests also include this file and use different parts of it")]

use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{DiskError, DoneCallback, RaftLog, ReplicaLogState};
use stator_item::ReplicaId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

#[derive(Clone, Default)]
struct Contents(BTreeMap<ReplicaId, ReplicaLog>);

#[derive(Clone, Default)]
struct ReplicaLog {
    vote: Option<Bytes>,
    purged: Option<(u64, Bytes)>,
    entries: BTreeMap<u64, Bytes>,
}

#[derive(Default)]
struct Inner {
    volatile: Contents,
    durable: Contents,
    /// Incremented by each crash, so that syncs in flight during a crash never complete.
    generation: u64,
    /// The fault injected into every sync, or `None` if syncs succeed.
    fault: Option<Fault>,
    /// Number of further writes that reach the log before a simulated power failure. `None` means no limit.
    changes_left: Option<u32>,
}

#[derive(Clone, Copy)]
pub enum Fault {
    Hangs,
    Fails,
}

#[derive(Clone, Default)]
pub struct MemoryLog(Arc<Mutex<Inner>>);

/// Duration of a simulated fsync.
const SYNC_DURATION: Duration = Duration::from_millis(1);

impl MemoryLog {
    /// Simulates a crash: discards all writes that are not durable.
    pub fn crash(&self) {
        let mut inner = self.0.lock();
        inner.volatile = inner.durable.clone();
        inner.generation += 1;
        (inner.fault, inner.changes_left) = (None, None);
    }

    /// Makes every sync hang or fail until the next crash.
    pub fn break_syncs(&self, fault: Fault) {
        self.0.lock().fault = Some(fault);
    }

    /// Accepts `changes` more writes to the log, then silently drops all further writes until the next crash.
    pub fn lose_changes_after(&self, changes: u32) {
        self.0.lock().changes_left = Some(changes);
    }

    pub fn lose_entry(&self, replica: ReplicaId, index: u64) {
        self.change(replica, |replica_log| _ = replica_log.entries.remove(&index));
    }

    /// Returns an independent copy of the log's current contents.
    pub fn copy(&self) -> MemoryLog {
        let inner = self.0.lock();
        let (volatile, durable) = (inner.volatile.clone(), inner.volatile.clone());
        MemoryLog(Arc::new(Mutex::new(Inner { volatile, durable, ..Inner::default() })))
    }

    /// Rolls the log back to `copy`, as if later writes had never become durable.
    pub fn set_back(&self, copy: &MemoryLog) {
        let kept = copy.0.lock().durable.clone();
        let mut inner = self.0.lock();
        inner.volatile = kept.clone();
        inner.durable = kept;
    }

    pub fn first(&self, replica: ReplicaId) -> Option<u64> {
        self.0.lock().volatile.0.get(&replica)?.entries.keys().next().copied()
    }

    /// Makes all writes so far durable after a simulated fsync delay, then calls `done`.
    fn sync(&self, done: DoneCallback) {
        let (snapshot, generation, fault) = {
            let inner = self.0.lock();
            (inner.volatile.clone(), inner.generation, inner.fault)
        };
        let log = self.clone();
        tokio::spawn(async move {
            match fault {
                None => tokio::time::sleep(SYNC_DURATION).await,
                Some(Fault::Hangs) => std::future::pending().await,
                Some(Fault::Fails) => return done(Err(DiskError::Full { action: "sync" })),
            }
            {
                let mut inner = log.0.lock();
                if inner.generation != generation {
                    return;
                }
                inner.durable = snapshot;
            }
            done(Ok(()));
        });
    }

    fn change(&self, replica: ReplicaId, change: impl FnOnce(&mut ReplicaLog)) {
        let mut inner = self.0.lock();
        if inner.changes_left != Some(0) {
            inner.changes_left = inner.changes_left.map(|left| left - 1);
            change(inner.volatile.0.entry(replica).or_default());
        }
    }
}

impl RaftLog for MemoryLog {
    fn replicas(&self) -> Vec<ReplicaId> {
        self.0.lock().volatile.0.keys().copied().collect()
    }

    fn state(&self, replica: ReplicaId) -> ReplicaLogState {
        let inner = self.0.lock();
        let Some(replica_log) = inner.volatile.0.get(&replica) else { return ReplicaLogState::default() };
        ReplicaLogState {
            vote: replica_log.vote.clone(),
            purged: replica_log.purged.clone(),
            last: replica_log.entries.keys().next_back().copied(),
        }
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        self.change(replica, |replica_log| {
            if let (Some((last, _)), Some((first, _))) = (replica_log.entries.last_key_value(), entries.first()) {
                assert_eq!(last + 1, *first, "a gap in the log of replica {replica}");
            }
            replica_log.entries.extend(entries);
        });
        self.sync(done);
    }

    fn save_vote(&self, replica: ReplicaId, vote: Bytes, done: DoneCallback) {
        self.change(replica, |replica_log| replica_log.vote = Some(vote));
        self.sync(done);
    }

    fn truncate_after(&self, replica: ReplicaId, index: u64) {
        self.change(replica, |replica_log| _ = replica_log.entries.split_off(&(index + 1)));
    }

    fn purge(&self, replica: ReplicaId, index: u64, mark: Bytes) {
        self.change(replica, |replica_log| {
            replica_log.entries = replica_log.entries.split_off(&(index + 1));
            replica_log.purged = Some((index, mark));
        });
    }

    fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        let inner = self.0.lock();
        let Some(replica_log) = inner.volatile.0.get(&replica) else { return Ok(Vec::new()) };
        let mut found: Vec<(u64, Bytes)> = Vec::new();
        let mut bytes = 0;
        for (index, entry) in replica_log.entries.range(start..end) {
            bytes += entry.len();
            if *index != start + found.len() as u64 || (bytes > bytes_max && !found.is_empty()) {
                break;
            }
            found.push((*index, entry.clone()));
        }
        Ok(found)
    }

    fn remove(&self, replica: ReplicaId, done: DoneCallback) {
        self.0.lock().volatile.0.remove(&replica);
        self.sync(done);
    }

    fn size(&self) -> u64 {
        let inner = self.0.lock();
        inner
            .volatile
            .0
            .values()
            .flat_map(|replica_log| replica_log.entries.values())
            .map(|entry| entry.len() as u64)
            .sum()
    }
}
