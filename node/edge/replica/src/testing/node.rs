//! A node on paused time: its clock, its disk, and its end of the network.

use super::{MS, SECOND, Setup, sleep};
use crate::{Consistency, Meters, Metrics, Parts, Request, machine::Machine, shared::Shared};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::PartitionDescription;
use stator_consensus::Groups;
use stator_environment::{
    BoxFuture, Clock, Direction, DiskError, Environment, Family, Handler, KeyRange, Network, NetworkError, Random,
    Reach, Rows, RowsView, Service, Task, Tasks, WriteBatch,
};
use stator_item::{NodeId, PartitionId, ReplicaId, Timestamp};
use stator_partition::{Attempt, Command, CommandId};
use stator_storage::memory::{MemoryLog, MemoryRows, Syncing};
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

/// Clock, randomness and tasks.
pub(crate) struct Paused {
    begun: Instant,
    random: AtomicU64,
    /// By how much the wall clock was set forward.
    pub ahead_ms: AtomicU64,
}

impl Paused {
    fn new(seed: u64) -> Arc<Paused> {
        Arc::new(Paused { begun: Instant::now(), random: seed.into(), ahead_ms: 0.into() })
    }

    fn environment(self: &Arc<Self>) -> Environment {
        Environment { clock: self.clone(), random: self.clone(), tasks: self.clone() }
    }
}

pub(crate) fn environment() -> Environment {
    Paused::new(1).environment()
}

impl Clock for Paused {
    fn wall_ms(&self) -> u64 {
        1_600_000_000_000 + self.begun.elapsed().as_millis() as u64 + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> Duration {
        1_000 * SECOND + self.begun.elapsed()
    }
}

impl Random for Paused {
    fn fill(&self, bytes: &mut [u8]) {
        for byte in bytes {
            let next = self.random.load(Ordering::Relaxed).wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            self.random.store(next, Ordering::Relaxed);
            *byte = (next >> 56) as u8;
        }
    }
}

impl Tasks for Paused {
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

/// Rows in memory, at which a test can step in as another thread would.
#[derive(Default)]
pub(crate) struct Disk {
    pub memory: MemoryRows,
    /// Single rows leave the cache as soon as they are read.
    pub has_no_cache: AtomicBool,
    /// Flushes do nothing, so that a crash can go back to any batch.
    pub ignores_flushes: AtomicBool,
    before_next: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Disk {
    /// Does something right before the next read, view or write.
    pub fn before_next<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, done) = oneshot::channel();
        *self.before_next.lock() = Some(Box::new(move || drop(sender.send(work()))));
        done
    }

    fn reached(&self) -> &MemoryRows {
        let work = self.before_next.lock().take();
        work.into_iter().for_each(|work| work());
        &self.memory
    }

    pub fn fail(&self) {
        self.memory.fail(DiskError::Failed { action: "a read", reason: "it is a test".to_owned() });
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

    /// Puts or deletes a row behind the replicas' backs.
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
    fn get_within(&self, reach: Reach, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        if reach == Reach::Memory && self.has_no_cache.load(Ordering::Relaxed) {
            return Err(DiskError::NotInMemory);
        }
        self.reached().get_within(reach, family, key)
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.memory.get_durable(family, key)
    }

    fn view_within(&self, reach: Reach) -> Result<Arc<dyn RowsView>, DiskError> {
        self.reached().view_within(reach)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DiskError> {
        self.reached().write(batch)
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

/// A message takes two milliseconds each way. Those of a node that is cut off wait until it is back, or until their deadline.
#[derive(Default)]
pub(super) struct Wire {
    handlers: Mutex<BTreeMap<(NodeId, Service), Arc<dyn Handler>>>,
    cut: watch::Sender<BTreeSet<NodeId>>,
}

impl Wire {
    async fn hop(&self, ends: [NodeId; 2]) {
        sleep(2 * MS).await;
        let _ = self.cut.subscribe().wait_for(|cut| !ends.iter().any(|end| cut.contains(end))).await;
    }
}

struct Port(NodeId, Arc<Wire>);

impl Network for Port {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (from, wire) = (self.0, self.1.clone());
        let call = async move {
            wire.hop([from, to]).await;
            let handler = wire.handlers.lock()[&(to, service)].clone();
            let answer = handler.handle(from, body).await;
            wire.hop([from, to]).await;
            answer.map_err(|reason| NetworkError::Refused(to, reason))
        };
        Box::pin(async move { tokio::time::timeout(deadline, call).await.unwrap_or(Err(NetworkError::TimedOut(to))) })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.1.handlers.lock().insert((self.0, service), handler);
    }

    fn introduce(&self, _node: NodeId, _address: &str) {}
}

#[derive(Clone)]
pub(crate) struct Node {
    pub id: NodeId,
    pub parts: Parts,
    pub clock: Arc<Paused>,
    pub disk: Arc<Disk>,
    wire: Arc<Wire>,
}

impl Node {
    /// A node without others.
    pub fn alone(number: u64) -> Node {
        Node::new(number, &Setup::default(), Arc::default())
    }

    pub(super) fn new(number: u64, setup: &Setup, wire: Arc<Wire>) -> Node {
        let (id, clock, disk) = (NodeId(number), Paused::new(number), Arc::<Disk>::default());
        let (port, log) = (Arc::new(Port(id, wire.clone())), Arc::new(MemoryLog::new(Syncing::AtOnce)));
        let mut registry = Registry::default();
        let metrics = Arc::new(Metrics::new(&mut registry));
        let parts = Parts {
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
        Node { id, parts, clock, disk, wire }
    }

    pub fn cut_off(&self) {
        self.wire.cut.send_replace([self.id].into());
    }

    pub fn heal(&self) {
        self.wire.cut.send_replace([].into());
    }

    pub fn must_stop(&self) -> bool {
        self.parts.failure.borrow().is_some()
    }

    pub fn request_tokens(&self) -> usize {
        self.parts.request_tokens.load(Ordering::Relaxed)
    }

    pub fn replica_id(&self, partition: PartitionId) -> ReplicaId {
        ReplicaId(10 * partition.0 + self.id.0)
    }

    /// The partition's state on this node, without a Raft group.
    pub fn machine(&self, partition: &PartitionDescription) -> Machine {
        let shared = Shared::open(partition.clone(), self.replica_id(partition.id), &self.parts).unwrap();
        Machine { shared: Arc::new(shared), leads: Arc::default() }
    }

    /// The first attempt of a new command, strong, with five seconds of time.
    pub fn request(&self, command: impl Into<Command>) -> Request {
        Request {
            id: CommandId(self.clock.next_u128()),
            birth: Timestamp { wall_ms: self.clock.wall_ms(), counter: 0, node: 0 },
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

    /// A later attempt, with five seconds of its own.
    pub fn again(&self, request: &Request) -> Request {
        Request { attempt: Attempt::Repeated, deadline: self.clock.elapsed() + 5 * SECOND, ..request.clone() }
    }
}
