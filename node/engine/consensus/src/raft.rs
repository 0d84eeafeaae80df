//! The Raft algorithm for one replica, after Ongaro's thesis "Consensus: Bridging Theory and Practice" (2014), with
//! joint consensus (§4.3), leadership transfer (§3.10), ReadIndex (§6.4), leases (§6.4.1) and pre-vote (§9.6).
//!
//! [`Raft`] is a synchronous state machine without a task or a timer of its own. Its methods never wait: they queue log
//! writes, and leave the rest to the caller as [`Effects`]. The node's [driver](crate::driver) ticks all replicas and
//! sends their messages together. See `docs/design/raft.md`.
//!
//! Log indexes start at 0. An *end* is the index after an entry, so the end of an empty log is 0. All times are on the
//! node's monotonic clock.

mod election;
mod follower;
mod leader;
mod log;
mod membership;
mod message;
mod progress;
mod replication;
mod state;

pub(crate) use follower::Reply;
pub(crate) use leader::{Leader, Leading};
pub(crate) use membership::MembershipRecord;
pub(crate) use message::{Append, AppendKind, Message, Snapshot};
pub(crate) use progress::Progress;

use crate::{
    Applied, Leadership, LogPosition, Member, ProposeError,
    encoding::{Entry, Payload, VoteRecord},
    node::Node,
};
use state::State;
use stator_environment::DiskError;
use stator_item::ReplicaId;
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

pub(crate) type ProposalResult = Result<LogPosition, ProposeError>;

/// Returns the index after `position`.
fn end_of(position: Option<LogPosition>) -> u64 {
    position.map_or(0, |position| position.index.saturating_add(1))
}

/// The Raft instance of one replica.
pub(crate) struct Raft {
    state: State,
    role: Role,
    /// Whether the driver has been asked for a round that has not started yet.
    awaits_round: bool,
    is_applying: bool,
    /// The leadership as of the last [`Effects`].
    reported: Leadership,
}

enum Role {
    /// A follower or a learner.
    Follower,
    /// Asks whether it could win an election, without changing any term. Holds the voters that have agreed.
    PreCandidate(BTreeSet<u64>),
    /// Waits for its own vote to be durable before it requests the others.
    SavingVote {
        for_transfer: bool,
    },
    /// Holds the voters that have granted their vote.
    Candidate(BTreeSet<u64>),
    Leader(Box<Leader>),
}

/// The work that the caller must start after it has changed a [`Raft`].
pub(crate) struct Effects {
    /// Whether to include the replica in the driver's next round.
    pub needs_round: bool,
    /// Apply the first of these entries, and then call [`Raft::on_applied`].
    pub apply: Option<CommittedEntries>,
    /// The new leadership, if it has changed.
    pub leadership: Option<Leadership>,
}

/// Consecutive committed entries of one term.
pub(crate) struct CommittedEntries {
    pub term: u64,
    pub indexes: Range<u64>,
}

impl Raft {
    /// Restores a replica as a follower from its log and from the position of its state machine. The log must contain
    /// that position, or start directly after it.
    pub(crate) fn open(node: Arc<Node>, id: ReplicaId, applied: &Applied) -> Result<Raft, DiskError> {
        let state = State::open(node, id, applied)?;
        Ok(Raft {
            state,
            role: Role::Follower,
            awaits_round: false,
            is_applying: false,
            reported: Leadership::default(),
        })
    }

    /// Returns a number that distinguishes this instance from earlier ones of the same replica.
    pub(crate) fn instance(&self) -> u64 {
        self.state.log.instance()
    }

    pub(crate) fn vote(&self) -> VoteRecord {
        self.state.vote
    }

    pub(crate) fn leads(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Returns whether this replica is the leader and the only voter.
    pub(crate) fn leads_alone(&self) -> bool {
        let State { id, .. } = self.state;
        self.leads() && self.membership().is_sole_voter(id) && self.state.committed_membership().is_sole_voter(id)
    }

    /// Returns the leader of the current term, if this replica knows both it and its node.
    pub(crate) fn leader(&self) -> Option<Member> {
        self.membership().member(self.state.vote.candidate).filter(|_| self.state.vote.elected)
    }

    pub(crate) fn leadership(&self) -> Leadership {
        Leadership { term: self.state.vote.term, leader: self.leader(), leads: self.leads() }
    }

    /// Returns the membership as of the last log entry, committed or not. This one decides all quorums.
    pub(crate) fn membership(&self) -> &MembershipRecord {
        self.state.membership()
    }

    /// Returns the position of the last log entry, whether or not it is durable.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.state.log.last()
    }

    pub(crate) fn committed(&self) -> Option<LogPosition> {
        self.state.committed
    }

    pub(crate) fn applied(&self) -> Option<LogPosition> {
        self.state.applied
    }

