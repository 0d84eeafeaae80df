//! Keeps this node's copy of the catalog new. A node without a replica of the catalog asks other nodes for it. When the catalog names a
//! replica for this node, the node opens it.

use super::{
    client::{CatalogClient, CatalogReplica},
    machine::{CatalogMachine, Place},
    messages::{Answer, Message, decode, encode},
};
use crate::{door::Deadline, error::ClusterError, removed::LastRemoval};
use stator_catalog::{Catalog, Change, FIRST_NODE, FIRST_REPLICA, Role};
use stator_consensus::{ConsensusError, Group, Groups};
use stator_environment::{RaftLog, ReplicaLogState, Rows, Service};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// How long one question may take. The asked node waits half as long for a newer catalog.
const ASK_MAX: Duration = Duration::from_secs(4);
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// After this time without news from its own replica, a node whose copy is older than another's asks for the catalog.
const FED_WITHIN: Duration = Duration::from_secs(2);

pub(crate) struct Watching {
    pub client: Arc<CatalogClient>,
    pub groups: Arc<Groups>,
    pub rows: Arc<dyn Rows>,
    pub log: Arc<dyn RaftLog>,
    pub last_removal: Arc<LastRemoval>,
    /// Set to the reason when the node must stop, as its disk cannot be trusted any more.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

impl Watching {
    /// Opens this node's replica of the catalog, if it ever had one, or the first one of a new cluster.
    pub async fn begin(&self) -> Result<(), ClusterError> {
        let machine = CatalogMachine::open(self.rows.clone(), self.client.copy.clone())?;
        let catalog = self.client.copy.catalog();
        let is_founder = self.client.node == FIRST_NODE && catalog.identity().is_none();
        let place = match CatalogMachine::place(&*self.rows)? {
            None if self.last_removal.is_after(&catalog) => None,
            None if is_founder => Some(Place { replica: FIRST_REPLICA, since: 1 }),
            None => own_place(&catalog, self.client.node),
            place => place,
        };
        match place {
            Some(place) if self.has_lost_log(&machine, place.replica) => {
                match has_other_voter(&catalog, self.client.node) {
                    true => Ok(()),
                    false => Err(ClusterError::LogGone),
                }
            }
            Some(place) => self.open_replica(machine, place).await,
            None => Ok(()),
        }
    }

    /// Whether the replica has state but no log. It may have forgotten a vote, so it must not run again under its id.
    fn has_lost_log(&self, machine: &CatalogMachine, replica: ReplicaId) -> bool {
        machine.has_applied() && self.log.state(replica) == ReplicaLogState::default()
    }

    /// Tells the catalog that this replica of it is gone, so that another comes in its place.
    async fn give_up(&self, replica: ReplicaId) -> Result<(), ClusterError> {
        if !self.client.copy.catalog().is_lost(replica) {
            tracing::error!(%replica, "the log of the catalog is gone here; its replica gives up its place");
            let deadline = Deadline(self.client.environment.clock.elapsed() + ASK_MAX);
            self.client.change(Change::ReplicaLost { replica }, deadline).await?;
        }
        Ok(())
    }

    async fn open_replica(&self, machine: Arc<CatalogMachine>, place: Place) -> Result<(), ClusterError> {
        CatalogMachine::remember_place(&*self.rows, place)?;
        let group = self.groups.open(PartitionId::CATALOG, place.replica, machine.clone()).await?;
        *self.client.replica.write() = Some(CatalogReplica { group, machine, since: place.since });
        Ok(())
    }

