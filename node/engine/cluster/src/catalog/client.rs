//! Changes the catalog from any node. A change is proposed locally if this node leads the catalog, and is otherwise
//! sent to the leader.

use super::{
    copy::CatalogCopy,
    messages::{Answer, Message, decode, encode},
    state_machine::CatalogStateMachine,
};
use crate::{
    distance::Distance,
    error::ChangeError,
    leader_probes::{LeaderProbes, probe_timeout},
    partition_client::Deadline,
};
use parking_lot::RwLock;
use stator_catalog::{Change, ChangeId, Outcome, Stamp, encode_change};
use stator_consensus::{ConsensusError, Group, ProposeError};
use stator_environment::{Environment, Network, Service};
use stator_item::{NodeId, PartitionId};
use std::{sync::Arc, time::Duration};

/// Timeout of one request to one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// This node's replica of the catalog.
#[derive(Clone)]
pub(crate) struct CatalogReplica {
    pub group: Group,
    pub state_machine: Arc<CatalogStateMachine>,
    /// The first catalog revision that is known to list this replica.
    pub since: u64,
}

pub(crate) struct CatalogClient {
    pub node: NodeId,
    pub environment: Environment,
    pub network: Arc<dyn Network>,
    pub copy: Arc<CatalogCopy>,
    pub replica: RwLock<Option<CatalogReplica>>,
    /// Nodes to contact while this node has no copy of the catalog.
    pub contacts: Vec<NodeId>,
    pub distance: Distance,
    probes: LeaderProbes,
}

impl CatalogClient {
    pub fn new(node: NodeId, environment: Environment, network: Arc<dyn Network>, contacts: Vec<NodeId>) -> Self {
        let (copy, replica, probes) = (CatalogCopy::new(), RwLock::new(None), LeaderProbes::default());
        CatalogClient { node, environment, network, copy, replica, contacts, distance: Distance::default(), probes }
    }

    pub fn replica(&self) -> Option<CatalogReplica> {
        self.replica.read().clone()
    }

    /// Returns whether this node believes that it leads the catalog.
    pub fn leads(&self) -> bool {
        self.replica().is_some_and(|replica| replica.group.leadership().borrow().leads)
    }

    /// Applies a change to the catalog and waits until this node's copy includes it. Retries until the deadline. All
    /// attempts have the same id, so the change is applied at most once.
    pub async fn change(&self, change: Change, deadline: Deadline) -> Result<Outcome, ChangeError> {
        let change = change.once(ChangeId(self.environment.random.next_u128()));
        let message = Message::Change(Box::new(change));
        loop {
            if let Some(Answer::Changed { outcome, revision }) = self.ask_leader(&message, deadline).await? {
                self.wait_for_revision(revision, deadline).await?;
                return Ok(outcome?);
            }
            self.environment.sleep(RETRY_DELAY).await;
        }
    }

    /// Brings this node's copy of the catalog up to the leader's current revision.
    pub async fn refresh(&self, deadline: Deadline) -> Result<(), ChangeError> {
        loop {
            if let Some(Answer::Revision(revision)) = self.ask_leader(&Message::Revision, deadline).await? {
                return self.wait_for_revision(revision, deadline).await;
            }
            self.environment.sleep(RETRY_DELAY).await;
        }
    }

    async fn wait_for_revision(&self, revision: u64, deadline: Deadline) -> Result<(), ChangeError> {
        self.copy.record_reported(revision);
        let reached = self.environment.timeout(self.left(deadline)?, self.copy.wait_for_revision(revision)).await;
        reached.ok_or(ChangeError::DeadlinePassed)
    }

    fn left(&self, deadline: Deadline) -> Result<Duration, ChangeError> {
        let left = deadline.0.saturating_sub(self.environment.clock.elapsed());
        if left.is_zero() { Err(ChangeError::DeadlinePassed) } else { Ok(left) }
    }

    /// Sends the message to each possible catalog leader in turn. Returns `None` if no node handles it as the leader.
    async fn ask_leader(&self, message: &Message, deadline: Deadline) -> Result<Option<Answer>, ChangeError> {
        let mut tried = Vec::new();
        let mut next = self.likely_leader();
        loop {
            let candidates = self.candidates();
            let Some(node) = next.take().or_else(|| candidates.into_iter().find(|node| !tried.contains(node))) else {
                return Ok(None);
            };
            tried.push(node);
            let within = self.left(deadline)?.min(ATTEMPT_TIMEOUT + 2 * self.distance.get());
            let answer = tokio::select! {
                biased;
                answer = self.ask(node, message, within) => answer,
                leader = self.find_other_leader(node) => Some(Answer::NotLeader { leader: Some(leader) }),
            };
            match answer {
                Some(Answer::NotLeader { leader }) => next = leader.filter(|leader| !tried.contains(leader)),
                Some(Answer::Failed(_)) | None => {}
                Some(answer) => return Ok(Some(answer)),
            }
        }
    }

