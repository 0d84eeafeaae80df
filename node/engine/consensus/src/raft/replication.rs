//! The leader's side of log replication: creates appends, handles their responses and commits entries.

use super::{Append, AppendKind, Leading, Message, Progress, Snapshot, end_of, progress::Next, state::State};
use crate::{LogPosition, encoding::VoteRecord, wire::Response};
use stator_item::ReplicaId;
use std::{ops::Range, time::Duration};

/// Creates the appends of one round.
struct Appends<'a> {
    state: &'a State,
    created_at: Duration,
    reads_started: u64,
}

impl Appends<'_> {
    fn append(&self, to: u64, follower: &mut Progress, kind: AppendKind, indexes: Range<u64>) -> Message {
        let Appends { state: State { vote, committed, log, .. }, created_at, reads_started } = *self;
        follower.notified_end = end_of(*committed).min(indexes.end);
        let previous = match indexes.start == end_of(follower.matched) {
            true => follower.matched,
            false => indexes.start.checked_sub(1).and_then(|index| log.position_at(index)),
        };
        let (to, vote, committed, last) = ((ReplicaId(to), follower.node), *vote, *committed, previous);
        Message::Append(Append { to, vote, kind, previous, indexes, last, committed, created_at, reads_started })
    }

    /// Returns an append without entries. It follows the matched entry, so it conflicts only if that entry was lost.
    fn heartbeat(&self, to: u64, follower: &mut Progress, kind: AppendKind) -> Message {
        let end = end_of(follower.matched);
        self.append(to, follower, kind, end..end)
    }
}

impl Leading<'_> {
    /// Adds the appends and snapshots that are due to `messages`. Returns whether commit notices are due too.
    pub(super) fn take_appends(&mut self, messages: &mut Vec<Message>, now: Duration) -> bool {
        let Leading { state, leader } = self;
        let are_heartbeats_due = std::mem::take(&mut leader.are_heartbeats_due);
        if leader.is_isolated {
            return false;
        }
        let appends = Appends { state, created_at: now, reads_started: leader.reads_started };
        let mut has_commit_notices = false;
        for (&id, follower) in &mut leader.followers {
            if are_heartbeats_due {
                messages.push(appends.heartbeat(id, follower, AppendKind::Heartbeat));
            }
            match follower.take_next(end_of(state.log.purged())..state.log.end()) {
                Some(Next::Append(kind, indexes)) => messages.push(appends.append(id, follower, kind, indexes)),
                Some(Next::Snapshot(cancelled)) => {
                    let to = (ReplicaId(id), follower.node);
                    messages.push(Message::Snapshot(Snapshot { to, vote: state.vote, cancelled }));
                }
                None => has_commit_notices |= follower.needs_commit_notice(state.committed),
            }
        }
        has_commit_notices
    }

    /// Adds a message for each follower that has committed entries without knowing it.
    pub(crate) fn take_commit_notices(&mut self, messages: &mut Vec<Message>, now: Duration) {
        let Leading { state, leader } = self;
        let appends = Appends { state, created_at: now, reads_started: leader.reads_started };
        for (&id, follower) in &mut leader.followers {
            if follower.needs_commit_notice(state.committed) && !leader.is_isolated {
                messages.push(appends.heartbeat(id, follower, AppendKind::CommitNotice));
            }
        }
    }

    /// Handles the response to an append. `None` means that the append was not sent, was refused or has timed out. Pass
    /// a higher vote to [`Raft::observe`](super::Raft::observe) first.
    pub(crate) fn on_append_response(&mut self, append: &Append, response: Option<&Response>, now: Duration) {
        let (first, has_state) = (end_of(self.state.log.purged()), self.state.applied.is_some());
        let Some(follower) = self.progress_mut(append.to.0.0, append.vote) else { return };
        let is_heartbeat = append.kind.is_heartbeat();
        match response {
            Some(Response::Appended) if is_heartbeat => follower.on_acknowledged(append),
            Some(Response::Appended) => {
                follower.on_acknowledged(append);
                follower.on_appended(append);
            }
            Some(Response::Conflict) if append.previous.is_some() => {
                follower.on_acknowledged(append);
                if is_heartbeat { follower.on_rejected_heartbeat(append) } else { follower.on_conflict(append, first) }
            }
            _ if is_heartbeat => return,
            Some(Response::NeedsSnapshot) if has_state => follower.on_needs_snapshot(),
            _ => return follower.on_failure(),
        }
        self.update_lease(now);
        self.complete_reads();
        if !is_heartbeat || response != Some(&Response::Appended) {
            self.advance_commit();
            self.state.needs_round = true;
        }
    }

    /// Handles the end of a snapshot transfer to `follower`. `installed` has the snapshot's position and the last entry
    /// that was sent with it, or is `None` if the transfer has failed.
    pub(crate) fn on_snapshot_result(
        &mut self,
        follower: u64,
        vote: VoteRecord,
        installed: Option<(LogPosition, LogPosition)>,
    ) {
        let Some(follower) = self.progress_mut(follower, vote) else { return };
        match installed {
            Some((position, last)) => follower.on_snapshot_installed(position, last),
            None => follower.on_failure(),
        }
        self.state.needs_round = true;
    }

    /// Commits the entries that are durable on a quorum. The quorum need not include the leader itself.
    pub(super) fn advance_commit(&mut self) {
        let end = self.quorum_value(self.state.log.durable_end(), |follower| end_of(follower.matched));
        if end > self.leader.first_entry.index && end > end_of(self.state.committed) {
            self.state.committed = Some(LogPosition { term: self.state.vote.term, index: end - 1 });
            self.state.needs_round |= !self.leader.followers.is_empty();
        }
    }
}
