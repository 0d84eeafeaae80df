//! Test harness with simulated nodes and a simulated network between them.

use super::{log::MemoryLog, state::ListState};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_consensus::{ConsensusError, Group, Groups, Leadership, Member, Settings};
use stator_environment::{BoxFuture, Clock, Environment, Handler, Network, NetworkError, Random, Service, Task, Tasks};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher},
    sync::Arc,
    time::Duration,
};
use tokio::{task::AbortHandle, time::Instant};

pub const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct NetworkState {
    handlers: BTreeMap<(NodeId, Service), Arc<dyn Handler>>,
    cut: BTreeSet<NodeId>,
    random: u64,
    trace: DefaultHasher,
    start: Option<Instant>,
    messages: u64,
    /// Number of snapshot messages that are still delivered before all further ones are dropped. `None` means no limit.
    snapshot_messages_left: Option<u64>,
}

impl NetworkState {
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random >> 33
    }
}

/// The simulated network. Message delays are derived from the test's seed.
#[derive(Clone, Default)]
pub struct Wire(Arc<Mutex<NetworkState>>);

impl Wire {
    /// Simulates sending a message in one direction. Returns its delay, or `None` if it is dropped.
    fn hop(&self, a: NodeId, b: NodeId, service: Service, body: &Bytes) -> Option<Duration> {
        let mut network_state = self.0.lock();
        network_state.messages += 1;
        let delay = Duration::from_micros(200 + network_state.next_random() % 2_000);
        let start = *network_state.start.get_or_insert_with(Instant::now);
        let at = start.elapsed();
        network_state.trace.write(format!("{a} {b} {service:?} {at:?}").as_bytes());
        network_state.trace.write(body);
        if service == Service::Snapshot
            && let Some(left) = &mut network_state.snapshot_messages_left
        {
            *left = left.checked_sub(1)?;
        }
        let is_isolated = a != b && (network_state.cut.contains(&a) || network_state.cut.contains(&b));
        (!is_isolated).then_some(delay)
    }
}

struct Port {
    node: NodeId,
    wire: Wire,
}

impl Network for Port {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (from, wire) = (self.node, self.wire.clone());
        let call = async move {
            let lost = || std::future::pending::<()>();
            match wire.hop(from, to, service, &body) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => lost().await,
            }
            let handler = wire.0.lock().handlers.get(&(to, service)).cloned();
            let Some(handler) = handler else {
                return Err(NetworkError::Unreachable(to, "no handler is registered for this service".to_owned()));
            };
            let answer = handler.handle(from, body).await.map_err(|reason| NetworkError::Refused(to, reason))?;
            match wire.hop(to, from, service, &answer) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => lost().await,
            }
            Ok(answer)
        };
        Box::pin(async move { tokio::time::timeout(deadline, call).await.unwrap_or(Err(NetworkError::TimedOut(to))) })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.wire.0.lock().handlers.insert((self.node, service), handler);
    }

    fn register_peer(&self, _node: NodeId, _address: &str) {}
}

/// A clock that runs at `percent` percent of the speed of simulated time.
struct SkewedClock {
    start: Instant,
    percent: u32,
}

impl Clock for SkewedClock {
    fn wall_ms(&self) -> u64 {
        self.elapsed().as_millis() as u64
    }

    fn elapsed(&self) -> Duration {
        Duration::from_secs(1_000) + self.start.elapsed() * self.percent / 100
    }

    fn real_duration(&self, duration: Duration) -> Duration {
        duration * 100 / self.percent
    }
}

struct SeededRandom(Mutex<u64>);

impl Random for SeededRandom {
    fn fill(&self, bytes: &mut [u8]) {
        let mut state = self.0.lock();
        for byte in bytes {
            *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            *byte = (*state >> 56) as u8;
        }
    }
}

#[derive(Default)]
struct NodeTasks(Mutex<Vec<AbortHandle>>);

impl Tasks for NodeTasks {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        let handle = tokio::spawn(future);
        let mut handles = self.0.lock();
        handles.retain(|handle| !handle.is_finished());
        handles.push(handle.abort_handle());
        Task::new(handle)
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move { work() })
    }
}

