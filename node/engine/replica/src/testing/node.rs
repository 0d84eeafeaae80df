//! A test node that runs on Tokio's paused time, with a fake clock, disk and network.

use super::{MS, SECOND, Setup, sleep};
use crate::{Consistency, Meters, Metrics, ReplicaDeps, Request, shared::Shared, state_machine::PartitionStateMachine};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::PartitionDescription;
use stator_consensus::Groups;
use stator_environment::{
    BoxFuture, Clock, Direction, DiskError, Environment, Family, Handler, KeyRange, MaxReadTier, Network, NetworkError,
    Random, Rows, RowsView, Service, Task, Tasks, WriteBatch,
};
use stator_item::{NodeId, PartitionId, ReplicaId, Timestamp};
use stator_partition::{Attempt, Command, CommandId};
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

/// A deterministic clock, random generator and task spawner on Tokio's paused time.
pub(crate) struct TestRuntime {
    started: Instant,
    random: AtomicU64,
    /// How far the wall clock has been set forward, in milliseconds.
    pub ahead_ms: AtomicU64,
}

impl TestRuntime {
    fn new(seed: u64) -> Arc<TestRuntime> {
        Arc::new(TestRuntime { started: Instant::now(), random: seed.into(), ahead_ms: 0.into() })
    }

    fn environment(self: &Arc<Self>) -> Environment {
        Environment { clock: self.clone(), random: self.clone(), tasks: self.clone() }
    }
}

pub(crate) fn environment() -> Environment {
    TestRuntime::new(1).environment()
}

impl Clock for TestRuntime {
    fn wall_ms(&self) -> u64 {
        1_600_000_000_000 + self.started.elapsed().as_millis() as u64 + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> Duration {
        1_000 * SECOND + self.started.elapsed()
    }
}

impl Random for TestRuntime {
    fn fill(&self, bytes: &mut [u8]) {
        for byte in bytes {
            let next = self.random.load(Ordering::Relaxed).wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            self.random.store(next, Ordering::Relaxed);
            *byte = (next >> 56) as u8;
        }
    }
}

impl Tasks for TestRuntime {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        Task::new(tokio::spawn(future))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            sleep(5 * MS).await;
            work();
        })
    }
}

/// In-memory rows, with hooks that let a test simulate another thread or a fault.
#[derive(Default)]
pub(crate) struct Disk {
    pub memory: MemoryRows,
    /// If set, every memory-only read of a single row fails, as if the row had been evicted from the cache.
    pub has_no_cache: AtomicBool,
    /// If set, flushes do nothing, so that a simulated crash can roll back to any batch.
    pub ignores_flushes: AtomicBool,
    before_next: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Disk {
    /// Runs `work` immediately before the next read, view or write, and returns a receiver for its result.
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
        self.after_hook().write(batch)
    }

    fn flush(&self) -> Result<(), DiskError> {
        if self.ignores_flushes.load(Ordering::Relaxed) { Ok(()) } else { self.memory.flush() }
    }

    fn size(&self, family: Family, range: &KeyRange) -> u64 {
        self.memory.size(family, range)
    }

    fn is_nearly_full(&self) -> bool {
        false
    }
}

/// A fake network with a latency of 2 ms each way. Messages to or from an isolated node wait until it reconnects, or
/// until their deadline.
#[derive(Default)]
pub(super) struct TestNetwork {
    handlers: Mutex<BTreeMap<(NodeId, Service), Arc<dyn Handler>>>,
    isolated: watch::Sender<BTreeSet<NodeId>>,
}

impl TestNetwork {
    async fn hop(&self, ends: [NodeId; 2]) {
        sleep(2 * MS).await;
        let _ = self.isolated.subscribe().wait_for(|isolated| !ends.iter().any(|end| isolated.contains(end))).await;
    }
}

struct Port(NodeId, Arc<TestNetwork>);

impl Network for Port {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (from, network) = (self.0, self.1.clone());
        let call = async move {
            network.hop([from, to]).await;
            let handler = network.handlers.lock()[&(to, service)].clone();
            let answer = handler.handle(from, body).await;
            network.hop([from, to]).await;
            answer.map_err(|reason| NetworkError::Refused(to, reason))
        };
        Box::pin(async move { tokio::time::timeout(deadline, call).await.unwrap_or(Err(NetworkError::TimedOut(to))) })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.1.handlers.lock().insert((self.0, service), handler);
    }

    fn register_peer(&self, _node: NodeId, _address: &str) {}
}

#[derive(Clone)]
pub(crate) struct Node {
    pub id: NodeId,
    pub deps: ReplicaDeps,
    pub clock: Arc<TestRuntime>,
    pub disk: Arc<Disk>,
    network: Arc<TestNetwork>,
}

impl Node {
    /// Creates a standalone node with its own network.
    pub fn standalone(number: u64) -> Node {
        Node::new(number, &Setup::default(), Arc::default())
    }

    pub(super) fn new(number: u64, setup: &Setup, network: Arc<TestNetwork>) -> Node {
        let (id, clock, disk) = (NodeId(number), TestRuntime::new(number), Arc::<Disk>::default());
        let (port, log) = (Arc::new(Port(id, network.clone())), Arc::new(MemoryLog::new(SyncMode::Immediate)));
        let mut registry = Registry::default();
        let metrics = Arc::new(Metrics::new(&mut registry));
        let deps = ReplicaDeps {
            groups: Groups::new(setup.groups.clone(), id, clock.environment(), port, log, &mut registry),
            rows: disk.clone(),
            environment: clock.environment(),
            settings: setup.replicas.clone(),
            meters: Meters::new(setup.replicas.throttling, metrics.clone()),
            metrics,
            region_clocks: Arc::default(),
            flushes: Arc::default(),
            request_tokens: Arc::default(),
            effects_memory: Arc::default(),
            failure: Arc::default(),
        };
        Node { id, deps, clock, disk, network }
    }

    pub fn isolate(&self) {
        self.network.isolated.send_replace([self.id].into());
    }

    pub fn heal(&self) {
        self.network.isolated.send_replace([].into());
    }

    pub fn must_stop(&self) -> bool {
        self.deps.failure.borrow().is_some()
    }

    pub fn request_tokens(&self) -> usize {
        self.deps.request_tokens.load(Ordering::Relaxed)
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
            id: CommandId(self.clock.next_u128()),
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
