//! The state that a replica has in every role.

use super::{CommittedEntries, MembershipRecord, Message, ProposalResult, end_of, log::Log, membership::Memberships};
use crate::{
    Applied, LogPosition, ProposeError,
    encoding::{Entry, VoteRecord, decode_stored_membership},
    node::Node,
    wire::RequestBody,
};
use stator_environment::DiskError;
use stator_item::ReplicaId;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::sync::oneshot;

pub(super) struct State {
    /// Gives the settings and the random source.
    pub node: Arc<Node>,
    pub id: u64,
    /// The current term and vote. It may not be durable yet, but no vote or acknowledgement is sent before it is.
    pub vote: VoteRecord,
    pub log: Log,
    memberships: Memberships,
    pub committed: Option<LogPosition>,
    pub applied: Option<LogPosition>,
    /// Before this time the replica neither votes nor campaigns, because a leader's lease may rely on that.
    pub no_vote_until: Duration,
    /// When to campaign, unless a leader makes contact first.
    pub election_at: Duration,
    election_timeout: Duration,
    /// The proposals that are not applied yet, by ascending index. They outlast this replica's leadership, because the
    /// next leader may commit them.
    pub proposals: VecDeque<(u64, oneshot::Sender<ProposalResult>)>,
    /// Requests other than appends, which wait for the driver.
    pub outbox: Vec<Message>,
    /// Whether there are log writes or messages for the driver's next round.
    pub needs_round: bool,
}

impl State {
    pub(super) fn open(node: Arc<Node>, id: ReplicaId, applied: &Applied) -> Result<State, DiskError> {
        let membership = decode_stored_membership(&applied.membership)
            .map_err(|error| DiskError::Damaged(format!("applied state: {error}")))?;
        let mut memberships = Memberships::new(membership);
        let (log, mut vote) = Log::open(&node, id, applied.position, |entry| memberships.append(entry))?;
        // Do not resume leadership: a leader that crashed before its fsync could write two different entries with the
        // same term and index.
        vote.elected &= vote.candidate != id.0;
        let now = node.now();
        let mut state = State {
            node,
            id: id.0,
            vote,
            log,
            memberships,
            committed: applied.position,
            applied: applied.position,
            no_vote_until: Duration::ZERO,
            election_at: now,
            election_timeout: Duration::ZERO,
            proposals: VecDeque::new(),
            outbox: Vec::new(),
            needs_round: false,
        };
        state.randomize_election_timer(now);
        Ok(state)
    }

    pub(super) fn membership(&self) -> &MembershipRecord {
        self.memberships.before(u64::MAX)
    }

    pub(super) fn committed_membership(&self) -> &MembershipRecord {
        self.memberships.before(end_of(self.committed))
    }

    /// Refuses votes for the no-vote period from `contact_at` on, or for longer if an earlier call requires that.
    pub(super) fn refuse_votes_after(&mut self, contact_at: Duration) {
        self.no_vote_until = self.no_vote_until.max(contact_at + self.node.settings.no_vote());
    }

    /// Starts the election timeout, which runs only after the no-vote period.
    pub(super) fn restart_election_timer(&mut self, now: Duration) {
        self.election_at = self.no_vote_until.max(now) + self.election_timeout;
    }

    /// Restarts the election timer with a new random timeout, so that a split vote does not repeat.
    pub(super) fn randomize_election_timer(&mut self, now: Duration) {
        let settings = &self.node.settings;
        let spread_ms = settings.election_ms_max.saturating_sub(settings.election_ms_min).max(1);
        let timeout_ms = settings.election_ms_min + self.node.environment.random.next_u64() % spread_ms;
        self.election_timeout = Duration::from_millis(timeout_ms);
        self.restart_election_timer(now);
    }

    /// Returns the vote with which this replica would campaign.
    pub(super) fn next_vote(&self) -> VoteRecord {
        VoteRecord { term: self.vote.term.saturating_add(1), candidate: self.id, elected: false }
    }

    pub(super) fn send_to_voters(&mut self, vote: VoteRecord, body: &RequestBody) {
        let others = self.membership().members().voters.into_iter().filter(|(voter, _)| voter.0 != self.id);
        self.outbox.extend(others.map(|to| Message::Request { to, vote, body: body.clone() }));
        self.needs_round |= !self.outbox.is_empty();
    }

    /// Appends entries to the end of the log. The driver's next round starts their sync.
    pub(super) fn write(&mut self, entries: &[Entry]) {
        entries.iter().for_each(|entry| self.memberships.append(entry));
        self.log.append(entries);
        self.needs_round = true;
    }

    /// Removes the entries from `index` on, if there are any, and fails their proposals.
    pub(super) fn truncate_from(&mut self, index: u64) -> Result<(), DiskError> {
        if index >= self.log.end() {
            return Ok(());
        }
        let Some(last) = index.checked_sub(1).and_then(|kept| self.log.position_at(kept)) else {
            let reason = "raft log: the first entry conflicts with the leader's, so it belongs to another group";
            return Err(DiskError::Damaged(reason.to_owned()));
        };
        self.log.truncate_after(last);
        self.memberships.truncate(index);
        while let Some((_, proposer)) = self.proposals.pop_back_if(|(proposed, _)| *proposed >= index) {
            // The outcome is unknown, because a later leader may still have the entry and commit it.
            _ = proposer.send(Err(ProposeError::Lost));
        }
        Ok(())
    }

    pub(super) fn next_to_apply(&self) -> Option<CommittedEntries> {
        // Wait for the vote, so that a crash never leaves the state in a later term than the stored vote.
        if self.applied >= self.committed || !self.log.is_vote_durable() {
            return None;
        }
        let LogPosition { term, index } = self.log.position_at(end_of(self.applied))?;
        Some(CommittedEntries { term, indexes: index..self.log.end_of_term(term).min(end_of(self.committed)) })
    }

    pub(super) fn on_applied(&mut self, last: LogPosition) {
        self.applied = Some(last);
        self.memberships.on_applied(last.index);
        while let Some((index, proposer)) = self.proposals.pop_front_if(|(index, _)| *index <= last.index) {
            // A send fails only if the proposer has stopped waiting.
            _ = proposer.send(Ok(LogPosition { term: last.term, index }));
        }
    }
}
