//! Test harness with simulated nodes and a simulated network between them.

use super::{log::MemoryLog, state::ListState};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_consensus::{ConsensusError, Group, Groups, Leadership, Member, Settings};
use stator_environment::{Environment, Network, NetworkError, Service};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_testkit::{Links, Message, SeededRandom, TestClock, TestNetwork, TestTasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

pub use stator_testkit::simulate;

pub const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct NetworkState {
    isolated: BTreeSet<NodeId>,
    trace: DefaultHasher,
    start: Option<Instant>,
    messages: u64,
    /// Number of snapshot messages that are still delivered before all further ones are dropped. `None` means no limit.
    snapshot_messages_left: Option<u64>,
}

/// Links whose delays are derived from the test's seed.
struct RandomLatency {
    random: Arc<SeededRandom>,
    state: Mutex<NetworkState>,
}

impl RandomLatency {
    /// Simulates sending a message in one direction. Returns its delay, or `None` if it is dropped.
    fn delay(&self, a: NodeId, b: NodeId, service: Service, body: &Bytes) -> Option<Duration> {
        let mut network_state = self.state.lock();
        network_state.messages += 1;
        let delay = Duration::from_micros(200 + (self.random.next_state() >> 33) % 2_000);
        let start = *network_state.start.get_or_insert_with(Instant::now);
        let at = start.elapsed();
        network_state.trace.write(format!("{a} {b} {service:?} {at:?}").as_bytes());
        network_state.trace.write(body);
        if service == Service::Snapshot
            && let Some(left) = &mut network_state.snapshot_messages_left
        {
            *left = left.checked_sub(1)?;
        }
        let is_isolated = a != b && (network_state.isolated.contains(&a) || network_state.isolated.contains(&b));
        (!is_isolated).then_some(delay)
    }

    async fn hop(&self, from: NodeId, to: NodeId, service: Service, body: &Bytes) {
        match self.delay(from, to, service, body) {
            Some(delay) => tokio::time::sleep(delay).await,
            None => std::future::pending().await,
        }
    }
}

impl Links for RandomLatency {
    async fn transmit(&self, message: Message) -> Result<Bytes, NetworkError> {
        self.hop(message.from, message.to, message.service, &message.body).await;
        let response = message.deliver().await?;
        self.hop(message.to, message.from, message.service, &response).await;
        Ok(response)
    }
}

/// One simulated node: its running groups and tasks, its log and its state machines.
struct TestNode {
    groups: Option<Arc<Groups>>,
    tasks: Arc<TestTasks>,
    log: MemoryLog,
    states: BTreeMap<ReplicaId, ListState>,
}

pub struct TestCluster {
    pub settings: Settings,
    network: Arc<TestNetwork<RandomLatency>>,
    /// The reference clock, from which the clocks of the nodes are forked.
    clock: Arc<TestClock>,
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

/// Returns the ID of the replica on node `number` in the test's first Raft group.
pub fn replica(number: u64) -> ReplicaId {
    ReplicaId(100 + number)
}

pub fn members(numbers: impl IntoIterator<Item = u64>) -> Vec<Member> {
    numbers.into_iter().map(|number| (replica(number), node(number))).collect()
}

pub fn payload(number: u64) -> Bytes {
    Bytes::from(number.to_le_bytes().to_vec())
}

impl TestCluster {
    pub fn new(seed: u64, settings: Settings) -> TestCluster {
        settings.check().expect("valid settings");
        TestCluster {
            settings,
            network: TestNetwork::new(RandomLatency { random: SeededRandom::new(seed), state: Mutex::default() }),
            clock: TestClock::starting_at(1_000_000, Duration::from_secs(1_000)),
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
        self.network.port(node(number))
    }

    /// Starts a node. Its log and state machines keep their contents from any earlier run.
    pub fn boot(&mut self, number: u64) -> Arc<Groups> {
        let id = node(number);
        self.seed += 1;
        let tasks = Arc::new(TestTasks::default());
        let environment = Environment {
            clock: self.clock.fork_with_speed(self.clock_percents.get(&id).copied().unwrap_or(100)),
            random: SeededRandom::new(self.seed * 7_919 + number),
            tasks: tasks.clone(),
            discards: Default::default(),
            budget: Arc::default(),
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
        test_node.tasks.abort_all();
        test_node.log.crash();
        test_node.states.values().for_each(ListState::crash);
        self.network.disconnect(node(number));
    }

    pub fn isolate(&self, number: u64) {
        self.network.state.lock().isolated.insert(node(number));
    }

    pub fn heal(&self) {
        let mut network_state = self.network.state.lock();
        network_state.isolated.clear();
        network_state.snapshot_messages_left = None;
    }

    /// Reconnects one isolated node, but keeps any limit on snapshot messages.
    pub fn heal_only(&self, number: u64) {
        self.network.state.lock().isolated.remove(&node(number));
    }

    pub fn break_snapshots_after(&self, messages: u64) {
        self.network.state.lock().snapshot_messages_left = Some(messages);
    }

    pub fn messages(&self) -> u64 {
        self.network.state.lock().messages
    }

    pub fn trace(&self) -> u64 {
        self.network.state.lock().trace.finish()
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
        let mut cluster = TestCluster::new(seed, settings);
        for number in 1..=count {
            cluster.boot(number);
            cluster.open(number).await;
        }
        cluster.initialize(1..=count).await;
        let leader = cluster.leader(1..=count).await;
        (cluster, leader)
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
