//! A simulated node's disk. Syncs take time, and a crash loses unsynced data.

use crate::{tasks::Incarnation, world::World};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{
    DiskError, DoneCallback, Environment, Family, FreeSpace, KeyRange, RaftLog, ReplicaLogState, Rows,
};
use stator_item::ReplicaId;
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Special sync duration that makes all syncs hang until another duration is set.
pub const HANGS: Duration = Duration::MAX;

/// The row store and Raft log of one node. Both survive process restarts.
pub struct Disk {
    world: Arc<World>,
    pub rows: Arc<MemoryRows>,
    pub log: Arc<MemoryLog>,
    /// The simulated environment (clock and tasks) of the node process that currently uses the disk.
    user: Arc<Mutex<Option<Environment>>>,
    /// Maximum duration of a sync. It is raised to simulate a slow disk.
    sync_max: Arc<Mutex<Duration>>,
    /// Maximum time that rows stay in memory before they are flushed.
    flush_max: Duration,
    has_failed: AtomicBool,
}

/// How a process ended, which determines how much unsynced data survives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrashKind {
    /// The process was killed. The operating system still has all writes to the log, but unflushed rows were in the
    /// process's memory.
    Process,
    /// The machine lost power. Only a random prefix of the unsynced writes survives.
    Power,
}

impl Disk {
    pub fn new(world: Arc<World>, flush_max: Duration) -> Disk {
        let user: Arc<Mutex<Option<Environment>>> = Arc::default();
        let sync_max = Arc::new(Mutex::new(Duration::from_millis(5)));
        let own: Arc<OnceLock<Weak<MemoryLog>>> = Arc::default();
        let hook = {
            let (world, user, sync_max, own) = (world.clone(), user.clone(), sync_max.clone(), own.clone());
            move || {
                let (Some(environment), Some(log)) = (user.lock().clone(), own.get().and_then(Weak::upgrade)) else {
                    return;
                };
                let (world, sync_max) = (world.clone(), sync_max.clone());
                environment.tasks.spawn("sync", Box::pin(sync_all(world, log, sync_max)));
            }
        };
        let log = Arc::new(MemoryLog::new(SyncMode::OnDemand(Box::new(hook))));
        // Give the sync callback its reference to the log, which could only be created after the callback. This is the
        // only call of `set`, so it cannot fail.
        let _ = own.set(Arc::downgrade(&log));
        Disk {
            world,
            rows: Arc::new(MemoryRows::new()),
            log,
            user,
            sync_max,
            flush_max,
            has_failed: AtomicBool::new(false),
        }
    }

    /// Attaches the disk to a new process, and starts a task that flushes its rows at random intervals.
    pub fn attach(&self, environment: Environment) {
        let (rows, world, max) = (self.rows.clone(), self.world.clone(), self.flush_max);
        let flushing = environment.clone();
        environment.tasks.spawn(
            "flush",
            Box::pin(async move {
                loop {
                    let wait = world.with_rng(|rng| rng.between(Duration::from_millis(200), max));
                    flushing.sleep(wait).await;
                    if rows.flush().is_err() {
                        return;
                    }
                }
            }),
        );
        *self.user.lock() = Some(environment);
    }

    /// Returns the log as `process` sees it.
    pub(crate) fn log_of(&self, process: Arc<Incarnation>) -> Arc<dyn RaftLog> {
        Arc::new(ProcessLog { log: self.log.clone(), process })
    }

    /// Detaches the disk from its process, and discards data that was not durable, according to `kind`.
    pub fn crash(&self, kind: CrashKind) {
        *self.user.lock() = None;
        self.has_failed.store(false, Ordering::Relaxed);
        let keep = |waiting: u64| self.world.with_rng(|rng| rng.below(waiting + 1));
        self.log.crash(|waiting| if kind == CrashKind::Process { waiting } else { keep(waiting as u64) as usize });
        self.rows.crash(keep);
    }

