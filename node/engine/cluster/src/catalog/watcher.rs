//! Keeps this node's copy of the catalog up to date. A node without a catalog replica polls other nodes for the
//! catalog. When the catalog assigns a catalog replica to this node, the node opens that replica.

use super::{
    client::{CatalogClient, CatalogReplica},
    poller::{Poller, REQUEST_TIMEOUT},
    state_machine::{CatalogStateMachine, OwnReplica},
};
use crate::{error::ClusterError, metrics::Metrics, partition_client::Deadline, removed::LastRemoval};
use stator_catalog::{Catalog, Change, FIRST_NODE, FIRST_REPLICA, Role};
use stator_consensus::{ConsensusError, Group, Groups};
use stator_environment::{DiskError, RaftLog, ReplicaLogState, Rows};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

pub(super) const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// If the local catalog replica delivers no update for this long and another node has a newer revision, this node
/// fetches the catalog.
const REPLICA_UPDATE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct CatalogWatcher {
    pub client: Arc<CatalogClient>,
    pub groups: Arc<Groups>,
    pub rows: Arc<dyn Rows>,
    pub log: Arc<dyn RaftLog>,
    pub last_removal: Arc<LastRemoval>,
    /// Receives the reason when the node must stop because its disk can no longer be trusted.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

impl CatalogWatcher {
    /// Opens this node's catalog replica, if it has one. On the bootstrap node of a new cluster, opens the first
    /// replica.
    pub async fn start(&self) -> Result<(), ClusterError> {
        let state_machine = CatalogStateMachine::open(self.rows.clone(), self.client.copy.clone())?;
        let catalog = self.client.copy.catalog();
        let is_bootstrap_node = self.client.node == FIRST_NODE && catalog.identity().is_none();
        let own_replica = match CatalogStateMachine::own_replica(&*self.rows)? {
            None if self.last_removal.is_after(&catalog) => None,
            None if is_bootstrap_node => Some(OwnReplica { replica: FIRST_REPLICA, since: 1 }),
            None => assigned_replica(&catalog, self.client.node),
            own_replica => own_replica,
        };
        match own_replica {
            Some(own_replica) if self.has_lost_log(&state_machine, own_replica.replica) => {
                match has_other_voter(&catalog, self.client.node) {
                    true => Ok(()),
                    false => Err(ClusterError::LogGone),
                }
            }
            Some(own_replica) => self.open_replica(state_machine, own_replica).await,
            None => Ok(()),
        }
    }

    /// Returns whether the replica has state but no Raft log. Such a replica may have forgotten a vote, so it must
    /// never run again under the same id.
    fn has_lost_log(&self, state_machine: &CatalogStateMachine, replica: ReplicaId) -> bool {
        state_machine.has_applied() && self.log.state(replica) == ReplicaLogState::default()
    }

    /// Reports the local catalog replica as lost, so that the cluster replaces it.
    async fn report_lost(&self, replica: ReplicaId) -> Result<(), ClusterError> {
        if !self.client.copy.catalog().is_lost(replica) {
            tracing::error!(
                %replica,
                "the Raft log of this node's catalog replica is missing; reporting the replica as lost so that it is \
                 replaced"
            );
            let deadline = Deadline(self.client.environment.clock.elapsed() + REQUEST_TIMEOUT);
            self.client.change(Change::ReplicaLost { replica }, deadline).await?;
        }
        Ok(())
    }

    async fn open_replica(
        &self,
        state_machine: Arc<CatalogStateMachine>,
        own_replica: OwnReplica,
    ) -> Result<(), ClusterError> {
        let rows = self.rows.clone();
        let store = move || CatalogStateMachine::store_own_replica(&*rows, own_replica);
        self.client.environment.on_disk("create the catalog's replica", store).await?;
        let group = self.groups.open(PartitionId::CATALOG, own_replica.replica, state_machine.clone()).await?;
        *self.client.replica.write() = Some(CatalogReplica { group, state_machine, since: own_replica.since });
        Ok(())
    }

    /// Keeps the catalog copy and the local catalog replica up to date until the node stops.
    pub async fn run(self, metrics: Arc<Metrics>) {
        let mut changes = self.client.copy.subscribe();
        let mut poller = Poller::new(self.client.clone(), metrics);
        loop {
            match self.reconcile_replica().await {
                Ok(()) => {}
                Err(ClusterError::Disk(error) | ClusterError::Consensus(ConsensusError::Disk(error)))
                    if !matches!(error, DiskError::DamagedFile(_)) =>
                {
                    let reason = format!("cannot open or close this node's catalog replica: {error}");
                    self.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => tracing::error!(%error, "cannot open or close this node's catalog replica"),
            }
            if self.is_behind() {
                if !poller.poll().await {
                    self.client.environment.sleep(RETRY_DELAY).await;
                }
                continue;
            }
            let newest_reported = self.client.copy.newest_reported();
            match self.client.environment.timeout(REPLICA_UPDATE_TIMEOUT, changes.changed()).await {
                Some(Ok(())) => {}
                Some(Err(_)) => return,
                // Fetch the catalog from another node, because the local replica may have been removed from the Raft
                // group. A removed replica never receives the log entry that removed it.
                None if self.client.copy.revision() < newest_reported => _ = poller.poll().await,
                // Poll each known node in turn. A stale catalog copy may list none of the nodes that have a newer
                // catalog, and then heartbeats would never report the newer revision.
                None if self.has_no_leader() => {
                    poller.poll().await;
                    poller.next_node += 1;
                }
                None => {}
            }
        }
    }

    fn has_no_leader(&self) -> bool {
        let lacks = |group: Group| !group.knows_leader() || group.leadership().borrow().leader.is_none();
        self.client.replica().is_some_and(|replica| lacks(replica.group))
            && !stator_mutants::is(Mutant::WaitForOwnCatalog)
    }

    /// Opens or closes this node's catalog replica to match the catalog.
    async fn reconcile_replica(&self) -> Result<(), ClusterError> {
        let catalog = self.client.copy.catalog();
        let assigned = assigned_replica(&catalog, self.client.node);
        match (self.client.replica(), assigned) {
            (None, Some(own_replica)) if !self.last_removal.is_after(&catalog) => {
                let own = CatalogStateMachine::own_replica(&*self.rows)?;
                if let Some(replaced) = own.filter(|own| own.replica != own_replica.replica) {
                    self.delete_replica(replaced.replica, &catalog).await?;
                }
                let state_machine = CatalogStateMachine::open(self.rows.clone(), self.client.copy.clone())?;
                match self.has_lost_log(&state_machine, own_replica.replica) {
                    true => self.report_lost(own_replica.replica).await,
                    false => self.open_replica(state_machine, own_replica).await,
                }
            }
            (Some(replica), assigned)
                if catalog.revision() >= replica.since
                    && assigned.map(|own_replica| own_replica.replica) != Some(replica.group.replica()) =>
            {
                *self.client.replica.write() = None;
                replica.group.close().await;
                self.delete_replica(replica.group.replica(), &catalog).await
            }
            _ => Ok(()),
        }
    }

    /// Deletes the state and the Raft log of a catalog replica that is not running.
    async fn delete_replica(&self, replica: ReplicaId, catalog: &Catalog) -> Result<(), ClusterError> {
        self.last_removal.record(catalog)?;
        let rows = self.rows.clone();
        let delete = move || CatalogStateMachine::delete_state(&*rows);
        self.client.environment.on_disk("delete the catalog's replica", delete).await?;
        self.groups.remove(replica).await?;
        Ok(())
    }

    /// Returns whether this node must fetch the catalog from other nodes. It must if it has no replica in the catalog's
    /// Raft group, or if that replica is behind the newest revision that the node knows. For example, a new replica
    /// receives no log entries until a membership change adds it to the group.
    fn is_behind(&self) -> bool {
        let known = self.client.copy.revision();
        self.client.replica().is_none_or(|replica| replica.state_machine.revision() < known.max(replica.since))
    }
}

fn has_other_voter(catalog: &Catalog, node: NodeId) -> bool {
    let members = catalog.partition(PartitionId::CATALOG).map(|group| group.members.as_slice()).unwrap_or_default();
    members.iter().any(|member| member.role == Role::Voter && member.node != node)
}

/// Returns the catalog replica that is assigned to `node`, if any.
fn assigned_replica(catalog: &Catalog, node: NodeId) -> Option<OwnReplica> {
    let own = catalog.member_on(PartitionId::CATALOG, node)?;
    Some(OwnReplica { replica: own.replica, since: catalog.revision() })
}

#[cfg(test)]
mod tests;
