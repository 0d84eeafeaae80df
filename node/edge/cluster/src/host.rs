//! The replicas on this node: opens, initializes and removes them as the catalog says.

use crate::{
    accelerators::Accelerators, catalog::CatalogClient, clock::ClusterClock, contributors::Contributors,
    impairments::Impairments, removed::LastRemoval, requests::Requests, settings::Settings,
};
use parking_lot::RwLock;
use stator_catalog::{Catalog, Change, Member, PartitionDescription, voters};
use stator_consensus::{ConsensusError, Group};
use stator_environment::{DiskError, InFlight, RaftLog, ReplicaLogState};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId};
use stator_partition::{Command, Refusal, Reply, insights::Contributor};
use stator_replica::{Parts, Replica, Request, StoredState, remove, stored_state};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Mutex, watch};

/// How long one attempt to initialize a group may take.
const FOUND_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(200);

pub(crate) struct Host {
    pub node: NodeId,
    pub parts: Parts,
    pub log: Arc<dyn RaftLog>,
    pub client: Arc<CatalogClient>,
    pub accelerators: Arc<Accelerators>,
    pub clock: Arc<ClusterClock>,
    pub impairments: Arc<Impairments>,
    pub health_check: std::sync::OnceLock<crate::health::HealthCheck>,
    pub last_removal: Arc<LastRemoval>,
    pub settings: Settings,
    pub replicas: RwLock<BTreeMap<PartitionId, Arc<Replica>>>,
    /// Held by whoever opens or removes replicas, from before the catalog is read.
    pub turn: Mutex<()>,
    pub contributors: Contributors,
    pub requests: Requests,
    /// The groups whose members are being changed here.
    pub changing: Arc<InFlight<PartitionId>>,
    /// The revision of the catalog that the replicas here agree with.
    pub followed: AtomicU64,
    /// Rises when replicas were opened or dropped.
    pub hosting: watch::Sender<u64>,
}

impl Host {
    pub fn new(
        parts: Parts,
        log: Arc<dyn RaftLog>,
        client: Arc<CatalogClient>,
        clock: Arc<ClusterClock>,
        settings: Settings,
    ) -> Result<Arc<Host>, DiskError> {
        Ok(Arc::new(Host {
            node: client.node,
            accelerators: Accelerators::new(client.node),
            last_removal: Arc::new(LastRemoval::load(parts.rows.clone())?),
            parts,
            log,
            client,
            clock,
            impairments: Arc::default(),
            health_check: Default::default(),
            settings,
            replicas: RwLock::default(),
            turn: Mutex::default(),
            contributors: Contributors::default(),
            requests: Requests::default(),
            changing: InFlight::new(usize::MAX),
            followed: AtomicU64::new(0),
            hosting: watch::Sender::new(0),
        }))
    }

    pub fn replica(&self, partition: PartitionId) -> Option<Arc<Replica>> {
        self.replicas.read().get(&partition).cloned()
    }

    /// The group of a replica on this node, the catalog's too.
    pub fn group(&self, partition: PartitionId) -> Option<Group> {
        match partition {
            PartitionId::CATALOG => self.client.replica().map(|replica| replica.group),
            _ => self.replica(partition).map(|replica| replica.group().clone()),
        }
    }

    /// All replicas here.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// The groups that are led here, the catalog's among them.
    pub fn led_groups(&self) -> Vec<Group> {
        self.parts.groups.groups().into_iter().filter(|group| group.leadership().borrow().leads).collect()
    }

    /// Has a replica here carry a command out.
    pub async fn submit(&self, replica: &Replica, request: Request) -> Result<Reply, Refusal> {
        let asked = self.contributors.asked(replica.table_id(), &request.command);
        // Reads of a stream are not counted, as they may wait for a record for long.
        let _under_way = (!matches!(*request.command, Command::ReadShard(_))).then(|| self.requests.begin());
        let outcome = replica.submit(request).await;
        self.contributors.count(replica.table_id(), &asked, &outcome, &*self.parts.environment.clock);
        outcome
    }

    /// The keys of a table or global index that this node is asked for most.
    pub fn insights(&self, table_id: TableId) -> Vec<Contributor> {
        self.contributors.tell(table_id, self.parts.environment.clock.elapsed())
    }

