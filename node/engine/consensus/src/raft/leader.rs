//! The leader's duties other than replication: proposals, reads, the lease, check-quorum and leadership transfers.

use super::{MembershipRecord, Progress, ProposalResult, state::State};
use crate::{
    ConsensusError, LogPosition, Member, ProposeError,
    encoding::{Entry, Payload, VoteRecord},
    wire::RequestBody,
};
use bytes::Bytes;
use stator_item::NodeId;
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::sync::oneshot;

pub(crate) type ReadResult = Result<LogPosition, ConsensusError>;

/// The state that only a leader has.
pub(crate) struct Leader {
    /// All other members, including learners.
    pub(crate) followers: BTreeMap<u64, Progress>,
    /// The creation time of the latest append that a quorum has acknowledged. The lease starts here.
    pub(crate) acknowledged_at: Option<Duration>,
    /// The leader's first entry in its term.
    pub(super) first_entry: LogPosition,
    pub(super) are_heartbeats_due: bool,
    next_heartbeat_at: Duration,
    pub(super) reads_started: u64,
    reads: VecDeque<Read>,
    /// Whether check-quorum has failed: see [`Leading::check_quorum`].
    pub(super) is_isolated: bool,
    /// When the replica was elected or last left quiescence. No responses were expected before.
    active_since: Duration,
    /// The target of a leadership transfer, and when to step down if no election has happened.
    transfer: Option<(Member, Duration)>,
}

/// A ReadIndex request.
struct Read {
    /// The read is confirmed once a quorum has acknowledged a message with this [`Leader::reads_started`].
    number: u64,
    /// The position that must be applied first.
    position: LogPosition,
    reader: oneshot::Sender<ReadResult>,
}

/// A replica that is the leader, borrowed for an operation.
pub(crate) struct Leading<'a> {
    pub(super) state: &'a mut State,
    pub(super) leader: &'a mut Leader,
}

impl Leader {
    /// Takes office after an election.
    pub(super) fn start(state: &mut State, now: Duration) -> Box<Leader> {
        // The stored vote stays as it is, because a restarted replica never resumes its leadership.
        state.vote.elected = true;
        state.refuse_votes_after(now);
        let first_entry = LogPosition { term: state.vote.term, index: state.log.end() };
        // Entries of earlier terms can be committed only together with one of this term (§3.6.2).
        state.write(&[Entry { position: first_entry, payload: Payload::Blank }]);
        let mut leader = Box::new(Leader {
            followers: BTreeMap::new(),
            acknowledged_at: None,
            first_entry,
            are_heartbeats_due: false,
            next_heartbeat_at: now,
            reads_started: 0,
            reads: VecDeque::new(),
            is_isolated: false,
            active_since: now,
            transfer: None,
        });
        Leading { state, leader: &mut leader }.update_followers(first_entry.index, now);
        leader
    }

    pub(super) fn wake(&mut self, now: Duration) {
        (self.active_since, self.is_isolated) = (now, false);
    }

    pub(super) fn has_transfer_failed(&self, now: Duration) -> bool {
        self.transfer.is_some_and(|(_, until)| now >= until)
    }
}