    /// Makes all disk operations fail with `failure` until the process ends.
    pub fn fail(&self, failure: &DiskError) {
        self.rows.fail(failure.clone());
        self.log.fail(failure.clone());
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Damages a file that holds all rows of `family`, so that none can be read.
    pub fn damage_all(&self, family: Family) {
        let all = KeyRange { start: Bytes::new(), end: None };
        self.rows.damage_file(family, all.clone(), all);
    }

    /// Damages a file that holds all rows of one family, so that those of one table or partition cannot be read.
    /// `choice` selects both, and whether the scrubber finds the damage at once or only a read does.
    pub fn damage(&self, choice: u64) {
        let family = [Family::Items, Family::Items, Family::Changes, Family::State][(choice % 4) as usize];
        let [start, end] = [0, 1].map(|next| Bytes::from(((choice >> 8) % 8 + next).to_be_bytes().to_vec()));
        let all = KeyRange { start: Bytes::new(), end: None };
        if self.rows.damage_file(family, all, KeyRange { start, end: Some(end) }) && choice & 4 == 0 {
            let files = self.rows.files();
            files.list().into_iter().flatten().for_each(|file| drop(files.verify(file.number)));
        }
    }

    /// Gives the disk a size, with `spare_bytes` above its reserve.
    pub fn shrink(&self, spare_bytes: u64) {
        let reserve_bytes = 64 << 10;
        self.rows.set_free_space(Some(FreeSpace { free_bytes: reserve_bytes + spare_bytes, reserve_bytes }));
    }

    /// Undoes [`damage`](Disk::damage), [`shrink`](Disk::shrink) and delays of writes.
    pub fn heal(&self) {
        self.rows.undo_damage();
        self.rows.set_free_space(None);
        self.rows.set_write_delay(Duration::ZERO);
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Sets the maximum duration of a sync.
    pub fn set_speed(&self, max: Duration) {
        *self.sync_max.lock() = max;
    }
}

/// A log that ignores the writes of its process once that has ended. A workload that called the node directly keeps
/// running the node's code after a crash, because the workload's task does not belong to the process.
struct ProcessLog {
    log: Arc<MemoryLog>,
    process: Arc<Incarnation>,
}

impl ProcessLog {
    fn write(&self, write: impl FnOnce(&MemoryLog)) {
        if self.process.is_alive() {
            write(&self.log);
        }
    }
}

impl RaftLog for ProcessLog {
    fn replicas(&self) -> Vec<ReplicaId> {
        self.log.replicas()
    }

    fn state(&self, replica: ReplicaId) -> ReplicaLogState {
        self.log.state(replica)
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        self.write(|log| log.append(replica, entries, done));
    }

    fn save_vote(&self, replica: ReplicaId, vote: Bytes, done: DoneCallback) {
        self.write(|log| log.save_vote(replica, vote, done));
    }

    fn truncate_after(&self, replica: ReplicaId, index: u64) {
        self.write(|log| log.truncate_after(replica, index));
    }

    fn purge(&self, replica: ReplicaId, index: u64, mark: Bytes) {
        self.write(|log| log.purge(replica, index, mark));
    }

    fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        self.log.read(replica, start, end, bytes_max)
    }

    fn remove(&self, replica: ReplicaId, done: DoneCallback) {
        self.write(|log| log.remove(replica, done));
    }

    fn size(&self) -> u64 {
        self.log.size()
    }
}

/// Syncs the log until no write is pending. Each sync covers the writes that were pending when it started.
async fn sync_all(world: Arc<World>, log: Arc<MemoryLog>, sync_max: Arc<Mutex<Duration>>) {
    loop {
        let waiting = log.waiting();
        if waiting == 0 {
            return;
        }
        let max = *sync_max.lock();
        if max == HANGS {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        }
        let duration = world.with_rng(|rng| rng.between(Duration::from_micros(50), max));
        tokio::time::sleep(duration).await;
        log.sync(waiting);
    }
}
