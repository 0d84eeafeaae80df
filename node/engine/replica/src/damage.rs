//! Discards a replica whose rows are damaged, so that its leader sends a snapshot. See `docs/design/disks.md`.

use crate::{
    Replica,
    claims::{Claim, stored_ranges},
    shared::Shared,
    snapshot::mark_as_installing,
};
use stator_consensus::{ConsensusError, DiscardedState};
use stator_environment::WriteBatch;
use stator_item::ReplicaId;
use std::sync::Arc;

/// A replica that serves nothing, and accepts no snapshot until this is dropped.
pub struct DiscardedReplica {
    shared: Arc<Shared>,
    _state: DiscardedState,
}

impl Replica {
    /// Gives up the replica's state. See [`Group::discard_state`](stator_consensus::Group::discard_state).
    pub async fn discard(&self, leader: Option<ReplicaId>) -> Result<DiscardedReplica, ConsensusError> {
        let (shared, state) = (self.shared.clone(), self.group().discard_state(leader).await?);
        shared.set_installing();
        // Check this last, because the replica may have applied its retirement just before it stopped.
        if matches!(shared.retirement.claims.of(shared.partition), Claim::Final(_)) {
            return Err(ConsensusError::Refused("the replica's successors still need its rows".to_owned()));
        }
        Ok(DiscardedReplica { shared, _state: state })
    }
}

impl DiscardedReplica {
    /// Adds the writes that replace all rows of the replica by the marker of a snapshot installation. Reads no row.
    pub fn delete_rows(&self, batch: &mut WriteBatch) {
        let partition = self.shared.partition;
        for (family, range) in stored_ranges(partition, self.shared.retirement.claims.of(partition)) {
            batch.delete_range(family, range);
        }
        mark_as_installing(batch, &self.shared);
    }
}
