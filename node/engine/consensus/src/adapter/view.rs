//! A replica's Raft state, as read from openraft's metrics.

use super::{StoredMembership, Types};
use crate::{Leadership, LogPosition, Member, Members, encoding::VoteRecord};
use openraft::RaftMetrics;
use stator_item::{NodeId, ReplicaId};
use std::{collections::BTreeSet, time::Duration};

/// Only the vote is current. openraft publishes the rest after it has sent its responses. All times are on the node's
/// monotonic clock.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(super) metrics: &'a RaftMetrics<Types>,
    pub(crate) vote: VoteRecord,
}

/// The leader's knowledge of another member.
#[derive(Clone, Copy)]
pub(crate) struct Follower {
    pub(crate) id: u64,
    /// The last entry that is known to be durable on the follower.
    pub(crate) matched: Option<LogPosition>,
    /// A time before the sending of the latest append that the follower has acknowledged.
    pub(crate) acknowledged_at: Option<Duration>,
}

impl<'a> View<'a> {
    pub(crate) fn leads(self) -> bool {
        let metrics = self.metrics;
        metrics.state.is_leader()
            && self.vote == VoteRecord { term: metrics.current_term, candidate: metrics.id, elected: true }
    }

    pub(crate) fn is_sole_voter(self) -> bool {
        self.is_sole_voter_of(&self.metrics.membership_config)
    }

    /// Returns whether this replica is the leader and the only voter, and the removal of any others is committed.
    pub(crate) fn leads_alone(self) -> bool {
        self.is_sole_voter() && self.is_sole_voter_of(&self.metrics.committed_membership_config) && self.leads()
    }

    fn is_sole_voter_of(self, membership: &StoredMembership) -> bool {
        matches!(&membership.get_joint_config()[..], [set] if set.len() == 1 && set.contains(&self.metrics.id))
    }

    /// Returns the leader of the current term, if this replica knows both it and its node.
    pub(crate) fn leader(self) -> Option<Member> {
        let VoteRecord { candidate, elected, .. } = self.vote;
        self.member(candidate).filter(|_| if candidate == self.metrics.id { self.leads() } else { elected })
    }

    pub(crate) fn leadership(self) -> Leadership {
        Leadership { term: self.vote.term, leader: self.leader(), leads: self.leads() }
    }

    pub(crate) fn member(self, id: u64) -> Option<Member> {
        self.metrics.membership_config.get_node(&id).map(|node| (ReplicaId(id), NodeId(*node)))
    }

    /// Returns one set of voters, or several during a change (joint consensus).
    pub(crate) fn voter_sets(self) -> &'a [BTreeSet<u64>] {
        self.metrics.membership_config.get_joint_config()
    }

    /// Returns whether the replicas that are `included` form a majority of each set of voters.
    pub(crate) fn is_quorum(self, included: impl Fn(u64) -> bool) -> bool {
        self.voter_sets().iter().all(|set| 2 * set.iter().filter(|id| included(**id)).count() > set.len())
    }

    pub(crate) fn is_voter(self, id: u64) -> bool {
        self.voter_sets().iter().any(|set| set.contains(&id))
    }

    /// Returns the membership as of the last log entry, committed or not.
    pub(crate) fn members(self) -> Members {
        let membership = &self.metrics.membership_config;
        let all = membership.nodes().map(|(id, node)| (ReplicaId(*id), NodeId(*node)));
        let (voters, learners) = all.partition(|(id, _)| self.is_voter(id.0));
        let position = membership.log_id().map(Into::into);
        Members { voters, learners, position, changing: self.voter_sets().len() > 1 }
    }

    /// Returns the membership if it may change, which needs the last change and an entry of this term to be committed.
    pub(crate) fn settled_membership(self) -> Option<&'a StoredMembership> {
        let (membership, committed) = (&*self.metrics.membership_config, self.metrics.local_committed?);
        (committed.leader_id.term == self.vote.term && *membership.log_id() <= Some(committed)).then_some(membership)
    }

    pub(crate) fn last_index(self) -> Option<u64> {
        self.metrics.last_log_index
    }

    pub(crate) fn committed(self) -> Option<LogPosition> {
        self.metrics.local_committed.map(Into::into)
    }

    pub(crate) fn applied(self) -> Option<LogPosition> {
        self.metrics.last_applied.map(Into::into)
    }

    /// Returns the last entry that was purged from the disk. The first entry is never purged alone.
    pub(crate) fn purged(self) -> Option<LogPosition> {
        self.metrics.purged.filter(|purged| purged.index > 0).map(Into::into)
    }

    /// Returns whether the log ends at `last` and all its entries are applied.
    pub(crate) fn is_applied_up_to(self, last: LogPosition) -> bool {
        self.last_index() == Some(last.index) && self.applied() == Some(last)
    }

    /// Returns a time before the sending of this leader's latest append that a quorum has acknowledged.
    pub(crate) fn acknowledged_at(self) -> Option<Duration> {
        self.metrics.last_quorum_acked.filter(|_| self.leads()).map(|at| at.into_inner().0)
    }

    /// Returns the other members, or nothing if this replica is not the leader.
    pub(crate) fn followers(self) -> impl Iterator<Item = Follower> + 'a {
        let metrics = self.metrics;
        let others = metrics.replication.iter().flatten().filter(move |(id, _)| **id != metrics.id && self.leads());
        others.map(|(&id, matched)| {
            let at = metrics.heartbeat.as_ref().and_then(|times| *times.get(&id)?);
            Follower { id, matched: matched.map(Into::into), acknowledged_at: at.map(|at| at.into_inner().0) }
        })
    }
}
