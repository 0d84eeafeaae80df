//! A simulated machine for tests: a node's disk, clock and process.

use super::*;
use crate::NodeDeps;
use parking_lot::Mutex;
use stator_catalog::{ClusterIdentity, Secret};
use stator_environment::{BoxFuture, Environment, NoRegions, Random, Task, Tasks};
use stator_storage::memory::{MemoryLog, MemoryRows, SyncMode};
use std::{
    hash::{DefaultHasher, Hasher},
    sync::atomic::{AtomicI64, Ordering},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    task::AbortHandle,
};

/// A test clock that follows Tokio's paused time.
pub(crate) struct TestClock {
    origin: Instant,
    ahead_ms: AtomicI64,
}

impl TestClock {
    pub fn new() -> Arc<TestClock> {
        Arc::new(TestClock { origin: Instant::now(), ahead_ms: AtomicI64::new(0) })
    }

    /// Returns a new clock that shows the true test time and can be skewed independently of this one.
    pub fn twin(&self) -> Arc<TestClock> {
        Arc::new(TestClock { origin: self.origin, ahead_ms: AtomicI64::new(0) })
    }

    pub fn set_ahead(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

impl Clock for TestClock {
    fn wall_ms(&self) -> u64 {
        let right_ms = 1_800_000_000_000 + self.elapsed().as_millis() as u64;
        right_ms.saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }

    fn elapsed(&self) -> Duration {
        self.origin.elapsed() + 3_600 * SECOND
    }
}

#[derive(Default)]
struct Process {
    tasks: Mutex<Vec<AbortHandle>>,
    rng: Mutex<DefaultHasher>,
    node: Mutex<Option<Arc<Node>>>,
}

impl Tasks for Process {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        let task = tokio::spawn(future);
        self.tasks.lock().push(task.abort_handle());
        Task::new(task)
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            sleep(ms(1)).await;
            work();
        })
    }
}

impl Random for Process {
    fn fill(&self, bytes: &mut [u8]) {
        let mut rng = self.rng.lock();
        for byte in bytes {
            rng.write_u8(0);
            *byte = rng.finish() as u8;
        }
    }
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
        self.process.tasks.lock().iter().for_each(AbortHandle::abort);
        self.process.node.lock().take();
        self.log.crash(|waiting| waiting);
        self.rows.crash(|_| 0);
    }
}

impl TestCluster {
    /// Starts a node's process and lets it run for 1 ms. The returned channel receives the result of the start.
    pub async fn launch(&mut self, id: u64) -> oneshot::Receiver<Result<(), ClusterError>> {
        let start = self.info(id, self.machines[&id].starts + 1);
        let contacts = self.machines.keys().filter(|other| **other != id).copied().map(NodeId).collect();
        let (machine, process) = (self.machines.get_mut(&id).unwrap(), Arc::<Process>::default());
        (machine.starts, machine.process) = (start.start_counter, process.clone());
        process.rng.lock().write(format!("{start:?}").as_bytes());
        let environment = Environment { clock: machine.clock.clone(), random: process.clone(), tasks: process.clone() };
        let (region, account_id, authority) = ("here".to_owned(), "0".repeat(12), Secret("a certificate".into()));
        let identity = ClusterIdentity { cluster_id: 1, region, account_id, authority };
        let deps = NodeDeps {
            node: NodeId(id),
            start,
            bootstrap_identity: std::mem::take(&mut machine.bootstraps).then_some(identity),
            contacts,
            network: self.network.connect(NodeId(id), environment.clone()),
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
