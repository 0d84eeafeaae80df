//! Starts a group anew from one replica, after its majority was lost for good. Entries that only the others had are lost.

use crate::{
    ConsensusError, Group, Groups, LogPosition,
    encoding::VoteRecord,
    raft_types::{Entry, RaftMembership, entry_payload, log_id},
    replica::Core,
};
use bytes::Bytes;
use openraft::EntryPayload;
use stator_environment::DiskError;
use stator_item::ReplicaId;
use std::collections::{BTreeMap, BTreeSet};

/// The lost members may have held elections that this replica did not hear of. None of their terms may be used again.
const TERMS_SKIPPED: u64 = 10_000;

impl Groups {
    /// Where the log of a replica ends, whether it is open or not. `None`: it has no entries, or only a part of a snapshot.
    pub fn log_end(&self, replica: ReplicaId) -> Result<Option<LogPosition>, DiskError> {
        let log = self.0.log_of(replica);
        if log.summary()?.is_installing() { Ok(None) } else { log.last() }
    }
}

impl Group {
    /// What was proposed after `position`, committed or not: [`restart_alone`](Group::restart_alone) would apply it.
    pub fn proposals_after(&self, position: Option<LogPosition>) -> Result<Vec<Bytes>, DiskError> {
        let entries = self.0.log().read_all(position.map_or(0, |position| position.index + 1), u64::MAX)?;
        Ok(entries.iter().filter_map(entry_payload).collect())
    }

    /// Makes this replica the group's only member, without asking the others. It then elects itself, and commits all of its log.
    pub async fn restart_alone(&self) -> Result<(), ConsensusError> {
        let (replica, log) = (&self.0, self.0.log());
        let _turn = replica.incoming.lock().await;
        replica.look(|_| ()).ok_or(ConsensusError::Stopped)?;
        let (id, node) = (replica.id.0, replica.node.id.0);
        let alone = RaftMembership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, node)]))
            .map_err(|error| ConsensusError::Refused(error.to_string()))?;
        replica.stop(Core::Closed).await;
        let term = log.summary()?.vote.map_or(0, |vote| vote.term) + TERMS_SKIPPED;
        let index = log.last()?.map_or(0, |last| last.index + 1);
        log.save_vote_record(VoteRecord { term, candidate: id, elected: false }).await?;
        let entry = Entry { log_id: log_id(LogPosition { term, index }), payload: EntryPayload::Membership(alone) };
        log.append_durably(vec![entry]).await?;
        replica.start().await
    }
}
