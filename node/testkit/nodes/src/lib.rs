//! Real nodes on in-memory disks and an in-memory network, for the tests of code that needs replicas, leaders and
//! background jobs. It costs far less to build than the simulation, but injects no faults by itself.
//!
//! Run it in [`stator_testkit::simulate`] for paused time, or on any tokio runtime for real time.

use prometheus_client::registry::Registry;
use stator_catalog::{Change, ClusterIdentity, NodeInfo, Role, Secret};
use stator_cluster::{Node, NodeDeps};
use stator_environment::{Environment, NoRegions};
use stator_item::{NodeId, PartitionId};
use stator_jobs::Jobs;
use stator_partition::pack::ENTRY_BYTES_MAX;
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use stator_testkit::{FixedLatency, SeededRandom, TestClock, TestNetwork, TestTasks};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The region in the cluster's ARNs.
pub const REGION: &str = "eu-central-1";
/// The account id in the cluster's ARNs.
pub const ACCOUNT_ID: &str = "000000000000";
/// A timeout that is long enough for everything that is expected to succeed.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts the services under test on a node, and returns the handles that the test needs.
type StartFn<S> = Box<dyn Fn(&mut Jobs, &mut Registry) -> S>;

/// A cluster of real nodes with the ids 1 to N. Each runs the engine's jobs and the services `S`.
pub struct TestNodes<S> {
    pub network: Arc<TestNetwork>,
    machines: BTreeMap<u64, Machine<S>>,
    start_services: StartFn<S>,
}

struct Machine<S> {
    rows: Arc<MemoryRows>,
    log: Arc<MemoryLog>,
    clock: Arc<TestClock>,
    starts: u64,
    process: Option<Process<S>>,
}

struct Process<S> {
    node: Arc<Node>,
    services: S,
    registry: Registry,
    tasks: Arc<TestTasks>,
}

impl<S> Drop for Process<S> {
    fn drop(&mut self) {
        self.tasks.abort_all();
    }
}

/// Waits until `condition` holds.
///
/// # Panics
/// If it does not within [`TIMEOUT`].
pub async fn wait_until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !condition().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

impl<S> TestNodes<S> {
    /// Starts `count` nodes whose clocks show the time of [`TestClock::new`]. Returns when the catalog has all its
    /// voters.
    pub async fn start(count: u64, services: impl Fn(&mut Jobs, &mut Registry) -> S + 'static) -> TestNodes<S> {
        let clock = TestClock::new();
        let (network, start_services) = (TestNetwork::new(FixedLatency::default()), Box::new(services));
        let mut nodes = TestNodes { network, machines: BTreeMap::new(), start_services };
        for id in 1..=count {
            if id > 1 {
                let (first, added) = (nodes.node(1), Change::AddNode { node: nodes.info(id, 0), token: None });
                first.change(added, first.deadline(TIMEOUT)).await.expect("the catalog should admit the node");
            }
            let (rows, log) = (Arc::default(), Arc::new(MemoryLog::new(SyncMode::Immediate)));
            nodes.machines.insert(id, Machine { rows, log, clock: clock.fork(), starts: 0, process: None });
            nodes.restart(id).await;
        }
        let voters = || {
            let catalog = nodes.node(1).catalog();
            let members = catalog.partition(PartitionId::CATALOG).into_iter().flat_map(|group| &group.members);
            members.filter(|member| member.role == Role::Voter).count()
        };
        wait_until("the catalog's voters", async || count < 3 || voters() >= 3 && nodes.is_settled()).await;
        nodes
    }

    fn is_settled(&self) -> bool {
        self.node(1).catalog().plans().next().is_none() && self.node(1).alive().len() == self.machines.len()
    }

    fn info(&self, id: u64, start_counter: u64) -> NodeInfo {
        let peer_address = format!("address {id}");
        NodeInfo {
            directory: id.into(),
            start_counter,
            peer_address,
            format: stator_format::CLUSTER_FORMAT,
            ..NodeInfo::default()
        }
    }

    /// Kills a node's process, if it is running, and starts a new one. That needs a majority of the nodes.
    pub async fn restart(&mut self, id: u64) {
        self.kill(id);
        let start = self.info(id, self.machines[&id].starts + 1);
        let contacts = self.machines.keys().filter(|other| **other != id).copied().map(NodeId).collect();
        let machine = self.machines.get_mut(&id).expect("the node should exist");
        machine.starts += 1;
        let (tasks, random) = (Arc::<TestTasks>::default(), SeededRandom::new(id * 7_919 + machine.starts));
        let (region, account_id) = (REGION.to_owned(), ACCOUNT_ID.to_owned());
        let identity = ClusterIdentity { cluster_id: 7, region, account_id, authority: Secret("a certificate".into()) };
        let deps = NodeDeps {
            node: NodeId(id),
            start,
            bootstrap_identity: (id == 1 && machine.starts == 1).then_some(identity),
            contacts,
            network: self.network.connect(NodeId(id), Some(tasks.clone())),
            environment: Environment {
                clock: machine.clock.clone(),
                random,
                tasks: tasks.clone(),
                discards: Default::default(),
                budget: Arc::default(),
            },
            regions: Arc::new(NoRegions),
            rows: machine.rows.clone(),
            log: machine.log.clone(),
            settings: Default::default(),
            replica_settings: Default::default(),
            consensus_settings: stator_consensus::Settings { entry_bytes_max: ENTRY_BYTES_MAX, ..Default::default() },
            failure: Arc::default(),
        };
        let mut registry = Registry::default();
        let node = Box::pin(Node::start(deps, &mut registry, |_| {})).await.expect("the node should start");
        let mut jobs = Jobs::start(&node, &stator_jobs::Settings::default(), &mut registry);
        let services = (self.start_services)(&mut jobs, &mut registry);
        jobs.start_monitor(&mut registry);
        machine.process = Some(Process { node, services, registry, tasks });
    }

    /// Kills a node's process, which loses its unflushed rows.
    pub fn kill(&mut self, id: u64) {
        let machine = self.machines.get_mut(&id).expect("the node should exist");
        if machine.process.take().is_some() {
            self.network.disconnect(NodeId(id));
            machine.rows.crash(|_| 0);
        }
    }

    fn process(&self, id: u64) -> &Process<S> {
        self.machines[&id].process.as_ref().expect("the node should be running")
    }

    pub fn node(&self, id: u64) -> &Arc<Node> {
        &self.process(id).node
    }

    pub fn services(&self, id: u64) -> &S {
        &self.process(id).services
    }

    /// Returns the ids of the running nodes.
    pub fn running(&self) -> Vec<u64> {
        self.machines.iter().filter(|(_, machine)| machine.process.is_some()).map(|(id, _)| *id).collect()
    }

    /// Sets the wall clocks of all machines this far ahead of the true time.
    pub fn set_clocks_ahead(&self, ahead_ms: i64) {
        self.machines.values().for_each(|machine| machine.clock.set_ahead(ahead_ms));
    }

    /// Returns the sum of a metric's series on all running nodes. `prefix` starts their lines in the text format.
    pub fn metric(&self, prefix: &str) -> f64 {
        let mut text = String::new();
        for id in self.running() {
            prometheus_client::encoding::text::encode(&mut text, &self.process(id).registry).expect("metrics encode");
        }
        let lines = text.lines().filter(|line| line.starts_with(prefix));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }
}
