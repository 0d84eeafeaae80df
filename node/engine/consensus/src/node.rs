//! State shared by all replicas on a node.

use crate::{
    Failure, Member, Settings,
    driver::{Event, Events},
    encoding::{VoteRecord, encode},
    failover::Contacts,
    leader_search::SearchQueue,
    log_store::LogStore,
    metrics::Metrics,
    replica::Replica,
    timing::{Distance, Timing},
    unsynced::UnsyncedWrites,
    wire::{Request, RequestBody, Response},
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{Environment, Network, NetworkError, RaftLog, Service};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize},
    },
    time::Duration,
};
use tokio::sync::{oneshot, watch};

pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) distance: Distance,
    pub(crate) id: NodeId,
    pub(crate) environment: Arc<Environment>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) unsynced: Arc<UnsyncedWrites>,
    pub(crate) is_short_of_space: AtomicBool,
    /// The size of the entries that followers have been sent since the rows last took writes without a delay.
    pub(crate) unapplied_bytes: AtomicUsize,
    pub(crate) metrics: Metrics,
    events: Events,
    pub(crate) contacts: Contacts,
    pub(crate) searches: SearchQueue,
    pub(crate) replicas: Mutex<BTreeMap<ReplicaId, Arc<Replica>>>,
    /// Includes every replica that is not quiescent, so that a tick need not visit the others.
    pub(crate) woken: Mutex<BTreeSet<ReplicaId>>,
    /// The replicas that lead, so that the periodic work of leaders need not visit the others.
    pub(crate) leaders: Mutex<BTreeSet<(PartitionId, ReplicaId)>>,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    /// The replicas that refuse snapshots, as after one that did not fit on the disk, and until when.
    pub(crate) snapshots_refused_until: Mutex<BTreeMap<ReplicaId, Duration>>,
}

impl Node {
    pub(crate) fn new(
        settings: Settings,
        id: NodeId,
        environment: Environment,
        network: Arc<dyn Network>,
        log: Arc<dyn RaftLog>,
        metrics: Metrics,
        events: Events,
    ) -> Arc<Node> {
        Arc::new(Node {
            unsynced: UnsyncedWrites::new(&environment, &settings),
            is_short_of_space: AtomicBool::new(false),
            unapplied_bytes: AtomicUsize::new(0),
            settings,
            distance: Distance::default(),
            id,
            environment: Arc::new(environment),
            network,
            log,
            metrics,
            events,
            contacts: Contacts::default(),
            searches: SearchQueue::default(),
            replicas: Mutex::default(),
            woken: Mutex::default(),
            leaders: Mutex::default(),
            failure: watch::Sender::new(None),
            snapshots_refused_until: Mutex::default(),
        })
    }

    pub(crate) fn replica(&self, replica: ReplicaId) -> Option<Arc<Replica>> {
        self.replicas.lock().get(&replica).cloned()
    }

    pub(crate) fn log_of(&self, replica: ReplicaId) -> LogStore {
        let (log, unsynced) = (self.log.clone(), self.unsynced.clone());
        LogStore { log, unsynced, replica, read_bytes_max: self.settings.append_bytes_max }
    }

    /// Returns all open replicas, ordered by replica ID.
    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.lock().values().cloned().collect()
    }

    pub(crate) fn now(&self) -> Duration {
        self.environment.clock.elapsed()
    }

    pub(crate) fn timing(&self) -> Timing<'_> {
        self.distance.timing(&self.settings)
    }

    /// Returns the open replicas that are not quiescent.
    pub(crate) fn active_replicas(&self) -> Vec<Arc<Replica>> {
        let mut active = Vec::new();
        self.woken.lock().retain(|id| {
            let replica = self.replica(*id).filter(|replica| !replica.quiescence.is_quiescent());
            replica.map(|replica| active.push(replica)).is_some()
        });
        active
    }

    pub(crate) fn notify_driver(&self, event: Event) {
        // A send fails only if the node has stopped.
        _ = self.events.send(event);
    }

    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.environment.tasks.spawn(name, Box::pin(task));
    }

    /// Runs `task` to its end even if the caller stops waiting. Returns `None` if the node stops first.
    pub(crate) async fn complete<T: Send + 'static>(
        &self,
        name: &'static str,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.spawn(name, async move { _ = sender.send(task.await) });
        receiver.await.ok()
    }

    pub(crate) async fn call(
        &self,
        to: NodeId,
        service: Service,
        message: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, NetworkError> {
        let answer = self.network.call(to, service, message, deadline).await;
        match answer {
            Ok(_) => self.contacts.record(to, self.now()),
            Err(_) => _ = self.metrics.message_errors.inc(),
        }
        answer
    }

    /// Sends a request in a message of its own.
    pub(crate) async fn request(
        &self,
        (to, node): Member,
        vote: VoteRecord,
        body: RequestBody,
        deadline: Duration,
    ) -> Result<Response, NetworkError> {
        let response = self.call(node, Service::Raft, encode(&Request { to: to.0, vote, body }), deadline).await?;
        stator_format::decode(&response).map_err(|error| NetworkError::Refused(node, error.to_string()))
    }

    /// Logs a fatal replica failure. Only the node's first failure is sent on the failure watch channel.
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
}
