//! An in-memory [`RaftLog`]. It tracks the readable state, the durable state, and the writes that are not yet synced.

use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{DiskError, DoneCallback, RaftLog, ReplicaLogState};
use stator_item::ReplicaId;
use std::collections::{BTreeMap, VecDeque};

/// Determines when calls to a [`MemoryLog`] become durable.
pub enum SyncMode {
    /// Every call is durable before it returns, and its `done` callback runs on the caller's thread.
    Immediate,
    /// Calls become durable when [`MemoryLog::sync`] is called. The hook runs whenever the queue of unsynced calls
    /// becomes non-empty. It must schedule the sync and not call the log directly.
    OnDemand(Box<dyn Fn() + Send + Sync>),
}

/// An in-memory Raft log that can simulate a crash: [`MemoryLog::crash`] discards unsynced calls.
pub struct MemoryLog {
    sync_mode: SyncMode,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    visible: Logs,
    durable: Logs,
    waiting: VecDeque<(ReplicaId, Call, Option<DoneCallback>)>,
    failure: Option<DiskError>,
}

type Logs = BTreeMap<ReplicaId, Log>;

#[derive(Clone, Default)]
struct Log {
    vote: Option<Bytes>,
    purged: Option<(u64, Bytes)>,
    entries: BTreeMap<u64, Bytes>,
}

#[derive(Clone)]
enum Call {
    Append(Vec<(u64, Bytes)>),
    Vote(Bytes),
    Truncate(u64),
    Purge(u64, Bytes),
    Remove,
}

impl MemoryLog {
    pub fn new(sync_mode: SyncMode) -> MemoryLog {
        MemoryLog { sync_mode, state: Mutex::default() }
    }

    /// Returns the number of log writes that are not yet durable.
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Makes the `count` oldest unsynced calls durable and runs their `done` callbacks in order. To mimic a disk, read
    /// the number of unsynced calls, sleep for the duration of a sync, and then sync that many.
    pub fn sync(&self, count: usize) {
        let mut dones = Vec::new();
        let mut state = self.state.lock();
        for _ in 0..count {
            let Some((replica, call, done)) = state.waiting.pop_front() else { break };
            let result = state.failure.clone().map_or(Ok(()), Err);
            if result.is_ok() {
                apply(&mut state.durable, replica, call);
            }
            dones.extend(done.map(|done| (done, result)));
        }
        drop(state);
        for (done, result) in dones {
            done(result);
        }
    }

    /// Simulates a crash, which discards unsynced calls without running their `done` callbacks. `survivors` receives
    /// the number of unsynced calls and returns how many of the oldest survive anyway. Clears any injected failure.
    pub fn crash(&self, survivors: impl FnOnce(usize) -> usize) {
        let mut state = self.state.lock();
        // Log writes queued after a failed one never reached the simulated disk. Keeping them would leave a gap in the
        // log.
        let survivors = survivors(state.waiting.len()) * usize::from(state.failure.is_none());
        let lost = std::mem::take(&mut state.waiting);
        for (replica, call, _) in lost.into_iter().take(survivors) {
            apply(&mut state.durable, replica, call);
        }
        state.visible = state.durable.clone();
        state.failure = None;
    }

    /// Erases the log, as if its files had been deleted. Call this only while no node is using the log.
    pub fn wipe(&self) {
        *self.state.lock() = State::default();
    }

    /// Injects a disk failure. From now on, every call fails with `failure` and nothing becomes durable.
    pub fn fail(&self, failure: DiskError) {
        self.state.lock().failure = Some(failure);
    }

    fn call(&self, replica: ReplicaId, call: Call, done: Option<DoneCallback>) {
        let mut state = self.state.lock();
        let refused = match state.failure.clone() {
            Some(failure) => Some(failure),
            None => check(&state.visible, replica, &call).err(),
        };
        if let Some(refused) = refused {
            drop(state);
            return done.into_iter().for_each(|done| done(Err(refused.clone())));
        }
        apply(&mut state.visible, replica, call.clone());
        let first = state.waiting.is_empty();
        state.waiting.push_back((replica, call, done));
        drop(state);
        match &self.sync_mode {
            SyncMode::Immediate => self.sync(usize::MAX),
            SyncMode::OnDemand(hook) if first => hook(),
            SyncMode::OnDemand(_) => {}
        }
    }
}

