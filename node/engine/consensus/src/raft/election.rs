//! Elections: pre-votes, votes, and the receiving side of a leadership transfer.

use super::{Leader, Raft, Reply, Role};
use crate::{
    LogPosition,
    encoding::VoteRecord,
    wire::{RequestBody, Response},
};
use std::{collections::BTreeSet, time::Duration};

impl Raft {
    /// Becomes a follower with `vote`, which must [supersede](VoteRecord::supersedes) the current one.
    pub(super) fn follow(&mut self, vote: VoteRecord, now: Duration) {
        if vote != self.state.vote {
            self.state.vote = vote;
            self.state.log.save_vote(vote);
        }
        self.role = Role::Follower;
        self.state.restart_election_timer(now);
    }

    /// Adopts the vote from a response if it has a later term.
    pub(crate) fn observe(&mut self, vote: VoteRecord, now: Duration) {
        if vote.term > self.state.vote.term {
            self.follow(VoteRecord { elected: vote.elected && vote.candidate != self.state.id, ..vote }, now);
        }
    }

    /// Starts a pre-vote, unless this replica is not a voter, has recently heard from a leader, leads or is being
    /// elected.
    pub(crate) fn campaign(&mut self, now: Duration) {
        let state = &mut self.state;
        // A voter whose removal is not committed must campaign, because it may have the only complete log (§4.2.2).
        let is_voter = state.membership().is_voter(state.id) || state.committed_membership().is_voter(state.id);
        let is_busy = match self.role {
            // Votes wait for the voters' disks but pre-votes do not, so an early retry would always start a new term.
            Role::Candidate(_) => now < state.election_at,
            Role::Leader(_) => true,
            _ => !state.log.is_vote_durable(),
        };
        if is_busy || !is_voter || now < state.no_vote_until {
            return;
        }
        self.role = Role::PreCandidate(BTreeSet::new());
        state.randomize_election_timer(now);
        state.send_to_voters(state.next_vote(), &RequestBody::PreVote { last: state.log.last() });
        self.count_vote(self.state.id, now);
    }

    /// Starts a new term and votes for this replica.
    fn start_election(&mut self, for_transfer: bool, now: Duration) {
        self.follow(self.state.next_vote(), now);
        self.role = Role::SavingVote { for_transfer };
    }

    pub(super) fn request_votes(&mut self, for_transfer: bool, now: Duration) {
        self.role = Role::Candidate(BTreeSet::new());
        self.state.restart_election_timer(now);
        self.state.send_to_voters(self.state.vote, &RequestBody::Vote { last: self.last(), for_transfer });
        self.count_vote(self.state.id, now);
    }

    fn count_vote(&mut self, voter: u64, now: Duration) {
        let (Role::PreCandidate(granted) | Role::Candidate(granted)) = &mut self.role else { return };
        granted.insert(voter);
        if !self.state.membership().is_quorum(granted) {
            return;
        }
        match self.role {
            Role::PreCandidate(_) => self.start_election(false, now),
            _ => self.role = Role::Leader(Leader::start(&mut self.state, now)),
        }
    }

    /// Handles the response of `voter` to a request for the vote or pre-vote `requested`.
    pub(crate) fn on_vote_response(
        &mut self,
        voter: u64,
        (requested, is_pre_vote): (VoteRecord, bool),
        (vote, granted): (VoteRecord, bool),
        now: Duration,
    ) {
        let is_current = match self.role {
            Role::PreCandidate(_) => is_pre_vote && requested == self.state.next_vote(),
            Role::Candidate(_) => !is_pre_vote && requested == self.state.vote,
            _ => false,
        };
        match (is_current, granted) {
            (true, true) => self.count_vote(voter, now),
            // The voter's leader may be long gone, so do not report it as the leader.
            (true, false) => self.observe(VoteRecord { elected: false, ..vote }, now),
            (false, _) => {}
        }
    }

    /// Returns whether to grant a vote or a pre-vote to a candidate whose log ends at `last`. The candidate of a
    /// leadership transfer ignores the no-vote period, because its leader has given up the lease.
    fn grants(&self, requested: VoteRecord, last: Option<LogPosition>, for_transfer: bool, now: Duration) -> bool {
        let is_free = for_transfer || now >= self.state.no_vote_until && !self.leads_alone();
        is_free && !requested.elected && requested.supersedes(self.state.vote) && last >= self.last()
    }

    pub(crate) fn on_pre_vote(&self, requested: VoteRecord, last: Option<LogPosition>, now: Duration) -> Response {
        Response::Voted { vote: self.state.vote, granted: self.grants(requested, last, false, now), last: self.last() }
    }

    pub(crate) fn on_vote(
        &mut self,
        requested: VoteRecord,
        last: Option<LogPosition>,
        for_transfer: bool,
        now: Duration,
    ) -> Reply {
        let granted = self.grants(requested, last, for_transfer, now);
        if granted {
            self.state.no_vote_until = Duration::ZERO;
            self.follow(requested, now);
        }
        let response = Response::Voted { vote: self.state.vote, granted, last: self.last() };
        Reply { response, durable: if granted { self.state.log.when_durable(0) } else { None } }
    }

    /// Handles the announcement of `leader` that it is transferring its leadership to `target`. Returns `None` if this
    /// replica is the target and has yet to receive the entries up to `last`.
    pub(crate) fn on_transfer(
        &mut self,
        leader: VoteRecord,
        target: u64,
        last: Option<LogPosition>,
        now: Duration,
    ) -> Option<Response> {
        let (is_target, own) = (target == self.state.id, self.state.vote);
        if !leader.supersedes(own) || self.leads() {
            return Some(if is_target { Response::TransferRefused } else { Response::Transferring });
        }
        if is_target && (leader != own || self.last() < last) {
            return None;
        }
        if leader == own {
            self.state.no_vote_until = Duration::ZERO;
            self.state.restart_election_timer(now);
        }
        if is_target {
            self.start_election(true, now);
        }
        Some(Response::Transferring)
    }
}