impl Leading<'_> {
    pub(crate) fn term(&self) -> u64 {
        self.state.vote.term
    }

    /// Tracks exactly the current members. New ones are first sent the entry at `next`.
    fn update_followers(&mut self, next: u64, now: Duration) {
        let nodes = &self.state.membership().nodes;
        self.leader.followers.retain(|id, _| nodes.contains_key(id));
        for (id, node) in nodes.iter().filter(|(id, _)| **id != self.state.id) {
            self.leader.followers.entry(*id).or_insert_with(|| Progress::new(NodeId(*node), next));
        }
        self.update_lease(now);
    }

    /// Fails with the successor during a leadership transfer.
    fn check_not_transferring(&self) -> Result<(), Option<Member>> {
        self.leader.transfer.map_or(Ok(()), |(target, _)| Err(Some(target)))
    }

    fn append(&mut self, payload: Payload) -> oneshot::Receiver<ProposalResult> {
        let position = LogPosition { term: self.state.vote.term, index: self.state.log.end() };
        self.state.write(&[Entry { position, payload }]);
        let (proposer, receiver) = oneshot::channel();
        self.state.proposals.push_back((position.index, proposer));
        receiver
    }

    /// Appends an entry. The channel completes once the entry is applied or removed.
    pub(crate) fn propose(&mut self, bytes: Bytes) -> Result<oneshot::Receiver<ProposalResult>, ProposeError> {
        self.check_not_transferring().map_err(|leader| ProposeError::NotLeader { leader })?;
        if self.state.proposals.len() >= self.state.node.settings.proposals_max {
            return Err(ProposeError::Overloaded);
        }
        Ok(self.append(Payload::Normal(bytes)))
    }

    /// Returns the membership if it may change, which needs the last change and an entry of this term to be committed.
    /// Without the second condition, a change could conflict with an uncommitted one of an earlier leader.
    pub(crate) fn settled_membership(&self) -> Option<MembershipRecord> {
        let (membership, committed) = (self.state.membership(), self.state.committed);
        (committed >= Some(self.leader.first_entry) && membership.position <= committed).then(|| membership.clone())
    }

    /// Proposes the current membership as edited by `change`. Any quorums of the two must intersect.
    pub(crate) fn propose_membership(
        &mut self,
        change: impl FnOnce(&mut MembershipRecord),
        now: Duration,
    ) -> Result<oneshot::Receiver<ProposalResult>, ConsensusError> {
        self.check_not_transferring().map_err(|leader| ConsensusError::NotLeader { leader })?;
        let mut membership =
            MembershipRecord { position: None, ..self.settled_membership().ok_or(ConsensusError::Busy)? };
        change(&mut membership);
        if !membership.is_valid() {
            return Err(ConsensusError::Refused("another call has changed the members; retry the change".to_owned()));
        }
        let index = self.state.log.end();
        let proposed = self.append(Payload::Membership(membership));
        self.update_followers(index, now);
        Ok(proposed)
    }

    /// Returns the highest value that a quorum has reached, where this leader has the value `own`.
    pub(super) fn quorum_value<T: Ord + Copy + Default>(&self, own: T, value_of: impl Fn(&Progress) -> T) -> T {
        let of_follower = |id| self.leader.followers.get(&id).map_or(T::default(), &value_of);
        let of_voter = |id| if id == self.state.id { own } else { of_follower(id) };
        self.state.membership().quorum_value(of_voter).unwrap_or_default()
    }

    pub(super) fn update_lease(&mut self, now: Duration) {
        self.leader.acknowledged_at = self.quorum_value(Some(now), |follower| follower.acknowledged_at);
        // The leader is part of that quorum, so it must refuse votes like the followers, even if it steps down.
        if let Some(at) = self.leader.acknowledged_at.filter(|_| self.leader.transfer.is_none()) {
            self.state.refuse_votes_after(at);
        }
    }

    /// Starts a ReadIndex. The channel closes if this replica loses its leadership first.
    pub(crate) fn read_index(&mut self) -> Result<oneshot::Receiver<ReadResult>, Option<Member>> {
        self.check_not_transferring()?;
        let (reader, receiver) = oneshot::channel();
        // A new leader does not know how far the log is committed, but that is at most up to its first entry.
        let position = self.state.committed.unwrap_or_default().max(self.leader.first_entry);
        self.leader.reads_started += 1;
        self.leader.reads.push_back(Read { number: self.leader.reads_started, position, reader });
        (self.leader.are_heartbeats_due, self.state.needs_round) = (true, true);
        self.complete_reads();
        Ok(receiver)
    }

    pub(super) fn complete_reads(&mut self) {
        if self.leader.reads.is_empty() {
            return;
        }
        let confirmed = self.quorum_value(u64::MAX, |follower| follower.reads_confirmed);
        let is_done = |read: &mut Read| read.number <= confirmed && Some(read.position) <= self.state.applied;
        while let Some(read) = self.leader.reads.pop_front_if(is_done) {
            // A send fails only if the read has timed out.
            _ = read.reader.send(Ok(read.position));
        }
    }

    pub(super) fn tick(&mut self, now: Duration) {
        let Leading { state, leader } = self;
        if now < leader.next_heartbeat_at {
            return;
        }
        leader.next_heartbeat_at = now + Duration::from_millis(state.node.settings.heartbeat_ms);
        leader.are_heartbeats_due = leader.transfer.is_none();
        leader.followers.values_mut().for_each(Progress::resume);
        leader.reads.retain(|read| !read.reader.is_closed());
        state.needs_round |= !leader.followers.is_empty();
        if !self.check_quorum(now) {
            self.state.send_to_voters(self.state.vote, &RequestBody::Inquire { last: LogPosition::default() });
        }
    }

    /// Returns whether a quorum has responded within the minimum election timeout. If not, fails the pending reads and
    /// stops all appends until a quorum answers probes.
    ///
    /// A follower that receives heartbeats votes for no one else. So a leader that can send but not receive would
    /// otherwise stay in office forever, without committing anything. Probes do not stop followers from voting.
    fn check_quorum(&mut self, now: Duration) -> bool {
        let responded_at = self.quorum_value(Some(now), |follower| follower.acknowledged_at.max(follower.probed_at));
        let timeout = Duration::from_millis(self.state.node.settings.election_ms_min);
        self.leader.is_isolated = now >= responded_at.unwrap_or_default().max(self.leader.active_since) + timeout
            && !stator_mutants::is(Mutant::SkipCheckQuorum);
        if self.leader.is_isolated {
            for read in self.leader.reads.drain(..) {
                _ = read.reader.send(Err(ConsensusError::TimedOut("confirmation by a quorum")));
            }
        }
        !self.leader.is_isolated
    }

    /// Records that `follower` has answered a check-quorum probe. A refusal counts too.
    pub(crate) fn on_probe_response(&mut self, follower: u64, vote: VoteRecord, sent_at: Duration, now: Duration) {
        let Some(progress) = self.progress_mut(follower, vote) else { return };
        progress.probed_at = progress.probed_at.max(Some(sent_at));
        self.state.needs_round |= self.check_quorum(now);
    }

    /// Returns the progress of `follower`, unless `vote` is from another term.
    pub(super) fn progress_mut(&mut self, follower: u64, vote: VoteRecord) -> Option<&mut Progress> {
        self.leader.followers.get_mut(&follower).filter(|_| vote == self.state.vote)
    }

    /// Asks `target` to campaign, and stops proposals, reads and heartbeats for the rest of the term. The caller must
    /// have given up all leases of `term`. Does nothing in another term.
    pub(crate) fn transfer(&mut self, term: u64, target: Member, now: Duration) {
        let Leading { state, leader } = self;
        if term == state.vote.term {
            leader.transfer = Some((target, now + 2 * state.node.settings.no_vote()));
            state.no_vote_until = Duration::ZERO;
            state.send_to_voters(state.vote, &RequestBody::Transfer { target: target.0.0, last: state.log.last() });
        }
    }
}