/// Checks that an append continues the replica's log without a gap or an overlap.
fn check(logs: &Logs, replica: ReplicaId, call: &Call) -> Result<(), DiskError> {
    let (Call::Append(entries), Some(log)) = (call, logs.get(&replica)) else { return Ok(()) };
    let Some((first, _)) = entries.first() else { return Ok(()) };
    let purged = log.purged.as_ref().map(|(index, _)| *index);
    let fits = match log.entries.last_key_value() {
        Some((last, _)) => *first == last + 1,
        None => purged.is_none_or(|purged| *first > purged),
    };
    let reason = || format!("entry {first} does not directly follow the last entry");
    if fits { Ok(()) } else { Err(DiskError::Failed { action: "append to the Raft log", reason: reason() }) }
}

fn apply(logs: &mut Logs, replica: ReplicaId, call: Call) {
    match call {
        Call::Remove => drop(logs.remove(&replica)),
        Call::Append(entries) => logs.entry(replica).or_default().entries.extend(entries),
        Call::Vote(vote) => logs.entry(replica).or_default().vote = Some(vote),
        Call::Truncate(index) => {
            if let Some(log) = logs.get_mut(&replica) {
                log.entries.split_off(&index.saturating_add(1));
            }
        }
        Call::Purge(index, mark) => {
            let log = logs.entry(replica).or_default();
            if log.purged.as_ref().is_none_or(|(purged, _)| *purged <= index) {
                log.purged = Some((index, mark));
                log.entries = log.entries.split_off(&index.saturating_add(1));
            }
        }
    }
}

impl RaftLog for MemoryLog {
    fn replicas(&self) -> Vec<ReplicaId> {
        let state = self.state.lock();
        let has_state = |log: &Log| log.vote.is_some() || log.purged.is_some() || !log.entries.is_empty();
        state.visible.iter().filter(|(_, log)| has_state(log)).map(|(replica, _)| *replica).collect()
    }

    fn state(&self, replica: ReplicaId) -> ReplicaLogState {
        let state = self.state.lock();
        let Some(log) = state.visible.get(&replica) else { return ReplicaLogState::default() };
        let last = log.entries.last_key_value().map(|(index, _)| *index);
        ReplicaLogState { vote: log.vote.clone(), purged: log.purged.clone(), last }
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        self.call(replica, Call::Append(entries), Some(done));
    }

    fn save_vote(&self, replica: ReplicaId, vote: Bytes, done: DoneCallback) {
        self.call(replica, Call::Vote(vote), Some(done));
    }

    fn truncate_after(&self, replica: ReplicaId, index: u64) {
        self.call(replica, Call::Truncate(index), None);
    }

    fn purge(&self, replica: ReplicaId, index: u64, mark: Bytes) {
        self.call(replica, Call::Purge(index, mark), None);
    }

    fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        let state = self.state.lock();
        let mut found: Vec<(u64, Bytes)> = Vec::new();
        let (Some(log), true) = (state.visible.get(&replica), start < end) else { return Ok(found) };
        let mut bytes = 0;
        for ((index, entry), expected) in log.entries.range(start..end).zip(start..) {
            bytes += entry.len();
            if *index != expected || (bytes > bytes_max && !found.is_empty()) {
                break;
            }
            found.push((*index, entry.clone()));
        }
        Ok(found)
    }

    fn remove(&self, replica: ReplicaId, done: DoneCallback) {
        self.call(replica, Call::Remove, Some(done));
    }

    fn size(&self) -> u64 {
        let state = self.state.lock();
        let entries = state.visible.values().flat_map(|log| log.entries.values());
        entries.map(|entry| entry.len() as u64).sum()
    }
}
