//! The follower's side of log replication.

use super::{Raft, end_of, state::State};
use crate::{
    LogPosition,
    encoding::{Entry, VoteRecord},
    wire::Response,
};
use stator_environment::DiskError;
use std::time::Duration;
use tokio::sync::oneshot;

/// A response that may have to wait for the disk.
pub(crate) struct Reply {
    pub response: Response,
    /// If present, send the response only after this channel completes. It closes if the replica stops first.
    pub durable: Option<oneshot::Receiver<()>>,
}

impl Raft {
    /// Handles an append or a heartbeat from the elected leader with the vote `leader`.
    ///
    /// # Errors
    /// `Damaged` if the two logs do not even share their first entry.
    pub(crate) fn on_append(
        &mut self,
        leader: VoteRecord,
        (previous, entries): (Option<LogPosition>, &[Entry]),
        leader_committed: Option<LogPosition>,
        now: Duration,
    ) -> Result<Reply, DiskError> {
        if !leader.supersedes(self.state.vote) || leader.candidate == self.state.id {
            return Ok(Reply { response: Response::HigherVote(self.state.vote), durable: None });
        }
        self.state.refuse_votes_after(now);
        self.follow(leader, now);
        let state = &mut self.state;
        if previous.is_some_and(|previous| !state.matches(previous)) {
            // A conflict also renews the lease. So it waits for the vote, without which a restarted replica would not
            // know that it has to refuse votes.
            return Ok(Reply { response: Response::Conflict, durable: state.log.when_durable(0) });
        }
        // A delayed or repeated append must not remove later entries, so skip the entries that the log already has.
        let known = entries.iter().take_while(|entry| state.matches(entry.position)).count();
        if let new @ [first, ..] = &entries[known..] {
            state.truncate_from(first.position.index)?;
            state.write(new);
        }
        let end = end_of(entries.last().map(|entry| entry.position).or(previous));
        // Entries after this append may be left from another leader, unless the committed entry itself is here.
        let committed = leader_committed
            .filter(|committed| state.log.contains(*committed))
            .or_else(|| state.log.position_at(end.min(end_of(leader_committed)).checked_sub(1)?));
        state.committed = state.committed.max(committed);
        Ok(Reply { response: Response::Appended, durable: state.log.when_durable(end) })
    }
}

impl State {
    /// Returns whether the log has the leader's entry at `position`. Every leader has the committed entries, so those
    /// match even if they are purged.
    fn matches(&self, position: LogPosition) -> bool {
        position.index < end_of(self.committed) || self.log.contains(position)
    }
}