    pub(crate) fn purged(&self) -> Option<LogPosition> {
        self.state.log.purged()
    }

    /// Returns whether the log ends at `last` and all its entries are applied.
    pub(crate) fn is_applied_up_to(&self, last: LogPosition) -> bool {
        self.last() == Some(last) && self.applied() == Some(last)
    }

    pub(crate) fn as_leader(&self) -> Option<&Leader> {
        if let Role::Leader(leader) = &self.role { Some(leader) } else { None }
    }

    /// Returns the other members with their progress, or nothing if this replica is not the leader.
    pub(crate) fn followers(&self) -> impl Iterator<Item = (&u64, &Progress)> {
        self.as_leader().into_iter().flat_map(|leader| &leader.followers)
    }

    /// Gives access to the leader's operations. Fails with the known leader if this replica is not the leader.
    pub(crate) fn leading(&mut self) -> Result<Leading<'_>, Option<Member>> {
        let known = self.leader();
        let Role::Leader(leader) = &mut self.role else { return Err(known) };
        Ok(Leading { state: &mut self.state, leader })
    }

    /// Advances the timers. A follower that has not heard from a leader starts an election if `may_campaign`.
    pub(crate) fn tick(&mut self, may_campaign: bool, now: Duration) {
        let is_election_due = may_campaign && now >= self.state.election_at;
        match self.leading() {
            Ok(leading) if leading.leader.has_transfer_failed(now) => {
                // The lease cannot be regained in this term, so make way for an election.
                self.state.vote.elected = false;
                self.follow(self.state.vote, now);
            }
            Ok(mut leading) => leading.tick(now),
            Err(_) if is_election_due => self.campaign(now),
            Err(_) => {}
        }
    }

    /// Restarts the timers after quiescence, during which no messages were expected.
    pub(crate) fn wake(&mut self, now: Duration) {
        match &mut self.role {
            Role::Leader(leader) => leader.wake(now),
            _ => self.state.restart_election_timer(now),
        }
    }

    /// Treats the stored vote and entries as not durable until one more write has completed. Call this before any other
    /// change if an earlier instance in this process may have left writes pending.
    pub(crate) fn await_earlier_writes(&mut self) {
        self.state.log.await_earlier_writes(self.state.vote);
    }

    /// Records that the log writes up to the number `write` are durable.
    pub(crate) fn on_synced(&mut self, write: u64, now: Duration) {
        self.state.log.on_synced(write);
        match &mut self.role {
            &mut Role::SavingVote { for_transfer } if self.state.log.is_vote_durable() => {
                self.request_votes(for_transfer, now);
            }
            Role::Leader(leader) => Leading { state: &mut self.state, leader }.advance_commit(),
            _ => {}
        }
    }

    /// Records that the state machine has applied the entries up to `last`, and completes their proposals.
    pub(crate) fn on_applied(&mut self, last: LogPosition) {
        self.is_applying = false;
        self.state.on_applied(last);
        if let Ok(mut leading) = self.leading() {
            leading.complete_reads();
        }
    }

    /// Discards the entries up to `position`, which must be durable in the state machine.
    pub(crate) fn purge(&mut self, position: LogPosition) {
        if self.purged() < Some(position) && Some(position) <= self.applied() {
            self.state.log.purge(position);
        }
    }

    /// Writes the first entry of a new group, which is identical on all its members. Returns `false` and does
    /// nothing if the log has entries.
    pub(crate) fn initialize(&mut self, membership: MembershipRecord) -> bool {
        if self.last().is_some() {
            return false;
        }
        self.state.write(&[Entry { position: LogPosition::default(), payload: Payload::Membership(membership) }]);
        true
    }

    /// Starts the replica's part of a round: moves the messages that are due to `messages`. Returns whether there are
    /// commit notices too, which the caller may delay: see [`Leading::take_commit_notices`].
    pub(crate) fn take_messages(&mut self, messages: &mut Vec<Message>, now: Duration) -> bool {
        (self.awaits_round, self.state.needs_round) = (false, false);
        messages.extend(std::mem::take(&mut self.state.outbox));
        self.leading().is_ok_and(|mut leading| leading.take_appends(messages, now))
    }

    /// Returns the work that has become necessary since the last call.
    pub(crate) fn take_effects(&mut self) -> Effects {
        let needs_round = self.state.needs_round && !self.awaits_round;
        self.awaits_round |= needs_round;
        let apply = if self.is_applying { None } else { self.state.next_to_apply() };
        self.is_applying |= apply.is_some();
        let leadership = self.leadership();
        let has_changed = std::mem::replace(&mut self.reported, leadership) != leadership;
        Effects { needs_round, apply, leadership: has_changed.then_some(leadership) }
    }
}
