//! A test node that runs on Tokio's paused time, with a fake disk.

use super::{MS, SECOND, Setup};
use crate::{Consistency, Meters, Metrics, ReplicaDeps, Request, shared::Shared, state_machine::PartitionStateMachine};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::PartitionDescription;
use stator_commands::{Command, CommandId};
use stator_consensus::Groups;
use stator_environment::{
    Clock, Direction, DiskError, Environment, Family, KeyRange, MaxReadTier, RowFiles, Rows, RowsView, SortedFiles,
    Space, WriteBatch,
};
use stator_item::{NodeId, PartitionId, ReplicaId, Timestamp};
use stator_partition::Attempt;
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use stator_testkit::{SeededRandom, TestClock, TestNetwork, TestTasks};
use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};
use tokio::sync::oneshot;

/// Returns a deterministic environment in which blocking work takes 5 ms, and its clock.
fn seeded_environment(seed: u64) -> (Environment, Arc<TestClock>) {
    let clock = TestClock::starting_at(1_600_000_000_000, 1_000 * SECOND);
    let (random, tasks) = (SeededRandom::new(seed), TestTasks::with_blocking_delay(5 * MS));
    (Environment { clock: clock.clone(), random, tasks, discards: Default::default(), budget: Arc::default() }, clock)
}

pub(crate) fn environment() -> Environment {
    seeded_environment(1).0
}

/// In-memory rows, with hooks that let a test simulate another thread or a fault.
#[derive(Default)]
pub(crate) struct Disk {
    pub memory: MemoryRows,
    /// If set, every memory-only read of a single row fails, as if the row had been evicted from the cache.
    pub has_no_cache: AtomicBool,
    /// If set, flushes do nothing, so that a simulated crash can roll back to any batch.
    pub ignores_flushes: AtomicBool,
    /// The number of calls of `create_files`.
    pub file_sets: AtomicUsize,
    /// The number of calls of `compact`.
    pub compactions: AtomicUsize,
    before_next: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// The number of modifying calls that still succeed, and the error of all later ones.
    fails_after: Mutex<Option<(usize, DiskError)>>,
}

impl Disk {
    /// Runs `work` immediately before the next read, write or snapshot of the fake disk, and returns a receiver for its
    /// result.
    pub fn before_next<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, done) = oneshot::channel();
        *self.before_next.lock() = Some(Box::new(move || drop(sender.send(work()))));
        done
    }

    fn after_hook(&self) -> &MemoryRows {
        let work = self.before_next.lock().take();
        work.into_iter().for_each(|work| work());
        &self.memory
    }

    pub fn fail(&self) {
        self.memory.fail(DiskError::Failed { action: "a read", reason: "failure injected by the test".to_owned() });
    }

    /// Lets `calls` more calls of `write`, `flush` and `create_files` succeed, and fails the later ones.
    pub fn fail_after(&self, calls: usize, error: DiskError) {
        *self.fails_after.lock() = Some((calls, error));
    }

    /// Cancels [`Disk::fail_after`].
    pub fn repair(&self) {
        *self.fails_after.lock() = None;
    }

    fn count_call(&self) -> Result<(), DiskError> {
        match &mut *self.fails_after.lock() {
            Some((0, error)) => return Err(error.clone()),
            Some((calls, _)) => *calls -= 1,
            None => {}
        }
        Ok(())
    }

    pub fn all_rows(&self) -> BTreeMap<(Family, Vec<u8>), Vec<u8>> {
        let (view, mut rows) = (self.memory.view().unwrap(), BTreeMap::new());
        for family in [Family::Items, Family::Changes, Family::State] {
            let mut visit = |key: &[u8], value: &[u8]| {
                rows.insert((family, key.to_vec()), value.to_vec());
                ControlFlow::Continue(())
            };
            view.scan(family, &KeyRange { start: Bytes::new(), end: None }, Direction::Forward, &mut visit).unwrap();
        }
        rows
    }

    /// Puts or deletes a row directly, bypassing the replicas.
    pub fn set(&self, family: Family, key: impl Into<Bytes>, value: Option<&'static str>) {
        let mut batch = WriteBatch::default();
        match value {
            Some(value) => batch.put(family, key, value),
            None => batch.delete(family, key),
        }
        self.memory.write(batch).unwrap();
    }
}

impl Rows for Disk {
    fn get_within(&self, read_tier: MaxReadTier, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        if read_tier == MaxReadTier::Memory && self.has_no_cache.load(Ordering::Relaxed) {
            return Err(DiskError::NotInMemory);
        }
        self.after_hook().get_within(read_tier, family, key)
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.memory.get_durable(family, key)
    }

