//! Opens, initializes and removes the replicas on this node to match the catalog.

use crate::{
    accelerators::Accelerators, catalog::CatalogClient, clock::ClusterClock, contributors::Contributors,
    impairments::Impairments, removed::LastRemoval, requests::InFlightRequests, settings::Settings,
};
use parking_lot::RwLock;
use stator_capacity::insights::Contributor;
use stator_catalog::{Catalog, Change, Member, PartitionDescription, voters};
use stator_commands::{Command, Refusal, Reply};
use stator_consensus::{ConsensusError, Group};
use stator_environment::{DiskError, InFlight, RaftLog, ReplicaLogState};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId};
use stator_replica::{Replica, ReplicaDeps, Request, StoredState, remove, stored_state};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Mutex, watch};

/// Timeout of one attempt to initialize a Raft group or to report a lost replica.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct Host {
    pub node: NodeId,
    pub deps: ReplicaDeps,
    pub log: Arc<dyn RaftLog>,
    pub client: Arc<CatalogClient>,
    pub accelerators: Arc<Accelerators>,
    pub clock: Arc<ClusterClock>,
    pub impairments: Arc<Impairments>,
    pub health_check: std::sync::OnceLock<crate::health::HealthCheck>,
    pub last_removal: Arc<LastRemoval>,
    pub settings: Settings,
    pub replicas: RwLock<BTreeMap<PartitionId, Arc<Replica>>>,
    /// Serializes opening and removing replicas. Acquire this lock before reading the catalog.
    pub reconcile_lock: Mutex<()>,
    pub contributors: Contributors,
    pub requests: InFlightRequests,
    /// The partitions for which this node is currently running a membership change.
    pub changing: Arc<InFlight<PartitionId>>,
    /// The catalog revision with which the local replicas were last reconciled.
    pub reconciled_revision: AtomicU64,
    /// Receives the catalog revision after each reconciliation, which may have opened or dropped replicas.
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
        Ok(Arc::new(Host {
            node: client.node,
            accelerators: Accelerators::new(client.node),
            last_removal: Arc::new(LastRemoval::load(deps.rows.clone())?),
            deps,
            log,
            client,
            clock,
            impairments: Arc::default(),
            health_check: Default::default(),
            settings,
            replicas: RwLock::default(),
            reconcile_lock: Mutex::default(),
            contributors: Contributors::default(),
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

    /// Returns the Raft groups that this node leads, including the catalog's group.
    pub fn led_groups(&self) -> Vec<Group> {
        self.deps.groups.groups().into_iter().filter(|group| group.leadership().borrow().leads).collect()
    }

    /// Executes a command on a local replica.
    pub async fn submit(&self, replica: &Replica, request: Request) -> Result<Reply, Refusal> {
        let accessed = self.contributors.accessed_keys(replica.table_id(), &request.command);
        // Stream reads do not count as in-flight requests, because they may wait a long time for a record.
        let _in_flight = (!matches!(*request.command, Command::ReadShard(_))).then(|| self.requests.begin());
        let outcome = replica.submit(request).await;
        self.contributors.count(replica.table_id(), &accessed, &outcome, &*self.deps.environment.clock);
        outcome
    }

    /// Returns the keys of a table or global index that had the most requests on this node.
    pub fn insights(&self, table_id: TableId) -> Vec<Contributor> {
        self.contributors.top_keys(table_id, self.deps.environment.clock.elapsed())
    }

    /// Reconciles the local replicas after each catalog change, until the node stops.
    pub async fn run(self: Arc<Host>) {
        let mut changes = self.client.copy.subscribe();
        loop {
            let guard = self.reconcile_lock.lock().await;
            let catalog = self.client.copy.catalog();
            let reconciled = self.reconcile(&catalog).await;
            drop(guard);
            match reconciled {
                Ok(lost) => {
                    self.reconciled_revision.store(catalog.revision(), Ordering::Release);
                    self.replica_changes.send_replace(catalog.revision());
                    if !self.report_lost(&lost).await {
                        self.deps.environment.sleep(RETRY_DELAY).await;
                    } else if changes.changed().await.is_err() {
                        return;
                    }
                }
                // Stop the node, because a disk that has failed once cannot be trusted again.
                Err(ConsensusError::Disk(error)) => {
                    let reason = format!("cannot reconcile this node's replicas with the catalog: {error}");
                    self.deps.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => {
                    tracing::error!(
                        %error,
                        "cannot open or close the replicas on this node to match the cluster's assignments; will \
                         retry"
                    );
                    self.deps.environment.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Opens and closes local replicas to match the catalog. Returns the replicas whose Raft log is missing.
    async fn reconcile(self: &Arc<Host>, catalog: &Catalog) -> Result<Vec<ReplicaId>, ConsensusError> {
        let mut lost = Vec::new();
        if catalog.identity().is_none() {
            return Ok(lost);
        }
        for replica in self.all() {
            let is_here = |member: Member| member.replica == replica.group().replica();
            if !catalog.member_on(replica.description().id, self.node).is_some_and(is_here) {
                self.drop_replica(&replica, catalog).await?;
            }
        }
        for partition in catalog.partitions().filter(|partition| partition.id != PartitionId::CATALOG) {
            if let Some(member) = catalog.member_on(partition.id, self.node)
                && self.replica(partition.id).is_none()
            {
                match stored_state(&*self.deps.rows, partition.id, member.replica)? {
                    // A replica with state but no Raft log may have forgotten a vote, so it must never run again under
                    // the same id.
                    StoredState::Own if self.log.state(member.replica) == ReplicaLogState::default() => {
                        lost.push(member.replica);
                        continue;
                    }
                    StoredState::Nothing | StoredState::OtherReplica if self.last_removal.is_after(catalog) => continue,
                    // The stored state belongs to an earlier replica of this partition, which the new replica replaces.
                    // That state was kept until now because it might have been the last copy.
                    StoredState::OtherReplica => self.remove_rows(partition, catalog).await?,
                    StoredState::Own | StoredState::Nothing => {}
                }
                self.open(partition, member).await?;
            }
        }
        self.deps.meters.retain(|table_id| catalog.owning_table(table_id).is_some());
        self.deps.metrics.retain_tables(|name| catalog.table(name).is_some());
        self.contributors.reconcile(catalog, self.deps.environment.clock.elapsed());
        Ok(lost)
    }

    /// Reports these replicas to the catalog as lost, so that they are replaced. Returns `false` if a report failed.
    async fn report_lost(&self, lost: &[ReplicaId]) -> bool {
        for replica in lost {
            tracing::error!(
                %replica,
                "the replica's Raft log is missing; reporting the replica as lost so that it is replaced"
            );
            let deadline = crate::partition_client::Deadline(self.deps.environment.clock.elapsed() + BOOTSTRAP_TIMEOUT);
            if let Err(error) = self.client.change(Change::ReplicaLost { replica: *replica }, deadline).await {
                tracing::warn!(%replica, %error, "could not report the lost replica to the catalog; will retry");
                return false;
            }
        }
        true
    }

    async fn open(
        self: &Arc<Host>,
        partition: &Arc<PartitionDescription>,
        member: Member,
    ) -> Result<(), ConsensusError> {
        let description = PartitionDescription::clone(partition);
        let replica = Arc::new(Replica::open(&self.deps, description, member.replica).await?);
        self.replicas.write().insert(partition.id, replica.clone());
        if partition.epoch == 1 && partition.members.iter().any(|initial| initial.replica == member.replica) {
            self.bootstrap_group(partition.clone(), replica);
        }
        Ok(())
    }

    /// Initializes a new Raft group in the background. Every initial member tries this, and the first attempt succeeds.
    fn bootstrap_group(self: &Arc<Host>, partition: Arc<PartitionDescription>, replica: Arc<Replica>) {
        let environment = self.deps.environment.clone();
        let retry = environment.clone();
        environment.tasks.spawn(
            "bootstrap group",
            Box::pin(async move {
                let voters: Vec<(ReplicaId, NodeId)> = voters(&partition.members).collect();
                loop {
                    match replica.group().initialize(&voters, BOOTSTRAP_TIMEOUT).await {
                        Ok(()) | Err(ConsensusError::Stopped) => return,
                        Err(error) => {
                            tracing::debug!(partition = %partition.id, %error, "the Raft group is not initialized yet")
                        }
                    }
                    retry.sleep(RETRY_DELAY).await;
                }
            }),
        );
    }

    async fn drop_replica(&self, replica: &Replica, catalog: &Catalog) -> Result<(), ConsensusError> {
        self.replicas.write().remove(&replica.description().id);
        replica.close().await;
        self.remove_rows(replica.description(), catalog).await?;
        self.deps.groups.remove(replica.group().replica()).await
    }

    /// Durably deletes the rows of a replica that the catalog no longer assigns to this node.
    pub async fn remove_rows(&self, partition: &PartitionDescription, catalog: &Catalog) -> Result<(), DiskError> {
        self.last_removal.record(catalog)?;
        let (rows, partition) = (self.deps.rows.clone(), partition.clone());
        self.deps.environment.on_disk("remove a replica", move || remove(&*rows, &partition)).await
    }

    /// Stops all local replicas, and keeps their data and Raft logs.
    pub async fn close(&self) {
        let replicas = std::mem::take(&mut *self.replicas.write());
        for replica in replicas.values() {
            replica.close().await;
        }
    }
}

#[cfg(test)]
mod tests;
