//! The registry of all Raft groups that have a replica on this node.

use crate::{
    ConsensusError, Failure, Group, Settings, StateMachine, driver, leader_search, log_store::durably, maintenance,
    metrics::Metrics, node::Node, receive::RaftHandler, replica::Replica, snapshot::SnapshotHandler,
};
use prometheus_client::registry::Registry;
use stator_environment::{Environment, Network, RaftLog, Service};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{mpsc, watch};

/// The replicas running on this node. Dropping this value abandons them without a clean shutdown, like a crash.
pub struct Groups(pub(crate) Arc<Node>);

impl Groups {
    /// Creates the registry and serves the `Raft` and `Snapshot` services on `network`. `settings` must pass
    /// [`Settings::check`]. Must be called inside a tokio runtime.
    pub fn new(
        settings: Settings,
        node: NodeId,
        environment: Environment,
        network: Arc<dyn Network>,
        log: Arc<dyn RaftLog>,
        registry: &mut Registry,
    ) -> Arc<Groups> {
        environment.budget.configure(settings.background_bytes_per_second, registry);
        let (events, queue) = mpsc::unbounded_channel();
        let node = Node::new(settings, node, environment, network, log, Metrics::new(registry), events);
        node.spawn("raft rounds", driver::run_rounds(Arc::downgrade(&node), node.environment.clone(), queue));
        node.spawn("raft ticks", driver::run_ticks(Arc::downgrade(&node)));
        for service in [Service::Raft, Service::RaftHeartbeats] {
            node.network.serve(service, Arc::new(RaftHandler(Arc::downgrade(&node))));
        }
        node.network.serve(Service::Snapshot, Arc::new(SnapshotHandler(Arc::downgrade(&node))));
        maintenance::start(&node);
        Arc::new(Groups(node))
    }

    pub fn node(&self) -> NodeId {
        self.0.id
    }

    /// Starts a replica from its log and state machine. A new replica waits for `Group::initialize`, or for a leader
    /// that has it as a member. A replica whose snapshot installation was interrupted waits for the next snapshot.
    pub async fn open(
        &self,
        partition: PartitionId,
        replica: ReplicaId,
        state: Arc<dyn StateMachine>,
    ) -> Result<Group, ConsensusError> {
        let opened = Replica::new(self.0.clone(), partition, replica, state);
        {
            let mut replicas = self.0.replicas.lock();
            if replicas.contains_key(&replica) {
                return Err(ConsensusError::Refused(format!("replica {replica} is already open")));
            }
            replicas.insert(replica, opened.clone());
        }
        self.0.metrics.groups.inc();
        let group = Group(opened);
        let started = {
            let _guard = group.0.incoming.lock().await;
            group.0.start().await
        };
        match started {
            Ok(()) => Ok(group),
            Err(error) => {
                group.close().await;
                Err(error)
            }
        }
    }

    /// Returns the handle of a replica, or `None` if the replica is not open.
    pub fn group(&self, replica: ReplicaId) -> Option<Group> {
        self.0.replica(replica).map(Group)
    }

    /// Returns all open replicas, ordered by replica ID.
    pub fn groups(&self) -> Vec<Group> {
        self.0.all().into_iter().map(Group).collect()
    }

    /// Returns the partitions that this node leads, in order.
    pub fn led_partitions(&self) -> Vec<PartitionId> {
        self.0.leaders.lock().iter().map(|(partition, _)| *partition).collect()
    }

    /// Durably deletes the log and vote of a closed replica. Its ID must never be used for a member again.
    pub async fn remove(&self, replica: ReplicaId) -> Result<(), ConsensusError> {
        if self.0.replica(replica).is_some() {
            return Err(ConsensusError::Refused(format!("replica {replica} is still open")));
        }
        Ok(durably(|done| self.0.log.remove(replica, done)).await?)
    }

    /// Returns whether a Raft log write has been waiting for the disk for at least `stalled_after_ms`.
    pub fn is_stalled(&self) -> bool {
        self.0.unsynced.is_stalled()
    }

    /// Sets whether disk space is low. While it is, logs do not retain entries for lagging followers.
    pub fn set_short_of_space(&self, is_short: bool) {
        self.0.is_short_of_space.store(is_short, Ordering::Relaxed);
    }

    /// Sets the round trip to the farthest zone, or zero if all zones are near. Periods and timeouts grow with it, and
    /// above zero appends are pipelined. Call this at least once a second, because leases grow only at a later call.
    /// A wrong value costs speed, but never safety.
    pub fn set_distance(&self, distance: Duration) {
        self.0.distance.set(distance, self.0.now());
    }

    /// Handles a report from the node-level failure detector that `node` is dead. Local replicas of quiescent groups
    /// led by that node search for a new leader, a few at a time.
    pub fn node_is_dead(&self, node: NodeId) {
        // Between distant zones, a search cannot afford to wait for that node for another no-vote period.
        if !self.0.timing().distance.is_zero() {
            self.0.contacts.record_silence(node, self.0.now());
        }
        for replica in self.0.all().into_iter().filter(|replica| replica.quiescence.is_quiescent()) {
            if replica.read(|raft| raft.leader()).flatten().is_some_and(|leader| leader.1 == node) {
                leader_search::forget_leader(&replica);
            }
        }
    }

    /// Returns a watch channel with the first fatal replica failure. After such a failure the node must stop.
    pub fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.0.failure.subscribe()
    }

    /// Closes all replicas.
    pub async fn close(&self) {
        for group in self.groups() {
            group.close().await;
        }
    }
}

impl Drop for Groups {
    /// Breaks the reference cycle between the node and its replicas, so that a node that crashes in a simulation is
    /// freed.
    fn drop(&mut self) {
        self.0.replicas.lock().clear();
    }
}