/// One simulated node: its running groups and tasks, its log and its state machines.
struct TestNode {
    groups: Option<Arc<Groups>>,
    tasks: Arc<NodeTasks>,
    log: MemoryLog,
    states: BTreeMap<ReplicaId, ListState>,
}

pub struct TestCluster {
    pub settings: Settings,
    wire: Wire,
    start: Instant,
    seed: u64,
    nodes: BTreeMap<NodeId, TestNode>,
    clock_percents: BTreeMap<NodeId, u32>,
}

/// Returns the default test settings, in which groups never quiesce.
pub fn settings() -> Settings {
    Settings { quiesce_after_ms: None, ..Settings::default() }
}

pub fn node(number: u64) -> NodeId {
    NodeId(number)
}

/// Returns the ID of the first group's replica on node `number`.
pub fn replica(number: u64) -> ReplicaId {
    ReplicaId(100 + number)
}

pub fn members(numbers: impl IntoIterator<Item = u64>) -> Vec<Member> {
    numbers.into_iter().map(|number| (replica(number), node(number))).collect()
}

pub fn payload(number: u64) -> Bytes {
    Bytes::from(number.to_le_bytes().to_vec())
}

/// Runs a test on simulated time, with all randomness derived from `seed`.
pub fn simulate<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.build().expect("the tokio runtime should start").block_on(test)
}

impl TestCluster {
    pub fn new(seed: u64, settings: Settings) -> TestCluster {
        settings.check().expect("valid settings");
        let wire = Wire::default();
        wire.0.lock().random = seed;
        TestCluster {
            settings,
            wire,
            start: Instant::now(),
            seed,
            nodes: BTreeMap::new(),
            clock_percents: BTreeMap::new(),
        }
    }

    /// Sets a node's clock speed in percent. Must be called before the node boots.
    pub fn skew(&mut self, number: u64, percent: u32) {
        self.clock_percents.insert(node(number), percent);
    }

    /// Returns the network endpoint of node `number`.
    pub fn port(&self, number: u64) -> Arc<dyn Network> {
        Arc::new(Port { node: node(number), wire: self.wire.clone() })
    }

    /// Starts a node. Its log and state machines keep their contents from any earlier run.
    pub fn boot(&mut self, number: u64) -> Arc<Groups> {
        let id = node(number);
        self.seed += 1;
        let tasks = Arc::new(NodeTasks::default());
        let environment = Environment {
            clock: Arc::new(SkewedClock {
                start: self.start,
                percent: self.clock_percents.get(&id).copied().unwrap_or(100),
            }),
            random: Arc::new(SeededRandom(Mutex::new(self.seed * 7_919 + number))),
            tasks: tasks.clone(),
        };
        let network = self.port(number);
        let test_node = self.nodes.entry(id).or_insert_with(|| TestNode {
            groups: None,
            tasks: tasks.clone(),
            log: MemoryLog::default(),
            states: BTreeMap::new(),
        });
        let log = Arc::new(test_node.log.clone());
        let groups = Groups::new(self.settings.clone(), id, environment, network, log, &mut Registry::default());
        test_node.groups = Some(groups.clone());
        test_node.tasks = tasks;
        groups
    }

    /// Crashes a node: aborts its tasks without a clean shutdown and discards all data that is not durable.
    pub fn crash(&mut self, number: u64) {
        let test_node = self.nodes.get_mut(&node(number)).expect("the node should have been booted");
        test_node.groups = None;
        for task in test_node.tasks.0.lock().drain(..) {
            task.abort();
        }
        test_node.log.crash();
        test_node.states.values().for_each(ListState::crash);
        let mut network_state = self.wire.0.lock();
        network_state.handlers.retain(|(id, _), _| *id != node(number));
    }

    pub fn cut(&self, number: u64) {
        self.wire.0.lock().cut.insert(node(number));
    }

    pub fn heal(&self) {
        let mut network_state = self.wire.0.lock();
        network_state.cut.clear();
        network_state.snapshot_messages_left = None;
    }

    /// Reconnects one isolated node, but keeps any limit on snapshot messages.
    pub fn heal_only(&self, number: u64) {
        self.wire.0.lock().cut.remove(&node(number));
    }

    pub fn break_snapshots_after(&self, messages: u64) {
        self.wire.0.lock().snapshot_messages_left = Some(messages);
    }

    pub fn messages(&self) -> u64 {
        self.wire.0.lock().messages
    }