    /// Runs for as long as the node does.
    pub async fn run(self) {
        let mut changes = self.client.copy.subscribe();
        let mut turn = 0;
        loop {
            match self.follow_catalog().await {
                Ok(()) => {}
                Err(ClusterError::Disk(error) | ClusterError::Consensus(ConsensusError::Disk(error))) => {
                    let reason = format!("the catalog's replica cannot be opened or closed here: {error}");
                    self.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => tracing::error!(%error, "the catalog's replica cannot be opened or closed here"),
            }
            if self.is_behind() {
                if !self.ask(&mut turn).await {
                    self.client.environment.sleep(RETRY_AFTER).await;
                }
                continue;
            }
            let heard = self.client.copy.heard();
            match self.client.environment.timeout(FED_WITHIN, changes.changed()).await {
                Some(Ok(())) => {}
                Some(Err(_)) => return,
                // A replica that was removed from the group does not get the entry that removed it.
                None if self.client.copy.revision() < heard => _ = self.ask(&mut turn).await,
                // An old copy may know none of the nodes that have a newer one, so no heartbeat tells of that. Each is asked in turn.
                None if self.has_no_leader() => {
                    self.ask(&mut turn).await;
                    turn += 1;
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

    /// Opens or closes this node's replica, as the catalog says.
    async fn follow_catalog(&self) -> Result<(), ClusterError> {
        let catalog = self.client.copy.catalog();
        let wanted = own_place(&catalog, self.client.node);
        match (self.client.replica(), wanted) {
            (None, Some(place)) if !self.last_removal.is_after(&catalog) => {
                let own = CatalogMachine::place(&*self.rows)?;
                if let Some(given_up) = own.filter(|own| own.replica != place.replica) {
                    self.leave(given_up.replica, &catalog).await?;
                }
                let machine = CatalogMachine::open(self.rows.clone(), self.client.copy.clone())?;
                match self.has_lost_log(&machine, place.replica) {
                    true => self.give_up(place.replica).await,
                    false => self.open_replica(machine, place).await,
                }
            }
            (Some(replica), wanted)
                if catalog.revision() >= replica.since
                    && wanted.map(|place| place.replica) != Some(replica.group.replica()) =>
            {
                *self.client.replica.write() = None;
                replica.group.close().await;
                self.leave(replica.group.replica(), &catalog).await
            }
            _ => Ok(()),
        }
    }

    /// Removes the state and the log of a replica of the catalog that does not run.
    async fn leave(&self, replica: ReplicaId, catalog: &Catalog) -> Result<(), ClusterError> {
        self.last_removal.note(catalog)?;
        CatalogMachine::forget(&*self.rows)?;
        self.groups.remove(replica).await?;
        Ok(())
    }

    /// Whether this node has to ask others for the catalog: it has no replica, or one that is older than the copy. A replica that is only
    /// planned gets no entries yet.
    fn is_behind(&self) -> bool {
        let known = self.client.copy.revision();
        self.client.replica().is_none_or(|replica| replica.machine.revision() < known.max(replica.since))
    }

    /// Asks the node whose turn it is. The turn passes on from one that does not answer, or lacks what others have.
    async fn ask(&self, turn: &mut usize) -> bool {
        let client = &self.client;
        let message = encode(&Message::Watch { newer_than: client.copy.revision() });
        let catalog = client.copy.catalog();
        let members = catalog.partition(PartitionId::CATALOG).map(|group| group.members.clone()).unwrap_or_default();
        let mut nodes: Vec<NodeId> =
            members.iter().map(|member| member.node).chain(client.contacts.iter().copied()).collect();
        nodes.retain(|node| *node != client.node);
        for _ in 0..nodes.len() {
            let node = nodes[*turn % nodes.len()];
            let reply = client.network.call(node, Service::Catalog, message.clone(), ASK_MAX).await;
            match reply.ok().and_then(|bytes| decode::<Answer>(&bytes)) {
                Some(Answer::Catalog(Some(bytes))) => match Catalog::decode(&bytes) {
                    Ok(catalog) => {
                        client.copy.publish(&catalog);
                        return true;
                    }
                    Err(error) => tracing::error!(%error, %node, "a catalog cannot be read"),
                },
                Some(Answer::Catalog(None)) => {
                    *turn += usize::from(client.copy.revision() < client.copy.heard());
                    return true;
                }
                _ => {}
            }
            *turn += 1;
        }
        false
    }
}

fn has_other_voter(catalog: &Catalog, node: NodeId) -> bool {
    let members = catalog.partition(PartitionId::CATALOG).map(|group| group.members.as_slice()).unwrap_or_default();
    members.iter().any(|member| member.role == Role::Voter && member.node != node)
}

/// The replica that the catalog names for this node.
fn own_place(catalog: &Catalog, node: NodeId) -> Option<Place> {
    let own = catalog.member_on(PartitionId::CATALOG, node)?;
    Some(Place { replica: own.replica, since: catalog.revision() })
}

#[cfg(test)]
mod tests;
