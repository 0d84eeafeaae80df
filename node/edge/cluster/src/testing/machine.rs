//! A node's disk and clock, and the process on them.

use super::*;
use crate::NodeParts;
use parking_lot::Mutex;
use stator_catalog::{ClusterIdentity, Secret};
use stator_environment::{BoxFuture, Environment, NoRegions, Random, Task, Tasks};
use stator_storage::memory::{MemoryLog, MemoryRows, Syncing};
use std::{
    hash::{DefaultHasher, Hasher},
    sync::atomic::{AtomicI64, Ordering},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    task::AbortHandle,
};

/// Goes by tokio's paused time.
pub(crate) struct TestClock {
    begun: Instant,
    ahead_ms: AtomicI64,
}

impl TestClock {
    pub fn new() -> Arc<TestClock> {
        Arc::new(TestClock { begun: Instant::now(), ahead_ms: AtomicI64::new(0) })
    }

    /// Shows the same time, and can be set by itself.
    pub fn twin(&self) -> Arc<TestClock> {
        Arc::new(TestClock { begun: self.begun, ahead_ms: AtomicI64::new(0) })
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
        self.begun.elapsed() + 3_600 * SECOND
    }
}

#[derive(Default)]
struct Process {
    tasks: Mutex<Vec<AbortHandle>>,
    dice: Mutex<DefaultHasher>,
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
        let mut dice = self.dice.lock();
        for byte in bytes {
            dice.write_u8(0);
            *byte = dice.finish() as u8;
        }
    }
}

pub(crate) struct Machine {
    /// Flushed only when the node or the test does it.
    pub rows: Arc<MemoryRows>,
    pub log: Arc<MemoryLog>,
    /// While `true`, the log syncs nothing.
    pub stalls: watch::Sender<bool>,
    pub clock: Arc<TestClock>,
    pub failure: Arc<watch::Sender<Option<String>>>,
    pub starts: u64,
    /// Whether its next start is to make the cluster.
    pub founds: bool,
    process: Arc<Process>,
}

impl Machine {
    pub fn new(clock: Arc<TestClock>, founds: bool) -> Machine {
        let (written, (stalls, mut is_stalled)) = (Arc::new(Notify::new()), watch::channel(false));
        let hook = written.clone();
        let log = Arc::new(MemoryLog::new(Syncing::OnDemand(Box::new(move || hook.notify_one()))));
        let synced = log.clone();
        tokio::spawn(async move {
            loop {
                written.notified().await;
                _ = is_stalled.wait_for(|is_stalled| !is_stalled).await;
                synced.sync(usize::MAX);
            }
        });
        let (rows, failure, process) = Default::default();
        Machine { rows, log, stalls, clock, failure, starts: 0, founds, process }
    }

    /// Also one that still waits for its cluster.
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

impl Bench {
    /// Begins a process, and lets it run for a moment. What this returns tells how its start ends.
    pub async fn launch(&mut self, id: u64) -> oneshot::Receiver<Result<(), ClusterError>> {
        let start = self.info(id, self.machines[&id].starts + 1);
        let contacts = self.machines.keys().filter(|other| **other != id).copied().map(NodeId).collect();
        let (machine, process) = (self.machines.get_mut(&id).unwrap(), Arc::<Process>::default());
        (machine.starts, machine.process) = (start.start_counter, process.clone());
        process.dice.lock().write(format!("{start:?}").as_bytes());
        let environment = Environment { clock: machine.clock.clone(), random: process.clone(), tasks: process.clone() };
        let (region, account_id, authority) = ("here".to_owned(), "0".repeat(12), Secret("a certificate".into()));
        let identity = ClusterIdentity { cluster_id: 1, region, account_id, authority };
        let parts = NodeParts {
            node: NodeId(id),
            start,
            founder: std::mem::take(&mut machine.founds).then_some(identity),
            contacts,
            network: self.wires.plug(NodeId(id), environment.clone()),
            environment: environment.clone(),
            regions: Arc::new(NoRegions),
            rows: machine.rows.clone(),
            log: machine.log.clone(),
            settings: self.settings.clone(),
            replica_settings: self.replica_settings.clone(),
            consensus_settings: Default::default(),
            failure: machine.failure.clone(),
        };
        let (tell, started) = oneshot::channel();
        let starting = async move {
            let show = |node: &Arc<Node>| *process.node.lock() = Some(node.clone());
            _ = tell.send(Node::start(parts, &mut Default::default(), show).await.map(drop));
        };
        environment.tasks.spawn("node", Box::pin(starting));
        sleep(ms(1)).await;
        started
    }
}