    fn view_within(&self, read_tier: MaxReadTier) -> Result<Arc<dyn RowsView>, DiskError> {
        self.after_hook().view_within(read_tier)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DiskError> {
        self.count_call()?;
        self.after_hook().write(batch)
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.count_call()?;
        if self.ignores_flushes.load(Ordering::Relaxed) { Ok(()) } else { self.memory.flush() }
    }

    fn create_files(&self, family: Family) -> Result<Box<dyn SortedFiles>, DiskError> {
        self.count_call()?;
        self.file_sets.fetch_add(1, Ordering::Relaxed);
        self.memory.create_files(family)
    }

    fn compact(&self, family: Family, range: &KeyRange) -> Result<(), DiskError> {
        self.compactions.fetch_add(1, Ordering::Relaxed);
        self.memory.compact(family, range)
    }

    fn size(&self, family: Family, range: &KeyRange) -> u64 {
        self.memory.size(family, range)
    }

    fn write_delay(&self) -> std::time::Duration {
        self.memory.write_delay()
    }

    fn space(&self) -> &Arc<Space> {
        self.memory.space()
    }

    fn files(&self) -> &dyn RowFiles {
        self.memory.files()
    }
}

#[derive(Clone)]
pub(crate) struct Node {
    pub id: NodeId,
    pub deps: ReplicaDeps,
    pub clock: Arc<TestClock>,
    pub disk: Arc<Disk>,
    network: Arc<TestNetwork>,
}

impl Node {
    /// Creates a standalone node with its own network.
    pub fn standalone(number: u64) -> Node {
        Node::new(number, &Setup::default(), Arc::default())
    }

    pub(super) fn new(number: u64, setup: &Setup, network: Arc<TestNetwork>) -> Node {
        let (id, (environment, clock), disk) = (NodeId(number), seeded_environment(number), Arc::<Disk>::default());
        let (port, log) = (network.connect(id, None), Arc::new(MemoryLog::new(SyncMode::Immediate)));
        let mut registry = Registry::default();
        let metrics = Arc::new(Metrics::new(&mut registry));
        let deps = ReplicaDeps {
            groups: Groups::new(setup.groups.clone(), id, environment.clone(), port, log, &mut registry),
            rows: disk.clone(),
            environment,
            settings: setup.replicas.clone(),
            meters: Meters::new(setup.replicas.throttling, metrics.clone()),
            metrics,
            region_clocks: Arc::default(),
            rounds: Arc::default(),
            compaction_lock: Arc::default(),
            effects_memory: Arc::default(),
            disk_reads: crate::DiskReads::default(),
            vector_pools: crate::VectorPools::new(setup.replicas.vector_codes_bytes_max),
            claims: Arc::default(),
            stream_archive: Arc::default(),
            measure_messages: Arc::default(),
            failure: Arc::default(),
        };
        Node { id, deps, clock, disk, network }
    }

    pub fn isolate(&self) {
        self.network.set_isolated([self.id]);
    }

    pub fn heal(&self) {
        self.network.set_isolated([]);
    }

    pub fn must_stop(&self) -> bool {
        self.deps.failure.borrow().is_some()
    }

    pub fn replica_id(&self, partition: PartitionId) -> ReplicaId {
        ReplicaId(10 * partition.0 + self.id.0)
    }

    /// Opens the partition's state machine on this node, without a Raft group.
    pub fn machine(&self, partition: &PartitionDescription) -> PartitionStateMachine {
        let shared = Shared::open(partition.clone(), self.replica_id(partition.id), &self.deps).unwrap();
        PartitionStateMachine { shared: Arc::new(shared), leads: Arc::default() }
    }

    /// Builds the first attempt of a new command, with strong consistency and a five-second deadline.
    pub fn request(&self, command: impl Into<Command>) -> Request {
        Request {
            id: CommandId(self.deps.environment.random.next_u128()),
            start_ts: Timestamp { wall_ms: self.clock.wall_ms(), counter: 0, node: 0 },
            attempt: Attempt::First,
            epoch: 1,
            deadline: self.clock.elapsed() + 5 * SECOND,
            consistency: Consistency::Strong,
            command: Arc::new(command.into()),
        }
    }

    pub fn eventual(&self, command: impl Into<Command>) -> Request {
        Request { consistency: Consistency::Eventual, ..self.request(command) }
    }

    /// Builds a retry of `request` with a new five-second deadline.
    pub fn retry(&self, request: &Request) -> Request {
        Request { attempt: Attempt::Repeated, deadline: self.clock.elapsed() + 5 * SECOND, ..request.clone() }
    }
}