    pub fn trace(&self) -> u64 {
        self.wire.0.lock().trace.finish()
    }

    pub fn groups(&self, number: u64) -> Arc<Groups> {
        self.nodes
            .get(&node(number))
            .and_then(|test_node| test_node.groups.clone())
            .expect("the node should be running")
    }

    pub fn group(&self, number: u64) -> Group {
        self.groups(number).group(replica(number)).expect("the replica should be open")
    }

    /// Returns the first group's replica on node `number`, or `None` if the node is down or the replica is not open.
    pub fn try_group(&self, number: u64) -> Option<Group> {
        self.nodes.get(&node(number))?.groups.as_ref()?.group(replica(number))
    }

    pub fn log(&self, number: u64) -> MemoryLog {
        self.nodes.get(&node(number)).expect("the node should exist").log.clone()
    }

    pub fn state(&self, number: u64) -> ListState {
        self.state_of(number, replica(number))
    }

    fn state_of(&self, number: u64, replica: ReplicaId) -> ListState {
        self.nodes
            .get(&node(number))
            .and_then(|test_node| test_node.states.get(&replica).cloned())
            .expect("the replica should have a state machine")
    }

    pub async fn open(&mut self, number: u64) -> Group {
        self.open_replica(number, PartitionId(1), replica(number)).await
    }

    pub async fn open_replica(&mut self, number: u64, partition: PartitionId, id: ReplicaId) -> Group {
        self.opening_of(number, partition, id).await.expect("the replica should open")
    }

    /// Returns a future that opens the first group's replica on node `number`. The future does not borrow the harness.
    pub fn opening(&mut self, number: u64) -> impl Future<Output = Result<Group, ConsensusError>> + use<> {
        self.opening_of(number, PartitionId(1), replica(number))
    }

    fn opening_of(
        &mut self,
        number: u64,
        partition: PartitionId,
        id: ReplicaId,
    ) -> impl Future<Output = Result<Group, ConsensusError>> + use<> {
        let test_node = self.nodes.get_mut(&node(number)).expect("the node should have been booted");
        let state = test_node.states.entry(id).or_default().clone();
        let groups = test_node.groups.clone().expect("the node should be running");
        async move { groups.open(partition, id, Arc::new(state)).await }
    }

    /// Starts nodes 1 to `count` with one group across all of them. Returns the harness and the leader's node number.
    pub async fn cluster(seed: u64, settings: Settings, count: u64) -> (TestCluster, u64) {
        let mut world = TestCluster::new(seed, settings);
        for number in 1..=count {
            world.boot(number);
            world.open(number).await;
        }
        world.initialize(1..=count).await;
        let leader = world.leader(1..=count).await;
        (world, leader)
    }

    pub async fn initialize(&self, numbers: impl IntoIterator<Item = u64> + Clone) {
        let voters = members(numbers.clone());
        let all = numbers.into_iter().map(|number| {
            let (group, voters) = (self.group(number), voters.clone());
            async move { group.initialize(&voters, DEADLINE).await.expect("the group should initialize") }
        });
        futures::future::join_all(all).await;
    }

    /// Waits until one of these nodes is the leader and holds a lease. Returns its node number.
    pub async fn leader(&self, numbers: impl IntoIterator<Item = u64> + Clone) -> u64 {
        wait("a leader with a lease", || {
            numbers.clone().into_iter().find(|number| self.group(*number).lease().is_some())
        })
        .await
    }

    /// Waits until these nodes have all applied the same `count` payloads, and returns the payloads.
    pub async fn applied(&self, numbers: impl IntoIterator<Item = u64> + Clone, count: usize) -> Vec<Bytes> {
        wait("all replicas to apply", || {
            let mut lists = numbers.clone().into_iter().map(|number| self.state(number).payloads());
            let first = lists.next()?;
            (first.len() == count && lists.all(|list| list == first)).then_some(first)
        })
        .await
    }

    pub fn leadership(&self, number: u64) -> Leadership {
        *self.group(number).leadership().borrow()
    }
}

/// Calls `poll` every 5 ms of simulated time until it returns a value. Panics after 100 seconds.
pub async fn wait<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    for _ in 0..20_000 {
        if let Some(found) = poll() {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting for {description}")
}
