//! The openraft type configuration, and conversions between openraft's types and this crate's types.

use crate::{LogPosition, Member, Members, runtime::StatorRuntime};
use bytes::Bytes;
use openraft::{
    EntryPayload, LogId, OptionalSend, RaftTypeConfig,
    impls::{BoxedErrorSource, InlineBatch},
    raft::{ClientWriteResult, responder::Responder},
    type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf},
    vote::leader_id_std,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

#[derive(Debug, Clone, Copy, Default, Eq, PartialEq, Ord, PartialOrd)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = Payload;
    type R = ();
    type NodeId = u64;
    type Node = u64;
    type Term = u64;
    // This leader ID type allows only one leader per term, so term and index uniquely identify an entry.
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Payload = EntryPayload<Payload, u64, u64>;
    type Entry = openraft::Entry<leader_id_std::CommittedLeaderId<u64>, Self::Payload>;
    type AsyncRuntime = StatorRuntime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Raft = openraft::Raft<Types, crate::state::State>;
pub(crate) type Entry = EntryOf<Types>;
pub(crate) type RaftVote = VoteOf<Types>;
pub(crate) type RaftLogId = LogIdOf<Types>;
pub(crate) type RaftMembership = openraft::Membership<u64, u64>;
pub(crate) type StoredRaftMembership = StoredMembershipOf<Types>;

/// The bytes of a proposal. This is a newtype because openraft requires `Display`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload(pub(crate) Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// Sends a proposal's result to the proposer, and releases the proposal's in-flight permit.
pub(crate) struct ProposalResponder<T> {
    sender: oneshot::Sender<T>,
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl<T> ProposalResponder<T> {
    pub(crate) fn new(permit: OwnedSemaphorePermit) -> (ProposalResponder<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (ProposalResponder { sender, _permit: Some(Arc::new(permit)) }, receiver)
    }
}

impl<T: Send + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        let _ = self.sender.send(result);
    }
}

pub(crate) type ProposalResult = ClientWriteResult<Types>;

pub(crate) fn position(id: &RaftLogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id(position: LogPosition) -> RaftLogId {
    LogId { leader_id: position.term.into(), index: position.index }
}

/// A group's membership as stored in the state machine, the log and snapshots.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    pub(crate) position: Option<LogPosition>,
    /// One set of voters, or two during a membership change (joint consensus).
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Maps the replica ID of each voter and learner to its node ID.
    pub(crate) nodes: BTreeMap<u64, u64>,
}

impl MembershipRecord {
    pub(crate) fn new(position: Option<LogPosition>, membership: &RaftMembership) -> MembershipRecord {
        MembershipRecord {
            position,
            voters: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(replica, node)| (*replica, *node)).collect(),
        }
    }

    pub(crate) fn of(stored: &StoredRaftMembership) -> MembershipRecord {
        MembershipRecord::new(stored.log_id().as_ref().map(position), stored.membership())
    }

    /// Converts the record to openraft's membership type. Returns `None` if a voter has no node or a voter set is
    /// empty.
    pub(crate) fn membership(&self) -> Option<RaftMembership> {
        if self.voters.is_empty() && self.nodes.is_empty() {
            return Some(RaftMembership::default());
        }
        RaftMembership::new(self.voters.clone(), self.nodes.clone()).ok()
    }

    pub(crate) fn stored(&self) -> Option<StoredRaftMembership> {
        Some(StoredRaftMembership::new(self.position.map(log_id), self.membership()?))
    }

    pub(crate) fn members(&self) -> Members {
        let is_voter = |replica: &u64| self.voters.iter().any(|set| set.contains(replica));
        let member = |(replica, node): (&u64, &u64)| (ReplicaId(*replica), NodeId(*node));
        Members {
            voters: self.nodes.iter().filter(|(replica, _)| is_voter(replica)).map(member).collect(),
            learners: self.nodes.iter().filter(|(replica, _)| !is_voter(replica)).map(member).collect(),
            position: self.position,
            changing: self.voters.len() > 1,
        }
    }

    /// Returns whether `replica` is the group's only voter.
    pub(crate) fn is_sole_voter(&self, replica: ReplicaId) -> bool {
        matches!(self.voters.as_slice(), [set] if set.len() == 1 && set.contains(&replica.0))
    }
}

pub(crate) fn member(leader: Option<u64>, node: Option<u64>) -> Option<Member> {
    Some((ReplicaId(leader?), NodeId(node?)))
}

pub(crate) fn entry_payload(entry: &Entry) -> Option<Bytes> {
    match &entry.payload {
        EntryPayload::Normal(Payload(bytes)) => Some(bytes.clone()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
