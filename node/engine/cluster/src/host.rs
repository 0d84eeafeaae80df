//! The replicas on this node, and the state that they share.

mod reconcile;

pub(crate) use reconcile::Reconciled;

use crate::{
    accelerators::Accelerators, catalog::CatalogClient, clock::ClusterClock, contributors::Contributors,
    impairments::Impairments, removed::LastRemoval, requests::InFlightRequests, settings::Settings,
};
use parking_lot::RwLock;
use stator_capacity::insights::Contributor;
use stator_commands::{Refusal, Reply};
use stator_consensus::Group;
use stator_environment::{DiskError, InFlight, RaftLog};
use stator_item::{NodeId, PartitionId, TableId};
use stator_replica::{Replica, ReplicaDeps, Request};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};
use tokio::sync::{Mutex, watch};

pub(crate) struct Host {
    pub node: NodeId,
    pub deps: ReplicaDeps,
    pub log: Arc<dyn RaftLog>,
    pub client: Arc<CatalogClient>,
    pub accelerators: Arc<Accelerators>,
    pub clock: Arc<ClusterClock>,
    pub impairments: Arc<Impairments>,
    pub health_check: std::sync::OnceLock<crate::health::HealthCheck>,
    pub history: std::sync::OnceLock<crate::history::HistoryReader>,
    pub last_removal: Arc<LastRemoval>,
    pub settings: Settings,
    pub replicas: RwLock<BTreeMap<PartitionId, Arc<Replica>>>,
    /// Serializes opening and removing replicas. Acquire this lock before reading the catalog.
    pub reconcile_lock: Mutex<Reconciled>,
    pub contributors: Contributors,
    pub balance: crate::balance::BalanceState,
    pub requests: InFlightRequests,
    /// The monotonic time at which each other node's latest heartbeat arrived.
    pub received_heartbeats: RwLock<BTreeMap<NodeId, std::time::Duration>>,
    /// The partitions for which this node is currently running a membership change.
    pub changing: Arc<InFlight<PartitionId>>,
    /// The catalog revision with which the local replicas were last reconciled.
    pub reconciled_revision: AtomicU64,
    /// Receives the catalog revision after the first reconciliation, and after each that opened or dropped replicas.
    pub replica_changes: watch::Sender<u64>,
}

impl Host {
    pub fn new(
        deps: ReplicaDeps,
        log: Arc<dyn RaftLog>,
        client: Arc<CatalogClient>,
        clock: Arc<ClusterClock>,
        settings: Settings,
    ) -> Result<Arc<Host>, DiskError> {
        deps.claims.load(&*deps.rows)?;
        Ok(Arc::new(Host {
            received_heartbeats: RwLock::default(),
            node: client.node,
            accelerators: Accelerators::new(client.node),
            last_removal: Arc::new(LastRemoval::load(deps.rows.clone())?),
            deps,
            log,
            client,
            clock,
            impairments: Arc::default(),
            health_check: Default::default(),
            history: Default::default(),
            settings,
            replicas: RwLock::default(),
            reconcile_lock: Mutex::default(),
            contributors: Contributors::default(),
            balance: Default::default(),
            requests: InFlightRequests::default(),
            changing: InFlight::new(usize::MAX),
            reconciled_revision: AtomicU64::new(0),
            replica_changes: watch::Sender::new(0),
        }))
    }

    pub fn replica(&self, partition: PartitionId) -> Option<Arc<Replica>> {
        self.replicas.read().get(&partition).cloned()
    }

    /// Returns the Raft group of this node's replica of a partition or of the catalog.
    pub fn group(&self, partition: PartitionId) -> Option<Group> {
        match partition {
            PartitionId::CATALOG => self.client.replica().map(|replica| replica.group),
            _ => self.replica(partition).map(|replica| replica.group().clone()),
        }
    }

    /// Returns all partition replicas on this node.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.read().values().cloned().collect()
    }

    pub fn led_replicas(&self) -> Vec<Arc<Replica>> {
        let (led, replicas) = (self.deps.groups.led_partitions(), self.replicas.read());
        led.iter().filter_map(|partition| replicas.get(partition)).filter(|it| it.leadership().leads).cloned().collect()
    }

    /// Returns the Raft groups that this node leads, including the catalog's group.
    pub fn led_groups(&self) -> Vec<Group> {
        self.deps.groups.groups().into_iter().filter(|group| group.leadership().borrow().leads).collect()
    }

    /// Executes a command on a local replica.
    pub async fn submit(&self, replica: &Replica, request: Request) -> Result<Reply, Refusal> {
        let accessed = self.contributors.accessed_keys(replica.table_id(), &request.command);
        // Long polls do not count as in-flight requests, because they mostly wait.
        let _in_flight = (!request.command.is_long_poll()).then(|| self.requests.begin());
        let deadline = request.deadline;
        let outcome = replica.submit(request).await;
        if let Err(Refusal::Retired { successors }) = &outcome {
            Box::pin(crate::resize::wait_for_successors(self, successors, deadline)).await;
        }
        self.contributors.count(replica.table_id(), &accessed, &outcome, &*self.deps.environment.clock);
        outcome
    }

    /// Returns the keys of a table or global index that had the most requests on this node.
    pub fn insights(&self, table_id: TableId) -> Vec<Contributor> {
        self.contributors.top_keys(table_id, self.deps.environment.clock.elapsed())
    }

    /// Stops all local replicas, and keeps their data and Raft logs.
    pub async fn close(&self) {
        let replicas = std::mem::take(&mut *self.replicas.write());
        for replica in replicas.values() {
            replica.close().await;
        }
    }
}

/// Returns the partitions that this node leads. Does no disk I/O, because it is called twice a second for thousands of
/// replicas.
pub(crate) fn led_partitions(client: &CatalogClient, host: &Host) -> Vec<PartitionId> {
    let replicas = host.replicas.read();
    let led = replicas.iter().filter(|(_, replica)| replica.leadership().leads).map(|(partition, _)| *partition);
    led.chain(client.leads().then_some(PartitionId::CATALOG)).collect()
}

#[cfg(test)]
mod tests;
