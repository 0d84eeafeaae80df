//! Restarts a group from a single replica after the permanent loss of its majority. Entries that only the lost replicas
//! had are lost.

use crate::{
    ConsensusError, Group, Groups, LogPosition,
    adapter::{Entry, Payload},
    encoding::{VoteRecord, membership_of},
    replica::Core,
};
use bytes::Bytes;
use stator_environment::DiskError;
use stator_item::ReplicaId;

/// Number of terms to skip in a recovery. The lost members may have held elections unknown to this replica, and their
/// terms must not be reused.
const TERMS_SKIPPED: u64 = 10_000;

impl Groups {
    /// Returns the last position of a replica's log, whether or not the replica is open. Returns `None` if the log is
    /// empty or a snapshot is only partly installed.
    pub fn log_end(&self, replica: ReplicaId) -> Result<Option<LogPosition>, DiskError> {
        let log = self.0.log_of(replica);
        if log.summary()?.is_installing() { Ok(None) } else { log.last() }
    }
}

impl Group {
    /// Returns the payloads of all entries after `position`, committed or not. [`restart_alone`](Group::restart_alone)
    /// would apply all of them.
    pub fn proposals_after(&self, position: Option<LogPosition>) -> Result<Vec<Bytes>, DiskError> {
        let entries = self.0.log().read_all(position.map_or(0, |position| position.index + 1), u64::MAX)?;
        let proposal = |entry: Entry| if let Payload::Normal(proposal) = entry.payload { proposal.0 } else { None };
        Ok(entries.into_iter().filter_map(proposal).collect())
    }

    /// Forces this replica to become the group's only member, without consulting the others. It then elects itself and
    /// commits its whole log.
    pub async fn restart_alone(&self) -> Result<(), ConsensusError> {
        let restarted = self.0.node.complete("raft recovery", self.clone().replace_members()).await;
        restarted.unwrap_or(Err(ConsensusError::Stopped))
    }

    /// Must not be cancelled, because the replica would stay closed.
    async fn replace_members(self) -> Result<(), ConsensusError> {
        let (replica, log) = (&self.0, self.0.log());
        let _guard = replica.incoming.lock().await;
        replica.read(|_| ()).ok_or(ConsensusError::Stopped)?;
        replica.stop(Core::Closed);
        let term = log.summary()?.vote.map_or(0, |vote| vote.term) + TERMS_SKIPPED;
        let index = log.last()?.map_or(0, |last| last.index + 1);
        log.save_vote_durably(VoteRecord { term, candidate: replica.id.0, elected: false }).await?;
        let payload = Payload::Membership(membership_of(&[(replica.id, replica.node.id)], &[]));
        log.append_durably(&[Entry { log_id: LogPosition { term, index }.into(), payload }]).await?;
        replica.start().await
    }
}
