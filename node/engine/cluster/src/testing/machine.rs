//! A simulated machine for tests: a node's disk, clock and process.

use super::*;
use crate::{NodeDeps, disk::rebuild};
use parking_lot::Mutex;
use stator_catalog::{ClusterIdentity, Secret};
use stator_environment::{Environment, NoRegions};
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use stator_testkit::{SeededRandom, TestTasks};
use tokio::sync::{Notify, oneshot, watch};

#[derive(Default)]
struct Process {
    tasks: Arc<TestTasks>,
    node: Mutex<Option<Arc<Node>>>,
}

pub(crate) struct Machine {
    /// The in-memory rows. They are flushed only when the node or the test flushes them explicitly.
    pub rows: Arc<MemoryRows>,
    pub log: Arc<MemoryLog>,
    /// While `true`, syncs of the Raft log are stalled.
    pub stalls: watch::Sender<bool>,
    pub clock: Arc<TestClock>,
    pub failure: Arc<watch::Sender<Option<String>>>,
    pub starts: u64,
    /// Whether the machine's next start bootstraps the cluster.
    pub bootstraps: bool,
    process: Arc<Process>,
}

impl Machine {
    pub fn new(clock: Arc<TestClock>, bootstraps: bool) -> Machine {
        let (written, (stalls, mut is_stalled)) = (Arc::new(Notify::new()), watch::channel(false));
        let hook = written.clone();
        let log = Arc::new(MemoryLog::new(SyncMode::OnDemand(Box::new(move || hook.notify_one()))));
        let synced = log.clone();
        tokio::spawn(async move {
            loop {
                written.notified().await;
                _ = is_stalled.wait_for(|is_stalled| !is_stalled).await;
                synced.sync(usize::MAX);
            }
        });
        let (rows, failure, process) = Default::default();
        Machine { rows, log, stalls, clock, failure, starts: 0, bootstraps, process }
    }

    /// Returns the node that runs on this machine, even if it is still waiting for the cluster to accept its start.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.process.node.lock().clone()
    }

    pub(super) fn kill(&self) {
        self.process.tasks.abort_all();
        self.process.node.lock().take();
        self.log.crash(|waiting| waiting);
        self.rows.crash(|_| 0);
    }
}

impl TestCluster {
    /// Kills a node and asks the cluster for a rebuild. Once that is confirmed, the node's disk is empty.
    pub async fn discard_data(&mut self, id: u64) -> Result<(), String> {
        self.kill(id);
        let (starts, clock) = (self.machines[&id].starts + 1, self.machines[&id].clock.clone());
        let contacts: Vec<_> = self.machines.keys().filter(|other| **other != id).copied().map(NodeId).collect();
        let (random, tasks) = (SeededRandom::new(id), Arc::<TestTasks>::default());
        let environment =
            Environment { clock: clock.clone(), random, tasks, discards: Default::default(), budget: Arc::default() };
        let network = self.network.connect(NodeId(id), Some(environment.tasks.clone()));
        let confirmed = rebuild::request(&environment, &*network, &contacts, self.info(id, starts)).await;
        self.kill(id);
        let empty = Machine { starts, ..Machine::new(clock, false) };
        rebuild::record(empty.rows.clone(), confirmed?).unwrap();
        self.machines.insert(id, empty);
        Ok(())
    }

    /// Starts a node's process and lets it run for 1 ms. The returned channel receives the result of the start.
    pub async fn launch(&mut self, id: u64) -> oneshot::Receiver<Result<(), ClusterError>> {
        let start = self.info(id, self.machines[&id].starts + 1);
        let contacts = self.machines.keys().filter(|other| **other != id).copied().map(NodeId).collect();
        let (machine, tasks) = (self.machines.get_mut(&id).unwrap(), TestTasks::with_blocking_delay(ms(1)));
        let process = Arc::new(Process { tasks: tasks.clone(), node: Mutex::default() });
        (machine.starts, machine.process) = (start.start_counter, process.clone());
        let random = SeededRandom::new(id * 7_919 + start.start_counter);
        let environment = Environment {
            clock: machine.clock.clone(),
            random,
            tasks,
            discards: Default::default(),
            budget: Arc::default(),
        };
        let (region, account_id, authority) = ("here".to_owned(), "0".repeat(12), Secret("a certificate".into()));
        let identity = ClusterIdentity { cluster_id: 1, region, account_id, authority };
        let deps = NodeDeps {
            node: NodeId(id),
            start,
            bootstrap_identity: std::mem::take(&mut machine.bootstraps).then_some(identity),
            contacts,
            network: self.network.connect(NodeId(id), Some(environment.tasks.clone())),
            environment: environment.clone(),
            regions: Arc::new(NoRegions),
            rows: machine.rows.clone(),
            log: machine.log.clone(),
            settings: self.settings.clone(),
            replica_settings: self.replica_settings.clone(),
            consensus_settings: Default::default(),
            failure: machine.failure.clone(),
        };
        let (sender, started) = oneshot::channel();
        let starting = async move {
            let show = |node: &Arc<Node>| *process.node.lock() = Some(node.clone());
            _ = sender.send(Node::start(deps, &mut Default::default(), show).await.map(drop));
        };
        environment.tasks.spawn("node", Box::pin(starting));
        sleep(ms(1)).await;
        started
    }
}