    /// Runs for as long as the node does.
    pub async fn run(self: Arc<Host>) {
        let mut changes = self.client.copy.subscribe();
        loop {
            let turn = self.turn.lock().await;
            let catalog = self.client.copy.catalog();
            let followed = self.follow(&catalog).await;
            drop(turn);
            match followed {
                Ok(lost) => {
                    self.followed.store(catalog.revision(), Ordering::Release);
                    self.hosting.send_replace(catalog.revision());
                    if !self.give_up(&lost).await {
                        self.parts.environment.sleep(RETRY_AFTER).await;
                    } else if changes.changed().await.is_err() {
                        return;
                    }
                }
                // A disk that failed once cannot be trusted again: the node stops.
                Err(ConsensusError::Disk(error)) => {
                    let reason = format!("the replicas of this node cannot follow the catalog: {error}");
                    self.parts.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => {
                    tracing::error!(%error, "the replicas of this node cannot follow the catalog");
                    self.parts.environment.sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Opens and closes replicas as the catalog says; returns those whose log is gone.
    async fn follow(self: &Arc<Host>, catalog: &Catalog) -> Result<Vec<ReplicaId>, ConsensusError> {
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
                match stored_state(&*self.parts.rows, partition.id, member.replica)? {
                    // A replica with state but no log may have forgotten a vote: it must not run again under its id.
                    StoredState::Own if self.log.state(member.replica) == ReplicaLogState::default() => {
                        lost.push(member.replica);
                        continue;
                    }
                    StoredState::Nothing | StoredState::Others if self.last_removal.is_after(catalog) => continue,
                    // The state is of a replica that this one replaces. It is kept until now, as it may be the last copy.
                    StoredState::Others => self.remove_rows(partition, catalog).await?,
                    StoredState::Own | StoredState::Nothing => {}
                }
                self.open(partition, member).await?;
            }
        }
        self.parts.meters.retain(|table_id| catalog.owning_table(table_id).is_some());
        self.parts.metrics.retain_tables(|name| catalog.table(name).is_some());
        self.contributors.follow(catalog, self.parts.environment.clock.elapsed());
        Ok(lost)
    }

    /// Tells the catalog that these replicas are gone, so that others replace them. `false`: the catalog does not know of all yet.
    async fn give_up(&self, lost: &[ReplicaId]) -> bool {
        for replica in lost {
            tracing::error!(%replica, "the replica's log is gone; it gives up its place");
            let deadline = crate::door::Deadline(self.parts.environment.clock.elapsed() + FOUND_MAX);
            if let Err(error) = self.client.change(Change::ReplicaLost { replica: *replica }, deadline).await {
                tracing::warn!(%replica, %error, "the loss of a replica could not be told yet");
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
        let replica = Arc::new(Replica::open(&self.parts, description, member.replica).await?);
        self.replicas.write().insert(partition.id, replica.clone());
        if partition.epoch == 1 && partition.members.iter().any(|founder| founder.replica == member.replica) {
            self.found(partition.clone(), replica);
        }
        Ok(())
    }

    /// Initializes the group with its first members. Each of them tries it; the first one succeeds.
    fn found(self: &Arc<Host>, partition: Arc<PartitionDescription>, replica: Arc<Replica>) {
        let environment = self.parts.environment.clone();
        let retry = environment.clone();
        environment.tasks.spawn(
            "found",
            Box::pin(async move {
                let voters: Vec<(ReplicaId, NodeId)> = voters(&partition.members).collect();
                loop {
                    match replica.group().initialize(&voters, FOUND_MAX).await {
                        Ok(()) | Err(ConsensusError::Stopped) => return,
                        Err(error) => {
                            tracing::debug!(partition = %partition.id, %error, "the group is not founded yet")
                        }
                    }
                    retry.sleep(RETRY_AFTER).await;
                }
            }),
        );
    }

    async fn drop_replica(&self, replica: &Replica, catalog: &Catalog) -> Result<(), ConsensusError> {
        self.replicas.write().remove(&replica.description().id);
        replica.close().await;
        self.remove_rows(replica.description(), catalog).await?;
        self.parts.groups.remove(replica.group().replica()).await
    }

    /// Removes the rows of a replica that the catalog no longer has here. Durable when it returns.
    pub async fn remove_rows(&self, partition: &PartitionDescription, catalog: &Catalog) -> Result<(), DiskError> {
        self.last_removal.note(catalog)?;
        let (rows, partition) = (self.parts.rows.clone(), partition.clone());
        self.parts.environment.on_disk("remove a replica", move || remove(&*rows, &partition)).await
    }

    /// Stops all replicas; data and logs stay.
    pub async fn close(&self) {
        let replicas = std::mem::take(&mut *self.replicas.write());
        for replica in replicas.values() {
            replica.close().await;
        }
    }
}

#[cfg(test)]
mod tests;
