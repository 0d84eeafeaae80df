//! openraft's types, and their conversions to the records that are stored and sent. The records are our own, so that a
//! new version of openraft cannot change a format.

use super::runtime::Runtime;
use crate::{LogPosition, Member, encoding::VoteRecord};
use bytes::Bytes;
use openraft::{
    alias::{EntryOf, PayloadOf, StoredMembershipOf},
    errors::ForwardToLeader,
    raft::responder::Responder,
    vote::leader_id_std::{CommittedLeaderId, LeaderId},
};
use stator_item::{NodeId, ReplicaId};
use std::fmt;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

openraft::declare_raft_types!(
    /// openraft's node ID is a replica ID, and its node is a node ID. With this leader ID a term has one leader, as in
    /// the Raft paper.
    pub(crate) Types:
        D = Proposal,
        R = (),
        Node = u64,
        LeaderId = LeaderId<u64, u64>,
        Responder<T> = Proposer<T>,
        AsyncRuntime = Runtime,
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type Payload = PayloadOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, u64>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;
pub(super) type LogId = openraft::LogId<CommittedLeaderId<u64>>;
pub(super) type Vote = openraft::Vote<LeaderId<u64, u64>>;

/// The bytes of a proposal, or `None` if they were left in the log to save memory.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal(pub(crate) Option<Bytes>);

/// Shows only the size, to keep items out of the node's log output.
impl fmt::Debug for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.as_ref().map_or(0, Bytes::len))
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// Receives the result of a proposal, and counts it towards `proposals_max` until then.
pub(crate) struct Proposer<T>(pub(crate) oneshot::Sender<T>, pub(crate) OwnedSemaphorePermit);

impl<T: Send + 'static> Responder<Types, T> for Proposer<T> {
    fn on_complete(self, result: T) {
        drop(self.1);
        // A send fails only if the proposer has stopped waiting.
        _ = self.0.send(result);
    }
}

pub(crate) fn named_leader(error: &ForwardToLeader<Types>) -> Option<Member> {
    Some((ReplicaId(error.leader_id?), NodeId(error.leader_node?)))
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> LogPosition {
        LogPosition { term: id.leader_id.term, index: id.index }
    }
}

impl From<LogPosition> for LogId {
    fn from(position: LogPosition) -> LogId {
        LogId::new_term_index(position.term, position.index)
    }
}

impl From<Vote> for VoteRecord {
    fn from(vote: Vote) -> VoteRecord {
        VoteRecord { term: vote.leader_id.term, candidate: vote.leader_id.voted_for, elected: vote.committed }
    }
}

impl From<VoteRecord> for Vote {
    fn from(vote: VoteRecord) -> Vote {
        Vote { leader_id: LeaderId { term: vote.term, voted_for: vote.candidate }, committed: vote.elected }
    }
}
