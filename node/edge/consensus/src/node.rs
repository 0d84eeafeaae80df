//! What all replicas of a node share.

use crate::{
    Failure, Settings, heartbeats::Lanes, leader_search::SearchQueue, log_store::LogStore, metrics::Metrics,
    replica::Replica, runtime, unsynced::Unsynced,
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, Network, NetworkError, RaftLog, Service};
use stator_item::{NodeId, ReplicaId};
use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::sync::watch;

/// Beside other writes, pieces of snapshots are under way for one in so many parts of the time.
const SNAPSHOT_TIME_SHARE: u32 = 8;
/// They go at least this often all the same, so that a slow link is not made slower still.
const YIELD_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) id: NodeId,
    pub(crate) environment: Arc<Environment>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) unsynced: Arc<Unsynced>,
    pub(crate) is_short_of_space: AtomicBool,
    pub(crate) metrics: Metrics,
    pub(crate) heartbeats: Lanes,
    pub(crate) searches: SearchQueue,
    pub(crate) replicas: Mutex<BTreeMap<ReplicaId, Arc<Replica>>>,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    /// When the next piece of a snapshot may go out, on the elapsed clock.
    next_piece_at: Mutex<Duration>,
}

impl Node {
    pub(crate) fn new(
        settings: Settings,
        id: NodeId,
        environment: Environment,
        network: Arc<dyn Network>,
        log: Arc<dyn RaftLog>,
        metrics: Metrics,
    ) -> Arc<Node> {
        Arc::new(Node {
            unsynced: Unsynced::new(environment.clock.clone(), &settings),
            is_short_of_space: AtomicBool::new(false),
            settings,
            id,
            environment: Arc::new(environment),
            network,
            log,
            metrics,
            heartbeats: Lanes::default(),
            searches: SearchQueue::default(),
            replicas: Mutex::default(),
            failure: watch::Sender::new(None),
            next_piece_at: Mutex::default(),
        })
    }

    pub(crate) fn replica(&self, replica: ReplicaId) -> Option<Arc<Replica>> {
        self.replicas.lock().get(&replica).cloned()
    }

    pub(crate) fn log_of(&self, replica: ReplicaId) -> LogStore {
        let (log, unsynced) = (self.log.clone(), self.unsynced.clone());
        LogStore { log, unsynced, replica, read_bytes_max: self.settings.append_bytes_max }
    }

    /// All replicas, in order of their ids.
    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.lock().values().cloned().collect()
    }

    pub(crate) fn now(&self) -> Duration {
        self.environment.clock.elapsed()
    }

    /// Starts a task of this node inside the scope that openraft needs.
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(runtime::scope(self.environment.clone(), task));
        self.environment.tasks.spawn(name, task);
    }

    pub(crate) async fn call(
        &self,
        to: NodeId,
        service: Service,
        message: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, NetworkError> {
        let answer = self.network.call(to, service, message, deadline).await;
        if answer.is_err() {
            self.metrics.message_errors.inc();
        }
        answer
    }

    /// The first failure is the one that is reported.
    pub(crate) fn report(&self, failure: Failure) {
        tracing::error!(replica = failure.replica.0, reason = failure.reason, "a replica failed");
        self.failure.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                *first = Some(failure);
            }
            is_first
        });
    }

    /// Waits before a piece of `bytes` is sent, so that all snapshots together stay below their rate. While the node has other writes they
    /// also yield to those: the longer the piece before `took`, the busier are the disks, processors and links that both need.
    pub(crate) async fn pace(&self, bytes: usize, took: Duration) {
        let rate = self.settings.snapshot_bytes_per_second.max(1);
        let mut cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        if self.unsynced.was_written_within(YIELD_MAX) {
            cost = cost.max((took * SNAPSHOT_TIME_SHARE).min(YIELD_MAX));
        }
        let wait = {
            let now = self.now();
            let mut next = self.next_piece_at.lock();
            let start = (*next).max(now);
            *next = start + cost;
            start - now
        };
        if !wait.is_zero() {
            self.environment.sleep(wait).await;
        }
    }
}