    async fn ask(&self, node: NodeId, message: &Message, within: Duration) -> Option<Answer> {
        if node == self.node {
            // Boxed, because otherwise the future type of every caller would contain Raft's deeply nested futures.
            return Some(Box::pin(self.answer_as_leader(message, within)).await);
        }
        decode(&self.network.call(node, Service::Catalog, encode(message), within).await.ok()?)
    }

    async fn find_other_leader(&self, silent: NodeId) -> NodeId {
        let probe = |node| async move {
            match self.ask(node, &Message::Revision, probe_timeout(self.distance.get())).await {
                Some(Answer::Revision(_)) => Ok(()),
                Some(Answer::NotLeader { leader }) => Err(leader),
                _ => Err(None),
            }
        };
        let members = || self.candidates();
        self.probes
            .find_other_leader(&self.environment, self.distance.get(), (PartitionId::CATALOG, silent), members, probe)
            .await
    }

    fn likely_leader(&self) -> Option<NodeId> {
        let leadership = *self.replica()?.group.leadership().borrow();
        leadership.leader.map(|(_, node)| node)
    }

    /// Returns the nodes that have a replica of the catalog. If the catalog is not known yet, returns this node and its
    /// initial contact nodes.
    fn candidates(&self) -> Vec<NodeId> {
        let catalog = self.copy.catalog();
        match catalog.partition(PartitionId::CATALOG) {
            Some(group) => group.members.iter().map(|member| member.node).collect(),
            None => [self.node].into_iter().chain(self.contacts.iter().copied()).collect(),
        }
    }

    /// Handles a request that only the catalog leader can serve: a change, or a read of the current revision.
    pub async fn answer_as_leader(&self, message: &Message, within: Duration) -> Answer {
        let Some(replica) = self.replica() else { return Answer::NotLeader { leader: None } };
        let leadership = *replica.group.leadership().borrow();
        if !leadership.leads {
            replica.group.search_for_leader();
            return Answer::NotLeader { leader: leadership.leader.map(|(_, node)| node) };
        }
        match message {
            Message::Change(change) => self.propose(&replica, change, within).await,
            Message::Revision => match replica.group.read_index(within).await {
                Ok(_) => Answer::Revision(self.copy.revision()),
                Err(error) => Answer::Failed(error.to_string()),
            },
            _ => Answer::Failed("this request type is not handled by the catalog leader".to_owned()),
        }
    }

    async fn propose(&self, replica: &CatalogReplica, change: &Change, within: Duration) -> Answer {
        let at = Stamp { now_ms: self.environment.clock.wall_ms() };
        let payload = encode_change(change, &at);
        if let Err(answer) = wake(&replica.group, within).await {
            return answer;
        }
        let proposal = self.environment.timeout(within, replica.group.propose(payload.into())).await;
        match proposal {
            Some(Ok(position)) => match replica.state_machine.outcome(position.index) {
                Some(outcome) => Answer::Changed { outcome, revision: self.copy.revision() },
                None => Answer::Failed("the outcome of the catalog change is no longer available".to_owned()),
            },
            Some(Err(ProposeError::NotLeader { leader })) => Answer::NotLeader { leader: leader.map(|(_, node)| node) },
            Some(Err(error)) => Answer::Failed(error.to_string()),
            None => Answer::Failed("the Raft proposal timed out".to_owned()),
        }
    }
}

/// Makes a Raft group accept proposals again, for example after quiescence, with one round of messages.
pub(crate) async fn wake(group: &Group, within: Duration) -> Result<(), Answer> {
    if !group.needs_read_index() {
        return Ok(());
    }
    match group.read_index(within).await {
        Ok(_) => Ok(()),
        Err(ConsensusError::NotLeader { leader }) => Err(Answer::NotLeader { leader: leader.map(|(_, node)| node) }),
        Err(error) => Err(Answer::Failed(error.to_string())),
    }
}

#[cfg(test)]
mod tests;
